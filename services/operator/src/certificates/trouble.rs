//! Defines the errors that can occur while issuing or requesting a certificate. Callers retry after
//! them.

use berth_operator_node::files::WriteError;

use crate::failure::Failure;

#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error(transparent)]
    Kubernetes(#[from] Failure),
    #[error(
        "the Service {0} is missing, and the servers' certificates need its address; run `helm upgrade` to create it again"
    )]
    NoService(String),
    /// The CAs' Secret has invalid contents, so it was created or edited by something other than
    /// the operator.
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
    #[error(transparent)]
    File(#[from] WriteError),
    #[error(
        "the new certificate has expired or is not valid yet, so the old one stays; correct the clock of this node or of berth-operator's"
    )]
    Misdated,
    /// The Kubernetes client configuration could not be loaded.
    #[error("{0}")]
    Unconfigured(String),
    /// The CertificateSigningRequest was denied. `reason` is the message from the operator or from
    /// the person who denied it.
    #[error("the certificate request {request} was denied: {reason}")]
    Denied { request: String, reason: String },
}
