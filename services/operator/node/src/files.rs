//! Writes files atomically, so that other programs always read either the old or the new contents.

use std::path::{Path, PathBuf};
use std::{fs, io};

use berth_conventions::atomic_file;

/// The mode of a file that every user may read.
pub const PUBLIC: u32 = 0o644;

/// A file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// Atomically replaces a world-readable file, unless it already contains `text`.
pub fn update(path: &Path, text: &str) -> Result<(), WriteError> {
    if fs::read_to_string(path).is_ok_and(|there| there == text) {
        return Ok(());
    }
    replace(path, text.as_bytes(), PUBLIC)
}

/// Reads a text file. Returns an empty string if the file is missing or unreadable.
pub fn read(path: &Path) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads a JSON file. Returns `Null` if the file is missing or is not valid JSON.
pub fn read_json(path: &Path) -> serde_json::Value {
    serde_json::from_str(&read(path)).unwrap_or_default()
}

/// Returns true if `path` is on a file system that is mounted read-only. If `path` does not exist,
/// its nearest existing ancestor is checked.
pub fn is_read_only(path: &Path) -> bool {
    let found = path
        .ancestors()
        .find_map(|path| rustix::fs::statvfs(path).ok());
    found.is_some_and(|stats| stats.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

/// Atomically replaces a file, and creates its folder if necessary.
///
/// Container runtimes read every file that ends in .conf, .conflist or .json. They skip the draft,
/// because its name ends in [`atomic_file::DRAFT_SUFFIX`].
pub fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), WriteError> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| atomic_file::write(path, mode, content))
        .map_err(|source| WriteError {
            path: path.to_owned(),
            source,
        })
}
