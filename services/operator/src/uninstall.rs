//! Implements the hooks of `helm uninstall`, which stop and remove Berth's components in the right
//! order. Also prepares for a removal that runs no hooks.

mod cleanup;
mod departure;
mod leftovers;
mod wait;

pub(crate) use departure::Departure;
pub(crate) use leftovers::delete_leftovers;
pub use wait::{Awaited, wait};
