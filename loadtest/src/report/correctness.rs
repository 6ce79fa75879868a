//! Summarizes whether the addresses were assigned correctly during a run.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::audit::Audit;
use crate::book::Counts;

/// The results of all correctness checks of a run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Correctness {
    /// The counts that the load tester recorded during the run.
    #[serde(flatten)]
    pub counts: Counts,
    /// The comparison with the server's list of allocations at the end of the run.
    pub audit: Audit,
    /// Descriptions of the first few errors.
    pub faults: Vec<String>,
    /// True if all checks could be made, and none found an error.
    pub holds: bool,
}

impl Correctness {
    pub fn new(counts: Counts, mut faults: Vec<String>, audit: Audit) -> Self {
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
            || !self.audit.passed()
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
            // Writing to a `String` cannot fail.
            writeln!(text, "  {fault}").unwrap_or_default();
        }
        text
    }
}
