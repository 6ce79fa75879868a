//! The `IpAllocator` actor, of which the leader runs one per vSwitch. It hands out the vSwitch's
//! free addresses to the nodes' actors. If none are free, it reclaims addresses that have finished
//! cooling or are pre-allocated on other nodes.
//!
//! An address that was handed out is *promised*: it is reserved in this actor's memory until the
//! ledger records its use, or the node returns it. Promises are not stored in the ledger, so a
//! crash cannot leak them.

mod actor;
pub mod message;
pub mod state;

#[cfg(test)]
mod tests;

pub(crate) use actor::{End, IpAllocator};
