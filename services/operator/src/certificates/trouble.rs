//! Why there is no certificate yet. All of it is tried again.

use std::path::PathBuf;

use crate::failure::Failure;

#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error(transparent)]
    Kubernetes(#[from] Failure),
    #[error(
        "the Service {0} is missing, and the servers' certificates need its address; run `helm upgrade` to create it again"
    )]
    NoService(String),
    /// Somebody else made it.
    #[error(
        "cannot use {part} in the Secret berth-authority: {reason}; fix the Secret, or delete it to generate a new CA"
    )]
    Authority { part: &'static str, reason: String },
    #[error(
        "cannot use the Secret {name} as a CA: {reason}; with cert-manager, set isCA: true and privateKey.encoding: PKCS8"
    )]
    Provided { name: String, reason: String },
    #[error("cannot generate a certificate")]
    Signing(#[from] rcgen::Error),
    #[error("cannot write {}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "the new certificate has expired or is not valid yet, so the old one stays; correct the clock of this node or of berth-operator's"
    )]
    Misdated,
    /// Nothing says where Kubernetes is.
    #[error("{0}")]
    Unconfigured(String),
    /// Its words are the operator's, or of who denied it.
    #[error("the certificate request {request} was denied: {reason}")]
    Denied { request: String, reason: String },
}
