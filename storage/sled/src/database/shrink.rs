//! Gives the room of a past load back, which sled itself keeps (S10).
//!
//! The records are copied into a new database beside this one, a few at a time, while every write goes to both. When the
//! copy is durable, the two folders swap names in one step. So whatever a crash leaves under the draft's name is not needed.

use super::{Database, SEGMENT_BYTES, sync_directory, sync_tree};
use crate::Error;
use rustix::fs::{CWD, RenameFlags, fstatvfs, renameat_with};
use sled::IVec;
use std::fs::{self, File};
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// sled needs this much beside twice its records.
const SPARE_BYTES: u64 = 5 * SEGMENT_BYTES as u64;
/// A copy leaves half of the free room, and half of this is the default watermark.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// A write waits for one step at most.
const STEP_RECORDS: usize = 16;

/// A copy under way.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) database: Database,
    /// Every key up to this one is copied.
    copied: IVec,
    /// On the disk, when it began.
    free_bytes: u64,
}

// === impl Database ===

impl Database {
    pub(crate) fn is_shrinking(&self) -> bool {
        self.draft.is_some()
    }

    /// Whether the file is much larger than its records, and the disk has plenty of room.
    pub(crate) fn is_worth_shrinking(&self, record_bytes: u64) -> Result<bool, Error> {
        let bytes = self.file_bytes()?;
        let (file_before, records_before) = self.shrunk;
        let has_changed =
            bytes > file_before + file_before / 2 || record_bytes < records_before / 2;
        let has_room = || self.free_bytes() > 4 * (record_bytes + SPARE_BYTES) + FREE_BYTES_MIN;
        Ok(bytes > 2 * record_bytes + SPARE_BYTES && has_changed && has_room())
    }

    /// False if no copy can be made.
    pub(crate) fn begin_shrinking(&mut self, record_bytes: u64) -> Result<bool, Error> {
        (self.draft, self.shrunk) = (None, (self.file_bytes()?, record_bytes));
        match self.open_draft() {
            Ok(draft) => self.draft = Some(Box::new(draft)),
            Err(error) => self.give_up(&error),
        }
        Ok(self.is_shrinking())
    }

    /// One step; false after the last.
    pub(crate) fn shrink(&mut self) -> Result<bool, Error> {
        self.check()?;
        let Some(mut draft) = self.draft.take() else {
            return Ok(false);
        };
        // A full disk under the copy would stop the log too.
        if self.free_bytes() < draft.free_bytes / 2 {
            drop(draft);
            self.discard();
            return Ok(false);
        }
        match draft.copy_from(self)? {
            true => self.draft = Some(draft),
            false => self.replace_by(draft.database)?,
        }
        Ok(self.is_shrinking())
    }

    /// Removes an unfinished copy, or the database that a copy has replaced.
    pub(crate) fn remove_leftover(beside: &Path) -> Result<(), Error> {
        let path = draft_path(beside);
        if !path.exists() {
            return Ok(());
        }
        // A process may have been killed between the swap and its sync.
        sync_directory(&parent(beside))?;
        fs::remove_dir_all(&path).map_err(Error::io("remove", &path))
    }

    /// The draft shares the witness, and notes nothing in it until it has taken over.
    fn open_draft(&self) -> Result<Draft, Error> {
        Self::remove_leftover(&self.path)?;
        let path = draft_path(&self.path);
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        Ok(Draft {
            database: Self::open(&path, self.options)?,
            copied: IVec::default(),
            free_bytes: self.free_bytes(),
        })
    }

    fn replace_by(&mut self, mut copy: Self) -> Result<(), Error> {
        let parent = match copy.swap_with(&self.path) {
            Ok(parent) => parent,
            Err(error) => {
                drop(copy);
                self.give_up(&error);
                return Ok(());
            }
        };
        parent.sync_all().map_err(Error::io("sync", &self.path))?;
        let (before, after) = (self.file_bytes()?, copy.file_bytes()?);
        // sled goes on with its open file. It would need its old path only for pages outside the file, and has none (S6).
        (copy.path, copy.shrunk) = (self.path.clone(), (after, self.shrunk.1));
        *self = copy;
        tracing::info!(before, after, "compacted the raft log's file");
        self.discard();
        Ok(())
    }

    /// Nothing has changed if this fails. Returns the folder that has to be synced.
    fn swap_with(&self, path: &Path) -> Result<File, Error> {
        self.sync()?;
        sync_tree(&self.path)?;
        let parent = File::open(parent(path)).map_err(Error::io("open the folder of", path))?;
        renameat_with(CWD, &self.path, CWD, path, RenameFlags::EXCHANGE)
            .map_err(|error| Error::io("replace", path)(error.into()))?;
        Ok(parent)
    }

    fn give_up(&self, error: &Error) {
        tracing::warn!(
            error = error as &dyn std::error::Error,
            "cannot compact the raft log's file; it keeps its current size, and the server keeps running. If this repeats, check the disk"
        );
        self.discard();
    }

    fn discard(&self) {
        if let Err(error) = Self::remove_leftover(&self.path) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot delete a temporary copy of the raft log; it will be deleted at the next start"
            );
        }
    }

    fn free_bytes(&self) -> u64 {
        fstatvfs(&self.file).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

fn draft_path(database: &Path) -> PathBuf {
    database.with_extension("new")
}

fn parent(database: &Path) -> PathBuf {
    database.with_file_name(".")
}

// === impl Draft ===

impl Draft {
    /// False if no record is left.
    fn copy_from(&mut self, source: &Database) -> Result<bool, Error> {
        let before = self.copied.clone();
        let rest = source
            .db
            .range((Bound::Excluded(before.clone()), Bound::Unbounded));
        for record in rest.take(STEP_RECORDS) {
            let (key, value) = record.map_err(Error::sled("read", &source.path))?;
            self.database.insert(&key, value.to_vec())?;
            self.copied = key;
        }
        Ok(self.copied != before)
    }
}
