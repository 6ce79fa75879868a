//! Certificates and keys from files.

use std::path::Path;

use super::text::{bounded_file, text};

/// Room for a CRL with more than 100,000 entries.
const PEM_MIB_MAX: u64 = 16;

/// How PEM files of each kind say what they hold.
pub const CERTIFICATE: &str = "BEGIN CERTIFICATE";
/// "BEGIN EC PRIVATE KEY" and others.
pub const PRIVATE_KEY: &str = "PRIVATE KEY";

/// A PEM file's bytes, if it holds `what`; else why not.
pub fn pem_file(path: &Path, what: &str) -> Result<Vec<u8>, String> {
    let bytes =
        bounded_file(path, PEM_MIB_MAX).map_err(|error| format!("cannot be read: {error}"))?;
    // Beside the blocks may stand names in any encoding, which nobody reads.
    let bytes = text(bytes.clone()).map_or(bytes, String::into_bytes);
    // The libraries take a file without any as one with none.
    match String::from_utf8_lossy(&bytes).contains(what) {
        true => Ok(bytes),
        false => Err(format!(
            "does not contain \"{what}\"; a PEM file is required"
        )),
    }
}
