//! Reads certificates and keys from PEM files.

use std::path::Path;

use super::text::{bounded_file, text};

/// The maximum size of a PEM file in MiB. This is enough for a CRL with more than 100,000 entries.
const PEM_MIB_MAX: u64 = 16;

/// The marker text that identifies a certificate in a PEM file.
pub const CERTIFICATE: &str = "BEGIN CERTIFICATE";
/// The marker text that identifies a private key in a PEM file. It matches "BEGIN EC PRIVATE KEY"
/// as well as the other key types.
pub const PRIVATE_KEY: &str = "PRIVATE KEY";

/// Reads a PEM file and returns its bytes. Returns an error message if the file cannot be read or
/// does not contain the marker text `marker`.
pub fn pem_file(path: &Path, marker: &str) -> Result<Vec<u8>, String> {
    let bytes =
        bounded_file(path, PEM_MIB_MAX).map_err(|error| format!("cannot be read: {error}"))?;
    // Keep the raw bytes if the file is not valid text. It may contain names in any encoding
    // between the PEM blocks, and parsers ignore those.
    let bytes = text(bytes.clone()).map_or(bytes, String::into_bytes);
    // Check for the marker here, because the PEM libraries return an empty list instead of an error
    // if the file has no matching block.
    if String::from_utf8_lossy(&bytes).contains(marker) {
        Ok(bytes)
    } else {
        Err(format!(
            "does not contain \"{marker}\"; a PEM file is required"
        ))
    }
}
