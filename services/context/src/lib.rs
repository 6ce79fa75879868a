//! Reads a user's saved contexts and certificate from `~/.config/berth`. `berthctl` and
//! `berth-loadtest` use them to find and connect to the servers. The crate also defines the TLS
//! flags, which the agent and the operator share with `berthctl`.
//!
//! This crate knows nothing of the requests that those programs send.

mod credentials;
mod error;
mod file;
mod flags;
mod program;
mod resolve;

pub use credentials::Files;
pub use error::Error;
pub use file::{Context, Contexts};
pub use flags::TlsFlags;
pub use program::berthd;
