//! Displays the result of `berthctl check --repair`: the inconsistencies in the ledger, and whether
//! each was repaired.

use berth_proto::v1;
use serde::Serialize;

use crate::output::Document;
use crate::output::table;

/// The result of `berthctl check --repair`.
#[derive(Debug, Serialize)]
pub struct Repairs {
    /// True if this was a dry run, so nothing was changed.
    pub dry_run: bool,
    /// The inconsistencies, in the order in which they were (or would be) repaired.
    pub findings: Vec<Repair>,
    /// The ledger revision at which the inconsistencies were found.
    pub revision: u64,
}

/// One inconsistency in the ledger, and the outcome of repairing it.
#[derive(Debug, Serialize)]
pub struct Repair {
    /// A description of the inconsistency and of its repair.
    #[serde(flatten)]
    pub finding: v1::Finding,
    state: State,
    /// The server's error message, if it refused the repair.
    pub reason: Option<String>,
    /// The ledger revision at which the repair was applied, if it was.
    pub revision: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Planned,
    Done,
    Refused,
}

// === impl Repair ===

impl Repair {
    /// Creates a repair that has not been attempted yet.
    pub fn planned(finding: v1::Finding) -> Self {
        Self {
            finding,
            state: State::Planned,
            reason: None,
            revision: None,
        }
    }

    /// Marks the repair as applied at `revision`.
    pub fn done(&mut self, revision: u64) {
        self.state = State::Done;
        self.revision = Some(revision);
    }

    /// Marks the repair as refused by the server, for the reason `why`.
    pub fn refused(&mut self, why: String) {
        self.state = State::Refused;
        self.reason = Some(why);
    }

    fn row(&self) -> Vec<String> {
        let state = match self.state {
            State::Planned => "planned".to_owned(),
            State::Done => "done".to_owned(),
            State::Refused => format!("refused: {}", self.reason.as_deref().unwrap_or_default()),
        };
        vec![
            self.finding.rule.clone(),
            self.finding.what.clone(),
            self.finding.remedy.clone(),
            state,
        ]
    }
}

// === impl Repairs ===

impl Repairs {
    /// Creates an empty result.
    pub fn new(dry_run: bool, revision: u64) -> Self {
        Self {
            dry_run,
            findings: Vec::new(),
            revision,
        }
    }
}

impl Document for Repairs {
    fn text(&self) -> String {
        if self.findings.is_empty() {
            return format!("nothing to repair at revision {}", self.revision);
        }
        let header = &["RULE", "WHAT", "REMEDY", "STATE"];
        let mut text = table::columns(header, self.findings.iter().map(Repair::row));
        if self.dry_run {
            text.push_str("\n\nnothing was changed; run the command without --dry-run to repair these problems");
        }
        text
    }

    fn is_success(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| finding.state != State::Refused)
    }
}
