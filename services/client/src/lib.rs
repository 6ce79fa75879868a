//! The Rust client for Berth's gRPC API. It handles endpoints, deadlines and retries, and follows a
//! server's hint to the current leader.
//!
//! The client knows nothing of addresses, CNI or Kubernetes. When a server refuses a request, the
//! client looks at the reason only to decide whether a retry can help.
//!
//! It is linked into the CNI plugin, which starts anew for every pod, so it must start fast. It
//! therefore starts no thread, reads only the files that it is given, and connects only on the
//! first call. `OVERVIEW.md` explains how a call is retried.

// Require documentation, because third-party CNI plugins may use this crate.
#![warn(missing_docs)]
// The standard print macros panic if the output pipe is closed. See berth_conventions::output.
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
pub use channel::{Channel, LOCAL_ADDRESS_HEADER};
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
pub use trust::{agent_reports_revocation, chain, explain_tls_failure};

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
