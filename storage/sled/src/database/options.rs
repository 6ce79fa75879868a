//! The options for opening the raft log and the history. Some exist only so that tests can switch a
//! safeguard off.

use crate::Error;
use sled::Mode;
use std::fs::File;
use std::path::Path;

/// The options for opening the raft log's database and the history.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseOptions {
    /// Selects whether sled optimizes for throughput or for disk space.
    pub(crate) mode: Mode,
    /// The event history is split into volumes, each a data file with its index. A new volume is
    /// started after this many blocks.
    pub(crate) volume_blocks: usize,
    /// Whether writes are synced to disk. It is false only in tests that show that data is lost
    /// without syncing.
    pub(crate) syncs_writes: bool,
    /// Whether a failed sync is treated as an error. It is false only in the test that shows what
    /// happens if such failures are ignored.
    #[cfg(feature = "planted")]
    pub(crate) heeds_sync_errors: bool,
}

// === impl DatabaseOptions ===

impl Default for DatabaseOptions {
    fn default() -> Self {
        Self {
            mode: Mode::HighThroughput,
            volume_blocks: 1024,
            syncs_writes: true,
            #[cfg(feature = "planted")]
            heeds_sync_errors: true,
        }
    }
}

impl DatabaseOptions {
    /// Returns options with which sled prefers a smaller file over speed.
    pub fn low_space() -> Self {
        Self {
            mode: Mode::LowSpace,
            ..Self::default()
        }
    }

    /// Returns options that disable syncing, so that a power cut loses acknowledged data. The
    /// power-cut test uses them as its negative control.
    #[cfg(feature = "planted")]
    pub fn broken_without_barrier() -> Self {
        Self {
            syncs_writes: false,
            ..Self::default()
        }
    }

    /// Returns options that ignore failed syncs. The test with a failing disk uses them as its
    /// negative control.
    #[cfg(feature = "planted")]
    pub fn broken_ignoring_sync_errors() -> Self {
        Self {
            heeds_sync_errors: false,
            ..Self::default()
        }
    }

    /// Sets the number of blocks per history volume. Tests use a small number, so that they fill
    /// many volumes quickly.
    pub fn with_volume_blocks(self, volume_blocks: usize) -> Self {
        Self {
            volume_blocks,
            ..self
        }
    }

    /// Syncs the data of `file` to disk. `path` is the store's path, which is used in the error.
    pub(crate) fn sync(&self, file: &File, path: &Path) -> Result<(), Error> {
        match self.syncs_writes.then(|| file.sync_data()) {
            Some(Err(error)) if self.heeds_sync_errors() => Err(Error::io("sync", path)(error)),
            _ => Ok(()),
        }
    }

    pub(super) fn heeds_sync_errors(&self) -> bool {
        #[cfg(feature = "planted")]
        return self.heeds_sync_errors;
        #[cfg(not(feature = "planted"))]
        true
    }
}
