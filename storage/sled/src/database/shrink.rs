//! Shrinks the database's file after a period of heavy load, because sled never gives disk space
//! back.
//!
//! The records are copied, a few at a time, into a new database next to this one (the draft).
//! Meanwhile, every write goes to both databases. Once the copy is durable, the two folders swap
//! names atomically.
//!
//! The folder with the draft's name thus holds either an unfinished copy or the replaced database.
//! It can always be deleted after a crash.

use super::{Database, SEGMENT_BYTES, sync_directory, sync_tree};
use crate::Error;
use rustix::fs::{CWD, RenameFlags, fstatvfs, renameat_with};
use sled::IVec;
use std::fs::{self, File};
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// A sled file normally takes up to twice the size of its records, plus this many bytes. Only a
/// larger file is worth shrinking.
const SPARE_BYTES: u64 = 5 * SEGMENT_BYTES as u64;
/// The disk space that must be free before the database is copied, in addition to the space for the
/// copy itself.
///
/// A copy is abandoned if the free space halves. This value is therefore twice the default
/// threshold below which the disk counts as low on space.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// The number of records copied in one step. It is small, because a log write may have to wait for
/// one step.
const STEP_RECORDS: usize = 16;

/// A copy of the database that is being built in order to shrink its file.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) database: Database,
    /// The last key that has been copied. All smaller keys have been copied too.
    copied: IVec,
    /// The free disk space at the time the copy began.
    free_bytes: u64,
}

// === impl Database ===

impl Database {
    pub(crate) fn is_shrinking(&self) -> bool {
        self.draft.is_some()
    }

    /// Returns true if the file should be shrunk now. All of these must hold:
    /// - The file is much larger than its records.
    /// - Since the last attempt, the file has grown by half, or the size of the records has halved.
    /// - The disk has plenty of room for a copy.
    pub(crate) fn is_worth_shrinking(&self, record_bytes: u64) -> Result<bool, Error> {
        let bytes = self.file_bytes()?;
        let (file_before, records_before) = self.sizes_at_last_shrink;
        let has_changed =
            bytes > file_before + file_before / 2 || record_bytes < records_before / 2;
        let has_room = || self.free_bytes() > 4 * (record_bytes + SPARE_BYTES) + FREE_BYTES_MIN;
        Ok(bytes > 2 * record_bytes + SPARE_BYTES && has_changed && has_room())
    }

    /// Starts copying the database into a smaller file. Returns false if the copy could not be
    /// created.
    pub(crate) fn begin_shrinking(&mut self, record_bytes: u64) -> Result<bool, Error> {
        self.sizes_at_last_shrink = (self.file_bytes()?, record_bytes);
        self.draft = None;
        match self.open_draft() {
            Ok(draft) => self.draft = Some(Box::new(draft)),
            Err(error) => self.give_up(&error),
        }
        Ok(self.is_shrinking())
    }

    /// Copies the next few records, or replaces the database with the finished copy. Returns true
    /// if more steps are needed.
    pub(crate) fn shrink(&mut self) -> Result<bool, Error> {
        self.check()?;
        let Some(mut draft) = self.draft.take() else {
            return Ok(false);
        };
        // Abandon the copy if the free disk space has halved since copying began. If the copy
        // filled the disk, writes to the log would fail too.
        if self.free_bytes() < draft.free_bytes / 2 {
            drop(draft);
            self.discard();
            return Ok(false);
        }
        if draft.copy_from(self)? {
            self.draft = Some(draft);
        } else {
            self.replace_by(draft.database)?
        }
        Ok(self.is_shrinking())
    }

    /// Removes the folder in which a smaller copy of the database is built, if it exists. It holds
    /// either an unfinished copy, or the old database that a finished copy has replaced.
    pub(crate) fn remove_leftover(database: &Path) -> Result<(), Error> {
        let path = draft_path(database);
        if !path.exists() {
            return Ok(());
        }
        // Sync the parent directory first. An earlier process may have been killed after it swapped
        // the two folders, but before it made the swap durable.
        sync_directory(&parent(database))?;
        fs::remove_dir_all(&path).map_err(Error::io("remove", &path))
    }

    /// Creates the empty database into which the records will be copied.
    ///
    /// The copy uses the same witness file (the record of the last acknowledged write) as the
    /// original. It only writes to that file after it has replaced the original.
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
        let before = self.file_bytes()?;
        let after = copy.file_bytes()?;
        // sled keeps using its open file after the rename. It would need its old path only for
        // oversized pages in separate files, and we never create those.
        copy.path = self.path.clone();
        copy.sizes_at_last_shrink = (after, self.sizes_at_last_shrink.1);
        *self = copy;
        tracing::info!(before, after, "compacted the raft log's file");
        self.discard();
        Ok(())
    }

    /// Syncs this database, and atomically swaps its folder with the one at `path`. Returns the
    /// parent folder, which the caller must sync. On an error, the folders have not been swapped.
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
    /// Copies up to `STEP_RECORDS` more records from `source`. Returns false if there were none
    /// left to copy.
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
