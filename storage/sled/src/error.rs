//! The errors that can occur when a store is opened, read or written. They are fatal: the process
//! reports the error and stops.

use std::error::Error as StdError;
use std::io;
use std::path::{Path, PathBuf};

/// A storage error. The failed operation is never retried, because the content of a disk is unknown
/// after a failed sync.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed, for example "open".
        doing: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// An operation of sled failed.
    #[error("cannot {doing} the database {}", path.display())]
    Sled {
        /// The operation that failed, for example "write to".
        doing: &'static str,
        /// The directory of the sled database.
        path: PathBuf,
        /// The error that sled returned.
        #[source]
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The stored data is corrupt: a checksum or hash chain does not match, or a file is missing.
    #[error(
        "the data in {} is damaged: {what}; if the other servers are running, start this one with --rejoin (on Kubernetes, delete its \
         PersistentVolumeClaim and pod), otherwise restore a backup",
        path.display()
    )]
    Damaged {
        /// The path of the damaged database or data directory.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// Another process has locked the data directory.
    #[error("the data directory {} is in use by process {holder}; stop it or choose another --data-dir", path.display())]
    InUse {
        /// The path of the data directory.
        path: PathBuf,
        /// The process id from the lock file, or "unknown" if it cannot be read.
        holder: String,
    },
    /// The data directory is on a network file system, whose locks and syncs cannot be trusted.
    #[error("the data directory {} is on {filesystem}, and network file systems are not supported; use a local disk or a block volume", path.display())]
    NetworkFilesystem {
        /// The path of the data directory.
        path: PathBuf,
        filesystem: &'static str,
    },
    /// The data directory holds no store. None was ever created, or all of its files were removed.
    #[error("the data directory {} contains no Berth data; use --bootstrap to create a cluster, --join to join a running one, or --rejoin if \
         this server has lost its data", path.display())]
    Absent {
        /// The path of the data directory.
        path: PathBuf,
    },
    /// A store cannot be created, because the data directory already holds one.
    #[error("the data directory {} already contains Berth data; start without --bootstrap, or choose an empty directory", path.display())]
    Present {
        /// The path of the data directory.
        path: PathBuf,
    },
    /// The data directory belongs to a different cluster or member than expected.
    #[error("the data directory {} belongs to {what} {found}, not to {expected}; check --data-dir", path.display())]
    WrongOwner {
        /// The path of the data directory.
        path: PathBuf,
        /// Which id differs: "cluster" or "member".
        what: &'static str,
        found: String,
        /// The cluster id or member id that the caller expected.
        expected: String,
    },
    /// The data has a format version that this program cannot read.
    #[error(
        "the {schema} {} has format version {found}, but this berthd supports only {}; run the release that wrote it, or start with --rejoin",
        path.display(), format_range(*oldest, *newest)
    )]
    Format {
        /// The path of the data directory, or of a database in it.
        path: PathBuf,
        /// The name of the thing that has the unsupported format, such as the data directory, the
        /// log or the history.
        schema: &'static str,
        found: u32,
        /// The oldest format version that this program can read.
        oldest: u32,
        newest: u32,
    },
    /// The logger that detects sled's background errors could not be installed, because the process
    /// already has a logger.
    #[error(
        "cannot capture the database's errors, because another logger is already installed; this is a bug, please report it"
    )]
    Logger,
    /// The caller used the store incorrectly, for example by writing something that would leave a
    /// hole in the log or the history.
    #[error(
        "the storage layer rejected an invalid operation ({what}); if the server stops with this error, please report it as a bug"
    )]
    Misuse {
        /// A description of the invalid operation.
        what: String,
    },
    /// The store refuses all operations, because an earlier one failed.
    #[error("the database {} stopped after an earlier error: {first}", path.display())]
    Poisoned {
        /// The directory of the database that failed.
        path: PathBuf,
        /// The message of the first error, which stopped the store.
        first: String,
    },
}

/// Formats a range of format versions for an error message, as "1" or "1 to 3".
fn format_range(oldest: u32, newest: u32) -> String {
    if oldest == newest {
        newest.to_string()
    } else {
        format!("{oldest} to {newest}")
    }
}

// === impl Error ===

impl Error {
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io {
            doing,
            path,
            source,
        }
    }

    pub(crate) fn sled(doing: &'static str, path: &Path) -> impl FnOnce(sled::Error) -> Error {
        let path = path.to_owned();
        move |source| match source {
            // Use our own message. sled's message ends with a backtrace, which is empty in our
            // builds.
            sled::Error::Corruption { .. } => Error::Damaged {
                path,
                what: format!("cannot {doing} the database, because its contents are corrupt"),
            },
            // We create every database with the same version of sled, so "unsupported" means that
            // its `conf` file is damaged.
            sled::Error::Unsupported(_) => Error::Damaged {
                path,
                what: format!("cannot {doing} the database, because its settings file is corrupt"),
            },
            source => Error::Sled {
                doing,
                path,
                source: Box::new(source),
            },
        }
    }

    pub(crate) fn damaged(path: &Path, what: impl Into<String>) -> Error {
        Error::Damaged {
            path: path.to_owned(),
            what: what.into(),
        }
    }

    pub(crate) fn misuse(what: impl Into<String>) -> Error {
        Error::Misuse { what: what.into() }
    }
}
