//! Lists the container runtime's CNI configuration files in the same way as libcni.

use std::fs;
use std::path::{Path, PathBuf};

/// The default directory for CNI configuration files.
pub const CONF_DIR: &str = "/etc/cni/net.d";

/// Returns the CNI configuration files in `folder`, in the order in which a container runtime reads
/// them. Returns an empty list if the directory cannot be read.
pub fn configurations(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
    files.retain(|file| {
        let ending = file.extension().and_then(|ending| ending.to_str());
        matches!(ending, Some("conf" | "conflist" | "json")) && !file.is_dir()
    });
    files.sort();
    files
}
