//! The hooks of `helm uninstall`, which make Berth's parts end in the right order.

mod cleanup;
mod leftovers;
mod wait;

pub(crate) use leftovers::delete_leftovers;
pub use wait::{Awaited, wait};
