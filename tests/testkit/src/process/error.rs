//! Why a process could not be had.

use std::io;
use std::path::PathBuf;

use berth_testkit_core::sources::BUILD_COMMAND;

/// What went wrong, with what the process itself said last.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program is not built.
    #[error("{0} is missing; run `{BUILD_COMMAND}`, or set BERTH_BIN_DIR")]
    NotBuilt(PathBuf),
    /// A program is older than one of its sources.
    #[error("{0}")]
    Outdated(String),
    /// No folder for the data.
    #[error("no temporary folder: {0}")]
    Folder(#[source] io::Error),
    /// A file beside the data cannot be written or read.
    #[error("{path}: {source}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// It cannot be started or ended.
    #[error("{name}: {source}")]
    Process {
        name: String,
        #[source]
        source: io::Error,
    },
    /// No port is free.
    #[error("no free port on 127.0.0.1")]
    NoPorts,
    /// It ended before it was ready.
    #[error("{name} ended with {status} before it was ready; it said:\n{log}")]
    Ended {
        name: String,
        /// Its exit status.
        status: String,
        /// The last lines of its log.
        log: String,
    },
    /// It did not become ready.
    #[error("{name} is not ready after {seconds} s: {reason}; it said:\n{log}")]
    NotReady {
        name: String,
        /// How long was waited.
        seconds: u64,
        /// What it answered last.
        reason: String,
        /// The last lines of its log.
        log: String,
    },
}
