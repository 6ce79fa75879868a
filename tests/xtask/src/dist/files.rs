//! Files that go into a package, and the archives made of them: sorted, of one moment, so that the same files give the same bytes.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::thread;

use tar::{Builder, EntryType, Header};

use crate::error::{Error, Result};

/// When everything in a package was changed, as far as it tells: 1980-01-01, the first day that every archiver knows.
const CHANGED_S: u64 = 315_532_800;

/// Files by their path in the package, without a `/` at the beginning.
#[derive(Debug, Default)]
pub struct Files(BTreeMap<String, File>);

#[derive(Debug)]
struct File {
    content: Content,
    mode: u32,
    owner: u64,
}

#[derive(Debug)]
enum Content {
    Folder,
    Bytes(Vec<u8>),
    Link(String),
}

pub fn sha256(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}

/// Compressed by the system's gzip: this program is built without optimisation, and would take minutes.
pub fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let cannot = |error: io::Error| Error::system("cannot run gzip", &error);
    let mut child = Command::new("gzip")
        .args(["--no-name", "--stdout"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(cannot)?;
    let input = child.stdin.take();
    let output = thread::scope(|scope| {
        // The end of this thread closes the input.
        let written = scope.spawn(move || input.map_or(Ok(()), |mut input| input.write_all(bytes)));
        let output = child.wait_with_output()?;
        written
            .join()
            .map_err(|_| io::Error::other("its input's thread died"))??;
        Ok(output)
    });
    let output = output.map_err(cannot)?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(Error::new("gzip failed; see above"))
    }
}

// === impl Files ===

impl Files {
    /// A file of root's that everybody may read, and run if it is a program.
    pub fn file(&mut self, path: impl Into<String>, mode: u32, bytes: impl Into<Vec<u8>>) {
        self.put(path.into(), Content::Bytes(bytes.into()), mode, 0);
    }

    /// A folder that must be there; those above a file are there anyway.
    pub fn folder(&mut self, path: impl Into<String>, mode: u32, owner: u64) {
        self.put(path.into(), Content::Folder, mode, owner);
    }

    pub fn link(&mut self, path: impl Into<String>, target: impl Into<String>) {
        self.put(path.into(), Content::Link(target.into()), 0o777, 0);
    }

    fn put(&mut self, path: String, content: Content, mode: u32, owner: u64) {
        for (at, _) in path.match_indices('/') {
            let above = || File {
                content: Content::Folder,
                mode: 0o755,
                owner: 0,
            };
            self.0.entry(path[..at].to_owned()).or_insert_with(above);
        }
        let file = File {
            content,
            mode,
            owner,
        };
        self.0.insert(path, file);
    }

    pub fn size(&self) -> usize {
        let size = |file: &File| match &file.content {
            Content::Bytes(bytes) => bytes.len(),
            _ => 0,
        };
        self.0.values().map(size).sum()
    }

    pub fn tar(&self) -> Result<Vec<u8>> {
        let mut archive = Builder::new(Vec::new());
        for (path, file) in &self.0 {
            file.append(&mut archive, path)
                .map_err(|error| Error::system(format!("cannot pack {path}"), &error))?;
        }
        archive
            .into_inner()
            .map_err(|error| Error::system("cannot end the archive", &error))
    }
}

// === impl File ===

impl File {
    fn append(&self, archive: &mut Builder<Vec<u8>>, path: &str) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(self.mode);
        header.set_uid(self.owner);
        header.set_gid(self.owner);
        header.set_mtime(CHANGED_S);
        header.set_size(0);
        match &self.content {
            Content::Folder => {
                header.set_entry_type(EntryType::Directory);
                archive.append_data(&mut header, format!("{path}/"), io::empty())
            }
            Content::Bytes(bytes) => {
                header.set_size(bytes.len() as u64);
                archive.append_data(&mut header, path, bytes.as_slice())
            }
            Content::Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                archive.append_link(&mut header, path, target)
            }
        }
    }
}
