//! Manages certificates automatically. It keeps the CAs and the servers' certificates in Kubernetes
//! Secrets, and signs requests from nodes, clients and administrators. Only the leading operator
//! writes, and it does not touch objects that are already correct.

mod authority;
mod clients;
mod keep;
mod request;
mod rotation;
mod secrets;
mod signer;
mod trouble;
mod verdict;

pub use authority::{Identity, Subject};
pub use clients::{Clients, ServiceAccount};
pub use keep::{Certificates, renew_files};
pub use request::{ClientCertificate, Probe};
pub use secrets::{PUBLIC, Secrets};
