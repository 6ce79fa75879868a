//! A BGP speaker that connects to routers and announces prefixes to them. It accepts no connections
//! and learns no routes.
//!
//! The speaker knows nothing of pods, of the ledger, or of the kernel's routes. Read `OVERVIEW.md`
//! first.

mod codec;
mod config;
mod error;
mod host;
mod offer;
mod rival;
mod session;
mod socket;
mod speaker;
mod status;

pub use config::{Attributes, Community, Config, Password, Peer, Routes};
pub use host::Host;
pub use rival::Rival;
pub use speaker::run;
pub use status::{State, Status};

#[cfg(test)]
mod tests;
