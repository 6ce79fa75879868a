//! Displays the result of saving a backup.

use std::path::PathBuf;

use serde::Serialize;

use crate::output::Document;

/// A backup file that was saved successfully.
#[derive(Debug, Serialize)]
pub struct Saved {
    pub file: PathBuf,
    /// The file's size in bytes.
    pub bytes: u64,
    /// The ledger revision that the backup contains.
    pub revision: u64,
}

impl Document for Saved {
    fn text(&self) -> String {
        format!(
            "saved the backup {} at revision {} ({} bytes); verify it with `berthctl snapshot inspect`",
            self.file.display(),
            self.revision,
            self.bytes
        )
    }
}
