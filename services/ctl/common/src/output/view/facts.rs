//! Displays the summary that `berthctl facts report` prints when it finishes.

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
