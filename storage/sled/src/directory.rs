//! A replica's data directory. This module records which cluster and member the directory belongs
//! to, locks it against other processes and users, and checks that it is complete.
//!
//! ```text
//! <data-dir>/creating          exists only during creation, before anything is acknowledged
//!            identity          the cluster, member and store ids; written last
//!            note              optional hints for the next start
//!            lock              held by the process that uses the directory
//!            ballast           reserves space for restarting on a full disk
//!            log/              the raft log, in a sled database
//!            events/           the history
//!            log.witness       the number of the log's last acknowledged write
//!            events.witness    the same for the history
//!            backups/          the default place for scheduled backups; not part of the store
//! ```

mod ballast;
mod filesystem;
mod histories;
mod identity;
mod lock;
mod note;
mod permissions;

use crate::database::{DatabaseOptions, sync_directory};
use crate::history;
use crate::upgrade::DIRECTORY;
use crate::{Error, SledLog};
pub use filesystem::Space;
pub use identity::{FORMAT, Identity};
use lock::Lock;
pub use note::Note;
pub use permissions::restrict_to_owner;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The folder for scheduled backups. It is not part of the store, so it stays in place when the
/// store's files are moved into a subfolder.
pub const BACKUPS: &str = "backups";
const CREATING: &str = "creating";
const LOG: &str = "log";
const HISTORY: &str = "events";
/// The folder in which a data directory of format 1 (release 0.1.0) keeps its history, as a sled
/// database.
const LEGACY: &str = "history";
const SET_ASIDE: &str = "set-aside";
/// The permission bits of the identity file and of notes, before the umask restricts them.
const FILE_MODE: u32 = 0o666;

/// The files and folders that a complete data directory must contain, in addition to the identity
/// file.
const PARTS: &[&str] = &[
    "log/db",
    "log/conf",
    "log.witness",
    HISTORY,
    "events.witness",
];
/// The files and folders that a complete data directory of format 1 (release 0.1.0) must contain,
/// in addition to the identity file.
const LEGACY_PARTS: &[&str] = &[
    "log/db",
    "log/conf",
    "log.witness",
    "history/db",
    "history/conf",
    "history.witness",
];

/// The settings for a data directory.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The size of the ballast file, which reserves disk space so that a replica can start on a
    /// full disk. 0 disables the file.
    pub ballast_bytes: u64,
    /// The amount of free disk space below which [`Space::low`] is true.
    pub watermark_bytes: u64,
    /// The options for opening the raft log and the history.
    pub database: DatabaseOptions,
}

/// The result of inspecting a path for a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The directory does not exist, or contains none of a store's files.
    Absent,
    /// The creation of a store was interrupted. Nothing in it was ever acknowledged, so
    /// [`Directory::create`] starts over.
    Unfinished,
    /// The directory holds a complete store with this identity.
    Store(Identity),
}

/// A data directory that this process has locked. The lock is held until this value has been
/// dropped, along with any log or history that was opened through it.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    identity: Identity,
    options: Options,
    lock: Arc<Lock>,
}

// === impl Options ===

impl Default for Options {
    fn default() -> Self {
        Self {
            // This is enough for sled to open and write, which takes a few segments of 8 MiB.
            ballast_bytes: 64 << 20,
            // This covers several seconds of writes at full load, plus a new snapshot next to the
            // old one.
            watermark_bytes: 256 << 20,
            database: DatabaseOptions::default(),
        }
    }
}

// === impl Directory ===

impl Directory {
    /// Checks whether `path` holds a store, without locking or changing anything.
    ///
    /// # Errors
    /// Returns `Damaged` if parts of the store are missing, or `Format` if its format is not
    /// supported.
    pub fn inspect(path: &Path) -> Result<Found, Error> {
        if path.join(CREATING).exists() {
            return Ok(Found::Unfinished);
        }
        let (form, identity) = Identity::read(path)?.unzip();
        let parts = match DIRECTORY.steps_from(form.unwrap_or(FORMAT), path)? {
            [] => PARTS,
            _ => LEGACY_PARTS,
        };
        let missing = parts.iter().find(|part| !path.join(part).exists());
        let present = PARTS
            .iter()
            .chain(LEGACY_PARTS)
            .find(|part| path.join(part).exists());
        match (identity, missing, present) {
            (Some(identity), None, _) => Ok(Found::Store(identity)),
            (Some(_), Some(part), _) => Err(Error::damaged(path, format!("{part} is missing"))),
            (None, _, Some(part)) => Err(Error::damaged(
                path,
                format!("{part} exists, but the identity file is missing"),
            )),
            (None, _, None) => Ok(Found::Absent),
        }
    }

    /// Creates an empty store for a member, with a new store id. The store is durable on return.
    ///
    /// # Errors
    /// Returns `Present` if the path already holds a store, `InUse`, `NetworkFilesystem`, or an IO
    /// error.
    pub fn create(
        path: &Path,
        cluster_id: &str,
        member_id: u64,
        options: Options,
    ) -> Result<Self, Error> {
        Self::build(path, cluster_id, member_id, options, |_| Ok(()))
    }

    /// Creates a store like [`Self::create`], and calls `fill` to write its initial log and
    /// history. The store is marked as complete only after `fill` succeeds, so a crash never leaves
    /// a half-filled store that looks valid. `fill` must close everything that it opens.
    ///
    /// # Errors
    /// Returns the errors of [`Self::create`], or the error of `fill`.
    pub fn build<E: From<Error>>(
        path: &Path,
        cluster_id: &str,
        member_id: u64,
        options: Options,
        fill: impl FnOnce(&Self) -> Result<(), E>,
    ) -> Result<Self, E> {
        let directory = Self::begin(path, cluster_id, member_id, options)?;
        fill(&directory)?;
        directory.complete()?;
        Ok(directory)
    }

    /// Creates all files of a new store, but leaves the `creating` marker in place. The store is
    /// not valid until `complete` removes the marker.
    fn begin(
        path: &Path,
        cluster_id: &str,
        member_id: u64,
        options: Options,
    ) -> Result<Self, Error> {
        fs::create_dir_all(path).map_err(Error::io("create", path))?;
        filesystem::refuse_network(path)?;
        let lock = Lock::take(path)?;
        match Self::inspect(path)? {
            Found::Store(_) => return Err(Error::Present { path: path.into() }),
            Found::Unfinished => remove_unfinished(path)?,
            Found::Absent => {}
        }
        let creating = path.join(CREATING);
        File::create(&creating).map_err(Error::io("create", &creating))?;
        sync_directory(path)?;
        crate::log::create(&path.join(LOG))?;
        let identity = Identity::new(cluster_id, member_id);
        history::create_for(identity.store, &path.join(HISTORY))?;
        restrict_to_owner(path)?;
        identity.write(path)?;
        Ok(Self {
            path: path.to_owned(),
            identity,
            options,
            lock: Arc::new(lock),
        })
    }

    fn complete(&self) -> Result<(), Error> {
        let path = &self.path;
        let creating = path.join(CREATING);
        fs::remove_file(&creating).map_err(Error::io("remove", &creating))?;
        sync_directory(path)?;
        if let Some(parent) = path.canonicalize().ok().as_deref().and_then(Path::parent) {
            sync_directory(parent)?;
        }
        ballast::restore(path, self.options.ballast_bytes)
    }

    /// Locks and opens an existing, complete store. sled cannot open a database without free space.
    /// On a nearly full disk, this therefore first deletes the ballast file, which exists only to
    /// reserve space.
    ///
    /// # Errors
    /// Returns `Absent`, `Damaged`, `Format`, `InUse`, `NetworkFilesystem`, or an IO error.
    pub fn open(path: &Path, options: Options) -> Result<Self, Error> {
        if !path.is_dir() {
            return Err(Error::Absent { path: path.into() });
        }
        filesystem::refuse_network(path)?;
        let Found::Store(_) = Self::inspect(path)? else {
            return Err(Error::Absent { path: path.into() });
        };
        let lock = Lock::take(path)?;
        let Found::Store(identity) = Self::inspect(path)? else {
            return Err(Error::Absent { path: path.into() });
        };
        restrict_to_owner(path)?;
        ballast::release_or_restore(path, options.ballast_bytes)?;
        Ok(Self {
            path: path.to_owned(),
            identity,
            options,
            lock: Arc::new(lock),
        })
    }

    /// Returns the cluster, member and store ids of this directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory's note, a small file with hints for the next start. It may be read and
    /// written while the log and the history are open.
    pub fn note(&self) -> Note {
        Note::in_directory(&self.path)
    }

    /// Checks that the directory belongs to the given cluster and member. `None` accepts any id.
    ///
    /// # Errors
    /// Returns `WrongOwner`, with the id that was found and the one that was expected.
    pub fn check_owner(
        &self,
        cluster_id: Option<&str>,
        member_id: Option<u64>,
    ) -> Result<(), Error> {
        let stranger = |what, found: String, expected: String| Error::WrongOwner {
            path: self.path.clone(),
            what,
            found,
            expected,
        };
        let identity = &self.identity;
        match cluster_id {
            Some(expected) if expected != identity.cluster_id => {
                let found = identity.cluster_id.clone();
                return Err(stranger("cluster", found, expected.to_owned()));
            }
            _ => {}
        }
        match member_id {
            Some(expected) if expected != identity.member_id => {
                let found = identity.member_id.to_string();
                Err(stranger("member", found, expected.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Opens the raft log. It can be open only once at a time, because sled locks its file.
    ///
    /// # Errors
    /// Returns `Damaged` if the log is corrupt or was copied from another data directory, or an IO
    /// error.
    pub fn log(&self) -> Result<SledLog, Error> {
        let log = SledLog::open(&self.path.join(LOG), self.options.database)?
            .with_owner_checked(self.identity.store)?;
        Ok(log.with_lock(self.lock.clone()))
    }

    /// Returns the free disk space, and whether it is too low to accept new work.
    ///
    /// # Errors
    /// Returns an IO error if the file system cannot be queried.
    pub fn space(&self) -> Result<Space, Error> {
        let ballast_bytes = ballast::size(&self.path);
        filesystem::space(&self.path, ballast_bytes, self.options.watermark_bytes)
    }

    /// Moves the directory's content away, so that the server can join as a new member. Returns the
    /// content's new path.
    ///
    /// The directory is renamed to `<data-dir>.set-aside-N`. If that fails, as it does for a mount
    /// point, the content moves into the subfolder `set-aside-N` instead.
    ///
    /// # Errors
    /// Returns `InUse` if another process has locked the directory, or an IO error.
    pub fn set_aside(path: &Path) -> Result<PathBuf, Error> {
        // Hold the lock until the move is complete.
        let _lock = Lock::take(path)?;
        let aside = first_free(|number| {
            let mut name = path.as_os_str().to_owned();
            name.push(format!(".{SET_ASIDE}-{number}"));
            PathBuf::from(name)
        });
        if fs::rename(path, &aside).is_ok() {
            if let Some(parent) = aside.parent().filter(|parent| *parent != Path::new("")) {
                sync_directory(parent)?;
            }
            return Ok(aside);
        }
        set_contents_aside(path)
    }
}

/// Moves the directory's content into a new subfolder, and returns that subfolder. Used when the
/// directory itself cannot be renamed because it is a mount point.
fn set_contents_aside(path: &Path) -> Result<PathBuf, Error> {
    let aside = first_free(|number| path.join(format!("{SET_ASIDE}-{number}")));
    fs::create_dir(&aside).map_err(Error::io("create", &aside))?;
    for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
        let entry = entry.map_err(Error::io("list", path))?;
        let name = entry.file_name();
        let keeps_its_place = name.to_string_lossy().starts_with(SET_ASIDE)
            || name == lock::FILE
            || name == BACKUPS
            || name == "lost+found";
        if !keeps_its_place {
            let target = aside.join(&name);
            fs::rename(entry.path(), &target).map_err(Error::io("move aside", &entry.path()))?;
        }
    }
    sync_directory(&aside)?;
    sync_directory(path)?;
    Ok(aside)
}

fn first_free(name: impl Fn(u32) -> PathBuf) -> PathBuf {
    let mut number = 1;
    while name(number).exists() {
        number += 1;
    }
    name(number)
}

/// Removes the files left by an interrupted creation. The `creating` marker stays until the next
/// creation has finished.
fn remove_unfinished(path: &Path) -> Result<(), Error> {
    for part in [LOG, HISTORY, LEGACY] {
        remove_part(path, part)?;
    }
    Identity::remove(path)
}

/// Removes the folder `part` and its `.witness` file, if they exist.
fn remove_part(path: &Path, part: &str) -> Result<(), Error> {
    let directory = path.join(part);
    if directory.exists() {
        fs::remove_dir_all(&directory).map_err(Error::io("remove", &directory))?;
    }
    let witness = directory.with_extension("witness");
    if witness.exists() {
        fs::remove_file(&witness).map_err(Error::io("remove", &witness))?;
    }
    Ok(())
}
