//! A small file of records that outlive a crash at any byte: appended, and synced where that matters, or replaced as a whole.
//!
//! A record is its length and its checksum, four bytes each, little endian, then its bytes. A crash leaves a torn record at the end, which
//! nobody was promised: it is cut off at the next start. Knows nothing of what the records mean.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const HEADER_BYTES: usize = 8;
const OWNER_ONLY: u32 = 0o600;

/// An open file of records. One process has it.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    file: File,
    /// Up to here all records are whole.
    length: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Whole records, in order.
    pub records: Vec<Vec<u8>>,
    /// Their bytes in the file.
    pub length: usize,
}

/// Reads whole records up to the first that is torn.
pub fn read(bytes: &[u8]) -> Contents {
    let mut contents = Contents::default();
    while let Some(record) = record(&bytes[contents.length..]) {
        contents.length += HEADER_BYTES + record.len();
        contents.records.push(record.to_vec());
    }
    contents
}

fn record(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    let record = rest.get(..u32::from_le_bytes(*length) as usize)?;
    // Zeros are what a file system shows of a block that was never written: they are no empty record.
    let whole = !record.is_empty() && crc32c::crc32c(record) == u32::from_le_bytes(*checksum);
    whole.then_some(record)
}

/// The record as it stands in the file. One beyond 4 GiB is an error of the caller.
pub fn frame(record: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(record.len()).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + record.len());
    bytes.extend(length.to_le_bytes());
    bytes.extend(crc32c::crc32c(record).to_le_bytes());
    bytes.extend(record);
    Ok(bytes)
}

impl Journal {
    /// Opens the file, or makes it, and cuts off what a crash left torn.
    pub fn open(path: &Path) -> io::Result<(Self, Vec<Vec<u8>>)> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let bytes = fs::read(path)?;
        let Contents { records, length } = read(&bytes);
        if length < bytes.len() {
            let torn_bytes = bytes.len() - length;
            tracing::warn!(file = %path.display(), torn_bytes, "discarded an incomplete record at the end of a state file, probably from a \
                crash during a write; the agent continues with the earlier records, and no action is needed");
        }
        let mut journal = Self {
            path: path.to_owned(),
            file,
            length: length as u64,
        };
        journal.cut()?;
        sync_folder(path)?;
        Ok((journal, records))
    }

    /// The length of the file.
    pub fn bytes(&self) -> u64 {
        self.length
    }

    /// False once somebody has deleted the file.
    pub fn is_on_disk(&self) -> bool {
        self.path.exists()
    }

    /// One record more, on the disk when this returns. After an error it is not there.
    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.add(record, File::sync_data)
    }

    /// One record more, for which nobody waits until it is on the disk: it outlives this process, and perhaps not the machine's crash.
    pub fn append_unsynced(&mut self, record: &[u8]) -> io::Result<()> {
        self.add(record, |_| Ok(()))
    }

    fn add(&mut self, record: &[u8], sync: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let bytes = frame(record)?;
        let written = self.file.write_all(&bytes).and_then(|()| sync(&self.file));
        if let Err(error) = written {
            // What comes later must not stand behind half a record.
            self.cut()?;
            return Err(error);
        }
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// These records instead of all: a crash leaves the old ones or the new ones.
    pub fn replace(&mut self, records: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
        let fresh = self.path.with_extension("new");
        // The cluster's state has the BGP passwords. A crash may have left the file with another mode.
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(OWNER_ONLY)
            .open(&fresh)?;
        file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
        let mut length = 0;
        for record in records {
            let bytes = frame(&record)?;
            file.write_all(&bytes)?;
            length += bytes.len() as u64;
        }
        file.sync_all()?;
        fs::rename(&fresh, &self.path)?;
        // From here on the new file is the one that a restart finds.
        (self.file, self.length) = (file, length);
        sync_folder(&self.path)
    }

    fn cut(&mut self) -> io::Result<()> {
        self.file.set_len(self.length)?;
        self.file.seek(SeekFrom::Start(self.length))?;
        self.file.sync_all()
    }
}

/// A file's name is on the disk when its folder is.
fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

/// An I/O error with the path that it concerns.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", .path.display())]
pub struct FileError {
    path: PathBuf,
    source: io::Error,
}

pub fn at(path: &Path) -> impl Fn(io::Error) -> FileError {
    |source| FileError {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests;
