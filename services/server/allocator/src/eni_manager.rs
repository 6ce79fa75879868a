//! The EniManager: one per node, on the leader. It orders its node's ADDs and DELs, merges their retries, and keeps the node's
//! warm addresses.

mod actor;
mod allocations;
pub(crate) mod choice;
mod granted;
mod pod_networking;
mod room;
pub mod state;
pub(crate) mod supply;
mod warm;
mod work;

#[cfg(test)]
mod tests;

pub(crate) use actor::{Changed, End, EniManager, Wake};
