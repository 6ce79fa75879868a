//! Whether a run's addresses were right.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::audit::Audit;
use crate::book::Counts;

/// What was right and wrong.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Correctness {
    /// Seen by the client as it went.
    #[serde(flatten)]
    pub counts: Counts,
    /// Seen at the end, in the server's list.
    pub audit: Audit,
    /// In words; the first few.
    pub faults: Vec<String>,
    /// Whether all of it was checked, and is right.
    pub holds: bool,
}

impl Correctness {
    pub(crate) fn new(counts: Counts, mut faults: Vec<String>, audit: Audit) -> Self {
        faults.extend(audit.faults.iter().chain(&audit.error).cloned());
        let mut correctness = Self {
            counts,
            audit,
            faults,
            holds: false,
        };
        correctness.holds = !correctness.has_faults() && correctness.audit.error.is_none();
        correctness
    }

    pub(super) fn has_faults(&self) -> bool {
        let counts = &self.counts;
        counts.duplicates > 0
            || counts.statics_kept != counts.statics_recreated
            || !self.audit.holds()
    }

    pub(super) fn line(&self, has_passed: bool) -> String {
        let counts = &self.counts;
        let mut text = format!(
            "{}: {} allocations, {} releases, duplicates {}, statics kept {}/{}, lost {} of {}, left over {}, without an answer {}\n",
            match (self.holds, has_passed) {
                _ if self.has_faults() => "WRONG",
                (false, _) => "NOT AUDITED",
                (true, true) => "correct",
                (true, false) => "audit",
            },
            counts.allocations,
            counts.releases,
            counts.duplicates + self.audit.listed_twice,
            counts.statics_kept,
            counts.statics_recreated,
            self.audit.lost,
            self.audit.compared,
            self.audit.left_over,
            self.audit.doubtful,
        );
        for fault in &self.faults {
            // Writing to a String cannot fail.
            writeln!(text, "  {fault}").unwrap_or_default();
        }
        text
    }
}
