//! A wrapper that makes a sled database durable. This is the only module that opens, syncs and
//! reads sled.
//!
//! Data is durable once [`Database::commit`] has returned. It calls sled's `flush()`, and then
//! `sync_data()` on our own descriptor of sled's file. After the first error, every later call
//! fails.

mod options;
mod parts;
mod shrink;
mod witness;

use crate::checksum::{frame, unframe};
use crate::{Error, background};
pub use options::DatabaseOptions;
pub(crate) use parts::{PAYLOAD_BYTES_MAX, part_key};
use rustix::fs::{FallocateFlags, fallocate};
use sled::{Batch, Db, IVec, Mode};
use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};
use uuid::Uuid;
pub(crate) use witness::Witness;

/// The most payload bytes in one sled value. sled stores several values together in a page. If a
/// page exceeds a quarter of a segment, sled moves it into a separate file that it never syncs.
/// Values must be small so that this never happens.
pub(crate) const VALUE_BYTES_MAX: usize = 60 * 1024;

/// sled's segment size. sled moves a page larger than a quarter of a segment into a separate file
/// that it never syncs, so segments must be large.
///
/// sled splits pages by item count (16), not by size. With values of 60 KiB, a page can therefore
/// reach 1.2 MiB. Segments of 8 MiB allow pages of 2 MiB, which is enough. sled's default segment
/// size of 512 KiB would be too small.
const SEGMENT_BYTES: usize = 8 << 20;

/// The size of sled's page cache. It can be small, because the server keeps its replicated state
/// and the raft log in memory anyway.
const CACHE_BYTES: u64 = 8 << 20;

/// The interval of sled's background flush thread. It is only needed to clean up segments;
/// durability never depends on it.
const FLUSH_EVERY_MS: u64 = 1_000;

/// How long to wait for sled's file lock when opening a database. The lock can linger briefly after
/// this process has closed the same database.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts to open a database whose file lock is still held.
const LOCK_RETRY: Duration = Duration::from_millis(5);

/// The key of the head record, which holds the database's small, frequently rewritten metadata. It
/// sorts before all other keys.
const HEAD_KEY: [u8; 1] = [1];

/// The number of tiny padding records stored right after the head record. The head record changes
/// often, and each time sled rewrites its whole leaf of up to 16 records. The padding fills that
/// leaf, so that no large value is rewritten along with the head.
const PADDING_RECORDS: u8 = 40;

/// The key of the last padding record, which holds the id of the data directory that the database
/// belongs to. It is empty until [`Database::check_or_set_owner`] is called.
const OWNER_KEY: [u8; 2] = [HEAD_KEY[0], PADDING_RECORDS - 1];

const KIND_HEAD: u8 = b'h';
const KIND_PADDING: u8 = b'p';

/// An open sled database, together with the state needed to make its writes durable and to detect
/// failures.
#[derive(Debug)]
pub(crate) struct Database {
    db: Db,
    path: PathBuf,
    /// Our own descriptor of sled's file. We sync through it, because sled's `flush()` does not
    /// sync.
    file: File,
    /// sled's `blobs` directory, where it would put oversized pages without syncing them. Every
    /// sync checks that this directory has not changed.
    blobs: File,
    blobs_changed: (i64, i64),
    witness: Witness,
    options: DatabaseOptions,
    first_error: OnceLock<String>,
    /// The smaller copy of the database that is being built, if any. Every write also goes to this
    /// copy.
    draft: Option<Box<shrink::Draft>>,
    /// Two sizes in bytes, measured at the last attempt to shrink the file: the size of the file,
    /// and the total size of its records.
    sizes_at_last_shrink: (u64, u64),
}

// === impl Database ===

impl Database {
    /// Creates a new database in the directory `path`, together with its witness file, which
    /// records the last acknowledged write. When this returns, both are durable, and so are their
    /// directory entries.
    pub(crate) fn create(path: &Path, head: &[u8]) -> Result<(), Error> {
        fs::create_dir_all(path).map_err(Error::io("create", path))?;
        Witness::create(path)?;
        let database = Self::open(path, DatabaseOptions::default())?;
        let mut batch = Batch::default();
        for number in 0..PADDING_RECORDS {
            let key = [HEAD_KEY[0], number];
            batch.insert(&key, frame(KIND_PADDING, &key, &[]));
        }
        database.apply(batch, head)?;
        database.commit(0)?;
        drop(database);
        sync_tree(path)
    }

    /// Opens a database that was created by [`Database::create`].
    pub(crate) fn open(path: &Path, options: DatabaseOptions) -> Result<Self, Error> {
        let witness = Witness::open(path)?;
        remove_unfinished_snapshots(path)?;
        let db = open_sled(path, options.mode)?;
        let file = open_own_descriptor(path)?;
        // sled has rewritten its snapshot file while opening. Sync the directory, so that the
        // file's name is durable before any write is acknowledged.
        sync_directory(path)?;
        let blobs_path = path.join("blobs");
        let blobs = File::open(&blobs_path).map_err(Error::io("open", &blobs_path))?;
        let blobs_changed = changed_at(&blobs, &blobs_path)?;
        Ok(Self {
            db,
            path: path.to_owned(),
            file,
            blobs,
            blobs_changed,
            witness,
            options,
            first_error: OnceLock::new(),
            draft: None,
            sizes_at_last_shrink: (0, 0),
        })
    }

    /// Checks that the database belongs to the data directory with the id `store`. A database
    /// copied from another directory is refused, because it holds another member's votes and log
    /// entries.
    ///
    /// If the database has no owner yet, records `store` as the owner. That becomes durable with
    /// the next commit.
    pub(crate) fn check_or_set_owner(&self, store: Uuid) -> Result<(), Error> {
        let value = self.value(&OWNER_KEY)?.unwrap_or_default();
        let owner = unframe(KIND_PADDING, &OWNER_KEY, &value).map_err(|what| self.damaged(what))?;
        if owner.is_empty() {
            return self.insert(
                &OWNER_KEY,
                frame(KIND_PADDING, &OWNER_KEY, store.as_bytes()),
            );
        }
        match Uuid::from_slice(owner) {
            Ok(owner) if owner == store => Ok(()),
            Ok(owner) => Err(self.damaged(format!(
                "the database was copied here from another data directory (id {owner})"
            ))),
            Err(_) => Err(self
                .damaged("cannot read the id of the data directory that the database belongs to")),
        }
    }

    /// Reads the head record, which holds the database's metadata, and returns its payload.
    pub(crate) fn head(&self) -> Result<Vec<u8>, Error> {
        let Some(value) = self.value(&HEAD_KEY)? else {
            return Err(self.damaged("its header record is missing"));
        };
        let head = unframe(KIND_HEAD, &HEAD_KEY, &value);
        head.map(<[u8]>::to_vec).map_err(|what| self.damaged(what))
    }

    /// Returns an error if the database has lost acknowledged writes. `sequence` is the number of
    /// the newest write that was found in the database. It must be at least the number of the last
    /// acknowledged commit.
    pub(crate) fn check_sequence(&self, sequence: u64) -> Result<(), Error> {
        self.witness.check(sequence, &self.path)
    }

    /// Applies a batch and replaces the head record, atomically with respect to crashes. The
    /// changes are not durable until `commit`.
    pub(crate) fn apply(&self, mut batch: Batch, head: &[u8]) -> Result<(), Error> {
        batch.insert(&HEAD_KEY, frame(KIND_HEAD, &HEAD_KEY, head));
        self.guarded(|| {
            if let Some(draft) = &self.draft {
                draft.database.apply(batch.clone(), head)?;
            }
            self.db
                .apply_batch(batch)
                .map_err(Error::sled("write to", &self.path))
        })
    }

    /// Replaces only the head record, which holds the database's metadata. The change is not
    /// durable until `commit`.
    ///
    /// This does not use a batch, because a batch costs sled an extra disk write. Writing a single
    /// record is atomic anyway.
    pub(crate) fn replace_head(&self, head: &[u8]) -> Result<(), Error> {
        self.insert(&HEAD_KEY, frame(KIND_HEAD, &HEAD_KEY, head))
    }

    /// Stores a payload that fits into one value, without using a batch. It is not durable until
    /// `commit`.
    pub(crate) fn put_unbatched(&self, kind: u8, key: &[u8], payload: &[u8]) -> Result<(), Error> {
        let key = part_key(key, 0);
        self.insert(&key, frame(kind, &key, payload))
    }

    /// Stores a value that already has its checksum header (see `frame`). It is not durable until
    /// `commit`.
    pub(crate) fn insert(&self, key: &[u8], value: Vec<u8>) -> Result<(), Error> {
        self.guarded(|| {
            if let Some(draft) = &self.draft {
                draft.database.insert(key, value.clone())?;
            }
            let inserted = self.db.insert(key, value);
            inserted
                .map(drop)
                .map_err(Error::sled("insert into", &self.path))
        })
    }

    /// Removes the keys atomically. The removal is not durable until `commit`.
    pub(crate) fn remove(&self, keys: &[IVec]) -> Result<(), Error> {
        self.guarded(|| {
            if let Some(draft) = &self.draft {
                draft.database.remove(keys)?;
            }
            // Remove a single key directly, because a batch costs sled a second disk write.
            let removed = match keys {
                [key] => self.db.remove(key).map(drop),
                _ => {
                    let mut batch = Batch::default();
                    keys.iter().for_each(|key| batch.remove(key));
                    self.db.apply_batch(batch)
                }
            };
            removed.map_err(Error::sled("remove from", &self.path))
        })
    }

    /// Makes all changes so far durable. Then records `sequence` as the last acknowledged write, in
    /// a separate file (the witness) that is used to detect lost writes.
    pub(crate) fn commit(&self, sequence: u64) -> Result<(), Error> {
        self.guarded(|| {
            self.sync()?;
            self.witness.record(sequence)
        })
    }

    fn sync(&self) -> Result<(), Error> {
        self.db.flush().map_err(Error::sled("flush", &self.path))?;
        self.reserve_segment()?;
        self.options.sync(&self.file, &self.path)?;
        if changed_at(&self.blobs, &self.path)? != self.blobs_changed {
            return Err(self.damaged(
                "the database's blobs directory changed unexpectedly; data stored there, outside its file, could be lost in a crash, \
                 so the database accepts no more writes",
            ));
        }
        Ok(())
    }

    /// Preallocates the file up to the end of its last segment, because syncing a file that has
    /// grown costs a second disk write.
    fn reserve_segment(&self) -> Result<(), Error> {
        let bytes = self.file_bytes()?;
        let rest = bytes.next_multiple_of(SEGMENT_BYTES as u64) - bytes;
        if rest > 0
            && let Err(error) = fallocate(&self.file, FallocateFlags::empty(), bytes, rest)
        {
            tracing::trace!(%error, "the file grows with each write");
        }
        Ok(())
    }

    /// Returns the size of sled's file. Uses `seek` instead of `stat`, because after a `stat` the
    /// kernel gives the next write a new timestamp.
    fn file_bytes(&self) -> Result<u64, Error> {
        (&self.file)
            .seek(SeekFrom::End(0))
            .map_err(Error::io("inspect", &self.path))
    }

    /// Adds a payload of any size to the batch, split into consecutive values, and returns the
    /// number of values.
    pub(crate) fn put_parts(&self, batch: &mut Batch, kind: u8, key: &[u8], payload: &[u8]) -> u16 {
        parts::put(batch, kind, key, payload)
    }

    /// Reads a payload that was split into `count` values, verifies each value, and returns the
    /// joined payload.
    pub(crate) fn parts(&self, kind: u8, key: &[u8], count: u16) -> Result<Vec<u8>, Error> {
        let mut payload = Vec::new();
        for number in 0..count {
            let key = part_key(key, number);
            let Some(value) = self.value(&key)? else {
                return Err(self.damaged(format!("part {number} of a database record is missing")));
            };
            let part = unframe(kind, &key, &value).map_err(|what| self.damaged(what))?;
            payload.extend_from_slice(part);
        }
        Ok(payload)
    }

    /// Adds to the batch the removal of a payload that was split into `count` values.
    pub(crate) fn remove_parts(&self, batch: &mut Batch, key: &[u8], count: u16) {
        for number in 0..count {
            batch.remove(part_key(key, number));
        }
    }

    /// Returns the raw value stored under `key`, including its checksum header.
    pub(crate) fn value(&self, key: &[u8]) -> Result<Option<IVec>, Error> {
        self.guarded(|| self.db.get(key).map_err(Error::sled("read", &self.path)))
    }

    /// Returns the keys from `first` (inclusive) to `end` (exclusive), in order. Call this only
    /// while no writes are in progress, because sled's iterators do not see a consistent snapshot.
    pub(crate) fn keys(&self, first: &[u8], end: &[u8]) -> Result<Vec<IVec>, Error> {
        self.guarded(|| {
            let keys = self.db.range(first..end).keys();
            keys.collect::<Result<_, _>>()
                .map_err(Error::sled("list", &self.path))
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn damaged(&self, what: impl Into<String>) -> Error {
        Error::damaged(&self.path, what)
    }

    /// Returns an error if an earlier operation on this database failed, or if sled has reported a
    /// background error.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let first = self.first_error.get().map(String::as_str);
        let reported = background::fault().filter(|_| self.options.heeds_sync_errors());
        match first.or(reported) {
            None => Ok(()),
            Some(first) => Err(Error::Poisoned {
                path: self.path.clone(),
                first: first.to_owned(),
            }),
        }
    }

    /// Runs `step` unless an earlier operation has failed. If `step` fails, records the error, so
    /// that all later operations fail too.
    fn guarded<R>(&self, step: impl FnOnce() -> Result<R, Error>) -> Result<R, Error> {
        self.check()?;
        step().inspect_err(|error| self.poison(error))
    }

    /// Records a fatal error, so that every later operation on this database fails.
    pub(crate) fn poison(&self, error: &Error) {
        self.first_error.get_or_init(|| error.to_string());
    }
}

/// Opens sled, and retries for up to `LOCK_WAIT_MAX` while its file is locked.
///
/// Other programs are kept out by the data directory's lock, but sled's file can still be locked
/// briefly for two reasons:
/// - sled's worker threads keep the file open for a moment after the database is dropped.
/// - A forked child process keeps the file open until it calls exec.
fn open_sled(path: &Path, mode: Mode) -> Result<Db, Error> {
    let begun = Instant::now();
    loop {
        let config = sled::Config::new()
            .path(path)
            .mode(mode)
            .cache_capacity(CACHE_BYTES)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(Some(FLUSH_EVERY_MS))
            .use_compression(false);
        match config.open() {
            Err(error) if is_lock_held(&error) && begun.elapsed() < LOCK_WAIT_MAX => {
                thread::sleep(LOCK_RETRY);
            }
            opened => return opened.map_err(Error::sled("open", path)),
        }
    }
}

/// Returns true if the error means that sled's file is locked. sled replaces the system's error
/// with its own message, so the text has to be matched.
fn is_lock_held(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Removes sled's own snapshot files if a crash left them half-written. sled refuses to open the
/// database while such a file exists.
fn remove_unfinished_snapshots(path: &Path) -> Result<(), Error> {
    for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
        let entry = entry.map_err(Error::io("list", path))?;
        let file_name = entry.file_name();
        let name = file_name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(entry.path()).map_err(Error::io("remove", &entry.path()))?;
        }
    }
    Ok(())
}

/// Opens a second descriptor of sled's file, for syncing, and checks that the file was not replaced
/// in the meantime. Call this after sled has opened the file.
fn open_own_descriptor(path: &Path) -> Result<File, Error> {
    let file_path = path.join("db");
    let file = File::options()
        .write(true)
        .open(&file_path)
        .map_err(Error::io("open", &file_path))?;
    let opened = file.metadata().map_err(Error::io("inspect", &file_path))?;
    let named = fs::metadata(&file_path).map_err(Error::io("inspect", &file_path))?;
    if (opened.dev(), opened.ino()) != (named.dev(), named.ino()) {
        return Err(Error::damaged(
            path,
            "its database file was replaced while it was being opened",
        ));
    }
    Ok(file)
}

fn changed_at(directory: &File, path: &Path) -> Result<(i64, i64), Error> {
    let metadata = directory.metadata().map_err(Error::io("inspect", path))?;
    Ok((metadata.mtime(), metadata.mtime_nsec()))
}

/// Syncs a directory, which makes the creation, renaming and removal of its files durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), Error> {
    let directory = File::open(path).map_err(Error::io("open", path))?;
    directory.sync_all().map_err(Error::io("sync", path))
}

/// Syncs every file and directory below `path`, and then `path` itself. sled does not sync the
/// directories that it creates.
fn sync_tree(path: &Path) -> Result<(), Error> {
    for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
        let entry = entry.map_err(Error::io("list", path))?;
        let entry_path = entry.path();
        if entry_path.is_dir() {
            sync_tree(&entry_path)?;
        } else {
            let file = File::open(&entry_path).map_err(Error::io("open", &entry_path))?;
            file.sync_all().map_err(Error::io("sync", &entry_path))?;
        }
    }
    sync_directory(path)
}
