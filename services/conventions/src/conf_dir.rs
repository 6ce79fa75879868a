//! The runtime's folder of CNI configurations, read as libcni reads it.

use std::fs;
use std::path::{Path, PathBuf};

/// The usual folder.
pub const CONF_DIR: &str = "/etc/cni/net.d";

/// The files that a runtime reads, in its order. A folder that cannot be read has none.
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
