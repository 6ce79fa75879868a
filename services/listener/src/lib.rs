//! The TCP listeners of all Berth programs, with connection limits, TLS, certificate revocation and
//! an HTTP server.
//!
//! This crate knows nothing of gRPC, roles or the ledger. Read `OVERVIEW.md` first.

mod acceptor;
mod http;
mod listener;
mod slots;

pub use acceptor::{Acceptor, Credential, Denylist};
pub use http::{ConnectInfo, serve_http};
pub use listener::{Connection, Listener, Port};
pub use slots::Slot;
