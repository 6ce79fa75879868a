//! The typed client: endpoints, leader hints, deadlines, retries.
//!
//! Knows nothing of addresses, CNI or Kubernetes, and of a refusal only whether trying again can help. It is linked into
//! the CNI shim, which starts for every pod: nothing here opens a thread, reads a file that was not named, or connects
//! before the first call. Read `OVERVIEW.md` for how a call finds its answer.

// Other people's shims may use this crate.
#![warn(missing_docs)]
// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod options;
pub use options::{Options, TlsFiles};

mod client;
pub use client::{Client, SANDBOX_HEADER};

mod methods;

mod pages;
pub use pages::{PagedRequest, Pages, Rows};

mod encoded;

mod hosts;
pub use hosts::HostsFile;

mod call;
mod route;

mod channel;
pub use channel::Channel;
pub mod http2;
mod read_ahead;

pub mod details;
pub mod ledger;

mod certificates;
pub use certificates::{Certificates, Pem, renew};

mod authorities;
pub use authorities::{Authorities, PeerCertificate};
mod verifier;

mod trust;
pub use trust::{chain, distrust, says_revoked};

mod error;
pub use error::{Attempt, Error};

mod facts;
pub use facts::{Facts, FactsSession, FactsSource, PolicyReporting};

mod fail_open;
pub use fail_open::fail_open_limit;

mod random;
pub use random::request_id;

mod single;
pub use single::block_on;
