//! The files that hold a program's certificate, its key and the CA that it trusts.

use std::path::PathBuf;

use berth_operator_node::files::{PUBLIC, WriteError, read, replace, update};

use crate::certificates::Identity;

const SECRET: u32 = 0o600;

/// The paths of a program's TLS files: its CA bundle, certificate and private key.
#[derive(Clone, Debug)]
pub struct OwnFiles {
    /// The bundle of CAs that signed this certificate and the servers' certificates.
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

// === impl OwnFiles ===

impl OwnFiles {
    /// Reads the certificate and key. A missing file is read as an empty string.
    pub fn identity(&self) -> Identity {
        Identity {
            certificate: read(&self.certificate),
            key: read(&self.key),
        }
    }

    /// Reads the bundle of trusted CAs. Returns an empty string if the file is missing.
    pub fn trusted(&self) -> String {
        read(&self.authority)
    }

    /// Replaces the key file, and then the certificate file. Between the two writes, the key does
    /// not match the certificate. A program that is already running keeps using its old pair during
    /// that time, and a program that is starting waits.
    pub fn write(&self, identity: &Identity) -> Result<(), WriteError> {
        replace(&self.key, identity.key.as_bytes(), SECRET)?;
        replace(&self.certificate, identity.certificate.as_bytes(), PUBLIC)
    }

    /// Writes the bundle of trusted CAs, unless the file already has these contents.
    pub fn write_trusted(&self, authority: &str) -> Result<(), WriteError> {
        update(&self.authority, authority)
    }
}
