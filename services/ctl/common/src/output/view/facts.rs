//! Displays the results of `berthctl facts report` and `berthctl operator dismiss`.

use serde::Serialize;

use crate::output::Document;

/// The result of `berthctl facts report`. Its JSON has the form `{"lines": 12}`.
#[derive(Debug, Serialize)]
pub struct Reported {
    /// The number of non-empty input lines, all of which the leader has acknowledged.
    pub lines: u64,
}

// === impl Reported ===

impl Document for Reported {
    fn text(&self) -> String {
        format!("{} lines acknowledged", self.lines)
    }
}

/// The result of `berthctl operator dismiss`. Its JSON has the form `{"cluster": "default",
/// "revision": 12}`.
#[derive(Debug, Serialize)]
pub struct Dismissed {
    pub cluster: String,
    pub revision: u64,
}

impl Document for Dismissed {
    fn text(&self) -> String {
        format!(
            "pods of cluster {} no longer wait for berth-operator (revision {})",
            self.cluster, self.revision
        )
    }
}
