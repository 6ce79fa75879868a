//! Certificates without hands: the authority and the replicas' certificates, kept in Kubernetes, and those that nodes and
//! administrators ask for. Only the operator that leads writes; whatever it finds right it leaves alone.

mod authority;
mod keep;
mod rotation;
mod secrets;
mod signer;
mod trouble;
mod verdict;

pub use authority::{Identity, Standing, Subject, standing_by_dates};
pub use keep::{Certificates, renew_files};
pub use secrets::{PUBLIC, Secrets};
pub use trouble::Trouble;
pub use verdict::{SIGNER, has, issued};
