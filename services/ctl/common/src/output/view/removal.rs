//! Displays the confirmation that an object was deleted.

use serde::Serialize;

use crate::output::Document;

/// The result of a delete command. Its JSON has the form `{"deleted": "node", "name": "worker-1",
/// "revision": 12}`.
#[derive(Debug, Serialize)]
pub struct Done {
    pub deleted: &'static str,
    pub name: String,
    /// The ledger revision at which the object was deleted.
    pub revision: u64,
}

// === impl Done ===

impl Done {
    /// Creates the result for the deletion of the object with this `kind` and `name`.
    pub fn deleted(kind: &'static str, name: String, revision: u64) -> Self {
        Self {
            deleted: kind,
            name,
            revision,
        }
    }
}

impl Document for Done {
    fn text(&self) -> String {
        format!(
            "{} {} deleted (revision {})",
            self.deleted, self.name, self.revision
        )
    }
}
