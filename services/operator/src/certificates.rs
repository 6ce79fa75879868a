//! Certificates without hands: the authority and the replicas' certificates, kept in Kubernetes, and those that nodes,
//! clients and administrators ask for. Only the operator that leads writes; whatever it finds right it leaves alone.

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
pub use trouble::Trouble;
