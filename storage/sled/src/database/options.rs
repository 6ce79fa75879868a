//! How log and history are opened, and the safeguards that tests take out.

use crate::Error;
use sled::Mode;
use std::fs::File;
use std::path::Path;

/// How a database is opened.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseOptions {
    /// sled's own choice between throughput and space; measured in `OVERVIEW.md`.
    pub(crate) mode: Mode,
    /// A volume of the history is full with so many blocks.
    pub(crate) volume_blocks: usize,
    /// Only for the tests that show what is lost without it.
    pub(crate) barrier: bool,
    /// Only for the test that shows what comes of a failed sync that nobody heeds.
    #[cfg(feature = "planted")]
    pub(crate) heeds_sync_errors: bool,
}

// === impl DatabaseOptions ===

impl Default for DatabaseOptions {
    fn default() -> Self {
        Self {
            mode: Mode::HighThroughput,
            volume_blocks: 1024,
            barrier: true,
            #[cfg(feature = "planted")]
            heeds_sync_errors: true,
        }
    }
}

impl DatabaseOptions {
    /// Prefers a smaller file over speed.
    pub fn low_space() -> Self {
        Self {
            mode: Mode::LowSpace,
            ..Self::default()
        }
    }

    /// A store that loses acknowledged data at a power cut: the negative control of the power-cut test.
    #[cfg(feature = "planted")]
    pub fn broken_without_barrier() -> Self {
        Self {
            barrier: false,
            ..Self::default()
        }
    }

    /// A store that goes on when its disk has failed to sync: the negative control of the failing disk.
    #[cfg(feature = "planted")]
    pub fn broken_heedless() -> Self {
        Self {
            heeds_sync_errors: false,
            ..Self::default()
        }
    }

    /// With history volumes of so many blocks, so that a test fills many.
    pub fn with_volume_blocks(self, volume_blocks: usize) -> Self {
        Self {
            volume_blocks,
            ..self
        }
    }

    /// Makes what was written to a file of the store at `path` durable.
    pub(crate) fn sync(&self, file: &File, path: &Path) -> Result<(), Error> {
        match self.barrier.then(|| file.sync_data()) {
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
