//! Displays the results of `berthctl check`. They show whether all servers have the same ledger and
//! history, whether each server passes the consistency rules, and what was repaired.

mod bgp;
mod history;
mod observations;
mod repairs;
mod watched;

pub use bgp::BgpSessions;
pub use history::HistoryCheck;
pub use observations::Observations;
pub use repairs::{Repair, Repairs};
pub use watched::{CheckSummary, Watched};

use std::collections::BTreeMap;

use berth_conventions::reason::Reason;
use berth_proto::v1;
use serde::Serialize;

use super::finding::{acknowledged_line, is_error, sentence};
use observations::RaftState;

use crate::output::Document;
use crate::output::table;

/// The advice to give if one server's history is damaged.
const IF_DAMAGED: &str = "if the other servers pass this check, rebuild this one from them (see \"When a server loses its data\" in the \
                          manual); if they fail too, please report it as a bug";

/// The advice to give if two servers have different data.
const IF_DIVERGED: &str = "rebuild the server that differs from the majority (see \"When a server loses its data\" in the manual), and \
                           please report this as a bug";

/// The advice to give if a server's term or revision has decreased.
const IF_ROLLED_BACK: &str = "unless you have just restarted, rebuilt or restored that server, check its disk and its log, and please \
                              report this as a bug";

/// The result of one run of `berthctl check`.
#[derive(Debug, Serialize)]
pub struct CheckReport {
    /// True if the check passed. That requires every server to answer, to agree with the other
    /// servers, and to satisfy all consistency rules.
    pub holds: bool,
    /// The last answer from each server.
    pub replicas: Vec<ReplicaCheck>,
    /// The result of verifying each server's whole history. Empty unless `--history` was given.
    pub histories: Vec<HistoryCheck>,
    /// One message for each problem that fails the check. Empty if the check passed.
    pub findings: Vec<String>,
    /// Messages about possible problems that the check cannot confirm.
    pub notes: Vec<String>,
    /// Messages that say which parts of the cluster could not be compared with the ledger, and
    /// since when.
    pub not_compared: Vec<String>,
    /// The errors that the leader detected, in structured form and with their IDs. `findings`
    /// contains the same errors as plain messages.
    pub errors: Vec<v1::Trouble>,
    /// The problems that an administrator has acknowledged. They count neither as errors nor as
    /// warnings.
    pub acknowledged: Vec<v1::Trouble>,
    /// Health problems that do not fail the check.
    pub warnings: Vec<v1::Trouble>,
    /// The number of BGP sessions in each state, or `None` if the cluster has no BGP peer.
    pub bgp_sessions: Option<BgpSessions>,
    /// A message that says how many announced addresses the routers can reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<String>,
    /// Notes that tell the user which warnings were omitted from the list.
    #[serde(skip)]
    pub left_out: Vec<String>,
    /// True if the leader is so new that some agents or the operator have not reported to it yet.
    #[serde(skip)]
    pub are_reports_pending: bool,
    /// The Raft role, term and revision that each server reported.
    #[serde(skip)]
    standing: BTreeMap<String, RaftState>,
}

/// The last ledger digest that one server returned to `berthctl check`.
#[derive(Debug, Clone, Serialize)]
pub struct ReplicaCheck {
    pub endpoint: String,
    /// False if the server did not answer, in which case all numbers in `ledger` are zero.
    pub answered: bool,
    #[serde(flatten)]
    pub ledger: v1::LedgerDigestResponse,
}

// === impl CheckReport ===

impl CheckReport {
    /// Returns true if the check is incomplete, because an agent or the operator is not reporting.
    fn is_incomplete(&self) -> bool {
        self.warnings
            .iter()
            .chain(&self.acknowledged)
            .any(is_not_compared)
    }

    /// Adds the problems that the leader has detected. Whether a problem fails the check depends
    /// only on the severity that the leader assigned, not on its reason.
    pub fn add_findings(&mut self, listed: v1::ListWarningsResponse) {
        (self.errors, self.warnings) = listed.warnings.into_iter().partition(is_error);
        self.findings.extend(self.errors.iter().map(sentence));
        // Remove repeated messages. If several pods use the same address, the leader reports the
        // same message once for each pod.
        self.findings.dedup();
        self.holds = self.findings.is_empty();
        for note in &listed.notes {
            // This note is good news, so it is displayed apart from the possible problems.
            if matches!(Reason::named(&note.reason), Reason::AddressesReached) {
                self.reached = Some(sentence(note));
            } else {
                self.notes.push(sentence(note));
            }
        }
        self.acknowledged = listed.acknowledged;
        self.not_compared = listed.not_compared;
        self.left_out = listed.left_out;
        self.are_reports_pending = listed.reports_pending;
    }

    /// Adds the results of verifying the servers' histories.
    pub fn add(&mut self, histories: Vec<HistoryCheck>) {
        self.findings
            .extend(histories.iter().flat_map(HistoryCheck::findings));
        self.holds = self.findings.is_empty();
        self.histories = histories;
    }
}

impl Document for CheckReport {
    fn text(&self) -> String {
        let short = |hex: &str| hex.chars().take(16).collect::<String>();
        let rows = self.replicas.iter().map(|check| {
            let ledger = &check.ledger;
            let format_number = |number: u64| {
                if check.answered {
                    number.to_string()
                } else {
                    String::new()
                }
            };
            vec![
                check.endpoint.clone(),
                format_number(ledger.applied_index),
                format_number(ledger.revision),
                short(&ledger.digest),
                short(&ledger.chain_head),
            ]
        });
        let mut parts = vec![table::columns(
            &["REPLICA", "APPLIED", "REVISION", "DIGEST", "CHAIN"],
            rows,
        )];
        parts.extend(self.histories.iter().map(HistoryCheck::line));
        parts.extend(self.bgp_sessions.iter().map(BgpSessions::line));
        parts.extend(self.reached.clone());
        if !self.holds {
            parts.push(
                self.findings
                    .iter()
                    .map(|finding| format!("! {finding}"))
                    .collect::<Vec<_>>()
                    .join("\n"),
            );
        } else if self.is_incomplete() {
            parts.push("all replicas agree, but the check is INCOMPLETE".to_owned());
        } else if self.acknowledged.iter().any(is_error) {
            parts.push("all replicas agree, and all errors are acknowledged".to_owned());
        } else {
            parts.push("all replicas agree, and all consistency checks passed".to_owned());
        }
        parts.extend(
            self.not_compared
                .iter()
                .chain(&self.notes)
                .map(|note| format!("? {note}")),
        );
        parts.extend(
            self.warnings
                .iter()
                .filter(|trouble| !is_not_compared(trouble))
                .map(warning),
        );
        parts.extend(
            self.acknowledged
                .iter()
                .flat_map(|trouble| &trouble.acknowledgement)
                .map(acknowledged_line),
        );
        parts.join("\n\n")
    }

    fn left_out(&self) -> Vec<String> {
        self.left_out.clone()
    }

    fn is_success(&self) -> bool {
        self.holds
    }
}

/// Returns true if the warning says that an agent or the operator does not report to the servers.
fn is_not_compared(warning: &v1::Trouble) -> bool {
    matches!(Reason::named(&warning.reason), Reason::NotCompared)
}

fn warning(trouble: &v1::Trouble) -> String {
    let name = format!("{}/{}", trouble.namespace, trouble.name);
    format!(
        "warning: {} {}: {}",
        trouble.kind,
        name.trim_start_matches('/'),
        trouble.message
    )
}

#[cfg(test)]
mod tests {
    use super::{Observations, v1};

    /// Promise: the server's severity decides, also for a reason or a severity that this program does not know.
    #[test]
    fn the_severity_decides() {
        for (severity, holds) in [("error", false), ("fatal", false), ("warning", true)] {
            let finding = v1::Trouble {
                reason: "Unheard".into(),
                severity: severity.into(),
                ..Default::default()
            };
            let mut report = Observations::default().report();
            report.add_findings(v1::ListWarningsResponse {
                warnings: vec![finding],
                ..Default::default()
            });
            assert_eq!(report.holds, holds, "{severity}");
        }
    }
}
