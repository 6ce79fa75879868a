//! Displays the results of `berthctl check --watch`, and compares each check with the earlier ones.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{CheckReport, IF_ROLLED_BACK};
use crate::output::Document;
use crate::time::{Moment, zone};

/// The result of one check in `berthctl check --watch`, which is printed as one line.
#[derive(Debug, Serialize)]
pub struct CheckSummary {
    pub time: String,
    /// True if the check passed.
    pub holds: bool,
    /// The number of servers that answered.
    pub answered: usize,
    pub replicas: usize,
    /// The highest ledger revision that any server reported.
    pub revision: u64,
    /// One message for each problem found.
    pub findings: Vec<String>,
    /// True if the check was incomplete, because an agent or the operator is not reporting.
    pub is_incomplete: bool,
}

/// The totals of all checks so far in `berthctl check --watch`.
#[derive(Debug, Default, Serialize)]
pub struct Watched {
    pub looks: u64,
    /// The number of checks that found a problem.
    pub broken: u64,
    /// Maps each member ID to the highest Raft term and ledger revision that the member has
    /// reported so far.
    #[serde(skip)]
    reached: BTreeMap<u64, (u64, u64)>,
}

// === impl Watched ===

impl Watched {
    /// Adds a check's `report` to the totals, and returns a summary of that check.
    ///
    /// Also compares the report with the earlier checks. A server's Raft term must never decrease
    /// (rule R6), and a leader must never lose revisions that it has applied (rule R3).
    pub fn record(&mut self, report: CheckReport) -> CheckSummary {
        let mut findings = report.findings.clone();
        for (endpoint, state) in &report.standing {
            let reached = self.reached.entry(state.member).or_default();
            if state.term < reached.0 {
                findings.push(format!(
                    "R6: the Raft term of {endpoint} went backwards, from {} to {}; that server may have lost data; {IF_ROLLED_BACK}",
                    reached.0, state.term
                ));
            }
            if state.leads && state.revision < reached.1 {
                findings.push(format!(
                    "R3: the leader {endpoint} is at revision {}, although it had already applied revision {}; changes may have been lost; \
                     {IF_ROLLED_BACK}",
                    state.revision, reached.1
                ));
            }
            *reached = (reached.0.max(state.term), reached.1.max(state.revision));
        }
        self.looks += 1;
        self.broken += u64::from(!findings.is_empty());
        let answered = report.replicas.iter().filter(|check| check.answered);
        CheckSummary {
            time: Moment::now().rfc3339(),
            holds: findings.is_empty(),
            is_incomplete: report.is_incomplete(),
            answered: answered.clone().count(),
            replicas: report.replicas.len(),
            revision: answered
                .map(|check| check.ledger.revision)
                .max()
                .unwrap_or(0),
            findings,
        }
    }
}

impl Document for Watched {
    fn text(&self) -> String {
        format!(
            "checks run: {}; checks that found problems: {}",
            self.looks, self.broken
        )
    }

    fn is_one_of_many(&self) -> bool {
        true
    }

    fn is_success(&self) -> bool {
        self.broken == 0
    }
}

// === impl Look ===

impl Document for CheckSummary {
    fn text(&self) -> String {
        let Self {
            time,
            answered,
            replicas,
            revision,
            ..
        } = self;
        let time = zone::shown(time);
        let mut text = format!("{time}  {answered} of {replicas} replicas, revision {revision}: ");
        if !self.findings.is_empty() {
            for finding in &self.findings {
                text.push_str(&format!("\n  ! {finding}"));
            }
        } else if self.is_incomplete {
            text.push_str("INCOMPLETE; `berthctl check` says what could not be compared");
        } else {
            text.push_str("all checks passed");
        }
        text
    }

    fn is_one_of_many(&self) -> bool {
        true
    }

    fn is_success(&self) -> bool {
        self.holds
    }
}
