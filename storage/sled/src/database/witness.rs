//! A witness is a small file next to the raft log or the history. It records the sequence number of
//! the last acknowledged write, so that lost writes can be detected.
//!
//! The log and the history both treat damage at the end of their file as an interrupted write, and
//! silently fall back to an older state. That is only correct if the write was never acknowledged.
//!
//! The witness is written after the data has been synced, and is not synced itself. After a power
//! cut it may therefore be behind the store, but it is never ahead. A store that is behind its
//! witness has lost acknowledged data, and is refused.

use crate::Error;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The distance between the two slots in the file. Sequence numbers are written to the slots
/// alternately. Each slot is in its own disk block, so a torn write leaves the other slot intact.
const SLOT_DISTANCE_BYTES: u64 = 4096;
/// The size of one slot: 8 bytes of magic, an 8-byte sequence number and a 4-byte checksum.
const SLOT_BYTES: usize = 20;
const MAGIC: [u8; 8] = *b"BERTHWIT";

/// An open witness file, which records the sequence number of a store's last acknowledged write.
#[derive(Debug)]
pub(crate) struct Witness {
    file: File,
    path: PathBuf,
    newest: u64,
}

// === impl Witness ===

impl Witness {
    /// Creates the witness file for `database`, with sequence number 0 in both slots, and syncs it.
    pub(crate) fn create(database: &Path) -> Result<(), Error> {
        let path = path_beside(database);
        let file = File::create(&path).map_err(Error::io("create", &path))?;
        for slot in 0..2 {
            file.write_all_at(&encode(0), slot * SLOT_DISTANCE_BYTES)
                .map_err(Error::io("write", &path))?;
        }
        file.sync_all().map_err(Error::io("sync", &path))
    }

    pub(crate) fn open(database: &Path) -> Result<Self, Error> {
        let path = path_beside(database);
        let bytes = fs::read(&path).map_err(Error::io("read", &path))?;
        let slots = [0, SLOT_DISTANCE_BYTES as usize];
        let newest = slots
            .iter()
            .filter_map(|at| decode(bytes.get(*at..)?))
            .max();
        let Some(newest) = newest else {
            return Err(Error::damaged(
                database,
                "the file that records the database's last write does not match its checksum",
            ));
        };
        let file = OpenOptions::new()
            .write(true)
            .open(&path)
            .map_err(Error::io("open", &path))?;
        Ok(Self { file, path, newest })
    }

    /// Returns an error if the store has lost acknowledged writes. `sequence` is the number of the
    /// newest write in the store. It must be at least the number that this file held when it was
    /// opened.
    pub(crate) fn check(&self, sequence: u64, store: &Path) -> Result<(), Error> {
        let witnessed = self.newest;
        if sequence < witnessed {
            let what = format!(
                "the database's newest write is number {sequence}, but write {witnessed} was acknowledged, so writes were lost"
            );
            return Err(Error::damaged(store, what));
        }
        Ok(())
    }

    /// Records `sequence` as the number of the last acknowledged write. Call this only after that
    /// write is durable.
    pub(crate) fn record(&self, sequence: u64) -> Result<(), Error> {
        let slot = sequence % 2;
        self.file
            .write_all_at(&encode(sequence), slot * SLOT_DISTANCE_BYTES)
            .map_err(Error::io("write", &self.path))
    }
}

fn path_beside(database: &Path) -> PathBuf {
    database.with_extension("witness")
}

fn encode(sequence: u64) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[..8].copy_from_slice(&MAGIC);
    slot[8..16].copy_from_slice(&sequence.to_le_bytes());
    let checksum = crc32c::crc32c(&slot[..16]);
    slot[16..].copy_from_slice(&checksum.to_le_bytes());
    slot
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let slot: [u8; SLOT_BYTES] = bytes.get(..SLOT_BYTES)?.try_into().ok()?;
    let sequence = u64::from_le_bytes(slot[8..16].try_into().ok()?);
    (slot == encode(sequence)).then_some(sequence)
}
