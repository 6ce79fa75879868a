//! A small append-only file of records that survives a crash at any point. Records can be appended
//! with or without a sync, or all replaced atomically.
//!
//! Each record is stored as its length and its checksum (four bytes each, little-endian), followed
//! by its bytes. A crash can leave a partial record at the end. That record was never acknowledged,
//! and is cut off at the next start. The journal does not interpret the records.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use berth_conventions::atomic_file;

/// The size of a record's header, which holds its length and checksum.
const HEADER_BYTES: usize = 8;
/// The mode of a replaced journal. The saved cluster state contains BGP passwords.
const OWNER_ONLY: u32 = 0o600;

/// An open journal file. Only one process may use it at a time.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    file: File,
    /// The length in bytes of the file's complete records.
    length: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The complete records, in file order.
    pub records: Vec<Vec<u8>>,
    /// The number of bytes that those records occupy in the file.
    pub length: usize,
}

/// Parses records from a journal file's bytes, and stops at the first incomplete or corrupt one.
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
    // Reject an empty record. A block that was never written reads as zeros, which would otherwise
    // look like a valid empty record.
    let whole = !record.is_empty() && crc32c::crc32c(record) == u32::from_le_bytes(*checksum);
    whole.then_some(record)
}

/// Encodes a record for the file, by prefixing its length and checksum. Fails if the record is
/// larger than 4 GiB.
pub fn frame(record: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(record.len()).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + record.len());
    bytes.extend(length.to_le_bytes());
    bytes.extend(crc32c::crc32c(record).to_le_bytes());
    bytes.extend(record);
    Ok(bytes)
}

impl Journal {
    /// Opens or creates a journal, and returns it with its records. Removes any partial record that
    /// a crash left at the end.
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

    /// Creates a journal with these records, and atomically replaces any file at `path`.
    pub fn create(path: &Path, records: impl IntoIterator<Item = Vec<u8>>) -> io::Result<Self> {
        let mut length = 0;
        let file = atomic_file::write_with(path, OWNER_ONLY, |file| {
            for record in records {
                let bytes = frame(&record)?;
                file.write_all(&bytes)?;
                length += bytes.len() as u64;
            }
            Ok(())
        })?;
        Ok(Self {
            path: path.to_owned(),
            file,
            length,
        })
    }

    /// Returns the size of the file in bytes.
    pub fn bytes(&self) -> u64 {
        self.length
    }

    /// Returns false if the file has been deleted since it was opened.
    pub fn is_on_disk(&self) -> bool {
        self.path.exists()
    }

    /// Appends a record and syncs it to disk. After an error, the record is not in the file.
    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.add(record, File::sync_data)
    }

    /// Appends a record without waiting for the disk. The record survives a crash of this process,
    /// but possibly not a crash of the machine.
    pub fn append_unsynced(&mut self, record: &[u8]) -> io::Result<()> {
        self.add(record, |_| Ok(()))
    }

    fn add(&mut self, record: &[u8], sync: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let bytes = frame(record)?;
        let written = self.file.write_all(&bytes).and_then(|()| sync(&self.file));
        if let Err(error) = written {
            // Remove the partial record, because later records could not be read behind it.
            self.cut()?;
            return Err(error);
        }
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Atomically replaces all records. After a crash, the file has either the old records or the
    /// new ones.
    pub fn replace(&mut self, records: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
        match Self::create(&self.path, records) {
            Ok(journal) => {
                *self = journal;
                Ok(())
            }
            Err(error) => {
                // The file was replaced all the same if only the sync of its folder failed. So
                // reopen it, or later records would be appended to a deleted file.
                if let Ok(file) = OpenOptions::new().append(true).open(&self.path) {
                    self.length = file.metadata()?.len();
                    self.file = file;
                }
                Err(error)
            }
        }
    }

    fn cut(&mut self) -> io::Result<()> {
        self.file.set_len(self.length)?;
        self.file.seek(SeekFrom::Start(self.length))?;
        self.file.sync_all()
    }
}

/// Syncs the file's parent folder, which makes the file's directory entry durable.
fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

/// An I/O error, together with the path of the file that caused it.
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
