//! The error type for reading and writing a user's settings.

use std::io;
use std::path::PathBuf;

/// The reason why the user's contexts or certificate cannot be read, written or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what}; {next}")]
    NothingFound { what: String, next: String },
    #[error("{} cannot be written: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} cannot be read: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error(
        "--tls-cert requires --tls-ca: give the file of the CA that signed the servers' certificates"
    )]
    NoAuthority,
}

impl Error {
    pub(crate) fn with_remedy(what: String, next: String) -> Self {
        Self::NothingFound { what, next }
    }
}
