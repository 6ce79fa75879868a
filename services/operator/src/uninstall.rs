//! Implements the hooks of `helm uninstall`, which stop and remove Berth's components in the right
//! order.

mod cleanup;
mod leftovers;
mod wait;

pub(crate) use leftovers::delete_leftovers;
pub use wait::{Awaited, wait};
