//! Writes files atomically, so that other programs always read either the old or the new contents.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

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
    found.is_some_and(|own| own.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

/// Atomically replaces a file, and creates its folder if necessary.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), WriteError> {
    put(path, content, mode).map_err(|source| WriteError {
        path: path.to_owned(),
        source,
    })
}

fn put(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidFilename)?;
    fs::create_dir_all(folder)?;
    // End the temporary file's name with ".new", because container runtimes read every file that
    // ends in .conf, .conflist or .json.
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = PathBuf::from(fresh);
    // Remove any temporary file left by an earlier attempt, because it may have different
    // permissions.
    if let Err(error) = fs::remove_file(&fresh)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&fresh)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&fresh, path)?;
    File::open(folder)?.sync_all()
}
