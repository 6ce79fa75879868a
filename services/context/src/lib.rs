//! Reads a user's saved contexts and certificate from `~/.config/berth`. `berthctl` and
//! `berth-loadtest` use them to find and connect to the servers.
//!
//! This crate knows nothing of the requests that those programs send.

mod credentials;
mod error;
mod file;
mod program;
mod resolve;

pub use credentials::Files;
pub use error::Error;
pub use file::{Context, Contexts};
pub use program::berthd;
