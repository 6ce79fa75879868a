//! The `EniManager` actor. The leader runs one for each node. It processes the node's CNI ADD and
//! DEL requests in order, and merges retries of the same request. It also manages the node's ENIs
//! and warm (pre-allocated) addresses.
//!
//! To follow an ADD, start with `actor`, which receives the messages. [`state`] tracks each
//! request, and [`choice`] decides which address it should get.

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
