//! Displays the results of saving and inspecting a backup.

use std::path::PathBuf;

use serde::Serialize;

use super::moment;
use crate::output::{Document, table};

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
            "saved the backup {} at revision {} ({} bytes), and verified its checksum",
            self.file.display(),
            self.revision,
            self.bytes
        )
    }
}

/// The header of a backup file whose checksums are correct. The fields are a subset of those that
/// `berthd snapshot inspect` prints.
#[derive(Debug, Serialize)]
pub struct Inspected {
    pub cluster_id: String,
    pub revision: u64,
    pub saved_wall_ms: u64,
    /// The version of the berthd that made the backup.
    pub program_version: String,
    /// The oldest revision in the history. It is above `revision` if the backup has no history.
    pub history_first_revision: u64,
    pub allocations: u64,
    pub bytes: u64,
}

impl Document for Inspected {
    fn text(&self) -> String {
        let history = if self.history_first_revision > self.revision {
            "none".to_owned()
        } else {
            format!("from revision {}", self.history_first_revision)
        };
        let fields = table::fields(&[
            ("cluster", self.cluster_id.clone()),
            ("saved at", moment(self.saved_wall_ms)),
            ("saved by", format!("berthd {}", self.program_version)),
            ("revision", self.revision.to_string()),
            ("history", history),
            ("allocations", self.allocations.to_string()),
            ("size", format!("{} bytes", self.bytes)),
        ]);
        format!("The backup is complete, and all its checksums are correct.\n\n{fields}")
    }

    fn left_out(&self) -> Vec<String> {
        let note = "to also list the backup's nodes and subnets, and to replay its history, install berthd on this machine";
        vec![note.to_owned()]
    }
}
