//! The `IpAllocator` actor. The leader runs one for each vSwitch. It hands out the vSwitch's free
//! addresses to the nodes' actors. If none are free, it reclaims addresses that are pre-allocated
//! on other nodes, or whose cooling period after a release has ended.
//!
//! An address that was handed out is *promised*. It is reserved in this actor's memory until the
//! ledger records its use, or until the node returns it. Promises are not stored in the ledger, so
//! a crash cannot leak them.

mod actor;
pub mod message;
pub mod state;

#[cfg(test)]
mod tests;

pub(crate) use actor::{End, IpAllocator};
