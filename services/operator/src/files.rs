//! Files that other programs read at any time: whole, or as they were before.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::certificates::{Identity, Trouble};

const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;

/// Of one that has a certificate.
#[derive(Clone, Debug)]
pub struct OwnFiles {
    /// Who signed it, and those of the servers.
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

// === impl OwnFiles ===

impl OwnFiles {
    /// What is in them; nothing if they are not there.
    pub fn identity(&self) -> Identity {
        Identity {
            certificate: read(&self.certificate),
            key: read(&self.key),
        }
    }

    /// The authorities that are trusted; nothing if there is no such file.
    pub fn trusted(&self) -> String {
        read(&self.authority)
    }

    /// Between the two steps the files do not match: a running program keeps its old pair, and a starting one waits.
    pub fn write(&self, identity: &Identity) -> Result<(), Trouble> {
        replace(&self.key, identity.key.as_bytes(), SECRET)?;
        replace(&self.certificate, identity.certificate.as_bytes(), PUBLIC)
    }

    /// Changes nothing if it says so already.
    pub fn trust(&self, authority: &str) -> Result<(), Trouble> {
        update(&self.authority, authority)
    }
}

/// Replaces a file that everybody may read, unless it has this text already.
pub fn update(path: &Path, text: &str) -> Result<(), Trouble> {
    if fs::read_to_string(path).is_ok_and(|there| there == text) {
        return Ok(());
    }
    replace(path, text.as_bytes(), PUBLIC)
}

/// Empty if the file is missing.
pub fn read(path: &Path) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Null if the file is missing, or is no JSON.
pub fn read_json(path: &Path) -> serde_json::Value {
    serde_json::from_str(&read(path)).unwrap_or_default()
}

/// Puts a file in place of another, in one step. Its folder is made.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), Trouble> {
    put(path, content, mode).map_err(|source| Trouble::File {
        path: path.to_owned(),
        source,
    })
}

fn put(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidFilename)?;
    fs::create_dir_all(folder)?;
    // Runtimes read files that end in .conf, .conflist or .json, whatever they are called.
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = PathBuf::from(fresh);
    // One that was left behind may have other rights.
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
