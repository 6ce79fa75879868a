//! Whether all replicas have the same ledger and history, whether every rule holds on each, and what was mended.

mod bgp;
mod history;
mod observations;
mod repairs;
mod watched;

pub use bgp::BgpSessions;
pub use history::HistoryCheck;
pub use observations::Observations;
pub use repairs::{Mended, Repairs};
pub use watched::{Look, Watched};

use std::collections::BTreeMap;

use berth_proto::v1;
use serde::Serialize;

use observations::Standing;

use crate::output::Document;
use crate::output::table;

/// The next step when one server's history is broken.
const IF_DAMAGED: &str = "if the other servers pass this check, rebuild this one from them (see \"When a server loses its data\" in the \
                          manual); if they fail too, please report it as a bug";

/// The next step when two servers disagree.
const IF_DIVERGED: &str = "rebuild the server that differs from the majority (see \"When a server loses its data\" in the manual), and \
                           please report this as a bug";

/// The next step when a server has gone backwards.
const IF_ROLLED_BACK: &str = "unless you have just restarted, rebuilt or restored that server, check its disk and its log, and please \
                              report this as a bug";

/// The reason of a warning about an agent or operator that does not report.
const NOT_COMPARED: &str = "NotCompared";

/// The findings of `berthctl check`.
#[derive(Debug, Serialize)]
pub struct CheckReport {
    /// All that follows in one word: every replica answered, was compared, agrees, and breaks no rule.
    pub holds: bool,
    /// One entry per endpoint.
    pub replicas: Vec<ReplicaCheck>,
    /// One entry per endpoint, if its whole history was read.
    pub histories: Vec<HistoryCheck>,
    /// One sentence per finding; empty if it holds.
    pub findings: Vec<String>,
    /// What is perhaps wrong, and cannot be told from here.
    pub notes: Vec<String>,
    /// What the ledger could not be compared with, and since when.
    pub not_compared: Vec<String>,
    /// Poor health, which breaks no rule.
    pub warnings: Vec<v1::Trouble>,
    /// None = the cluster has no BGP peer.
    pub bgp_sessions: Option<BgpSessions>,
    /// What the warnings lack.
    #[serde(skip)]
    pub left_out: Vec<String>,
    /// What each said of leader and term.
    #[serde(skip)]
    standing: BTreeMap<String, Standing>,
}

/// The last answer of one endpoint.
#[derive(Debug, Clone, Serialize)]
pub struct ReplicaCheck {
    pub endpoint: String,
    /// False: it did not answer, and the numbers below are zero.
    pub answered: bool,
    #[serde(flatten)]
    pub ledger: v1::LedgerDigestResponse,
}

// === impl CheckReport ===

impl CheckReport {
    /// Whether a witness that the cluster should have is missing.
    fn is_incomplete(&self) -> bool {
        self.warnings.iter().any(|one| one.reason == NOT_COMPARED)
    }

    /// What was read of the histories.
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
            let said = |number: u64| match check.answered {
                true => number.to_string(),
                false => String::new(),
            };
            vec![
                check.endpoint.clone(),
                said(ledger.applied_index),
                said(ledger.revision),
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
        match self.holds {
            true if self.is_incomplete() => {
                parts.push("all replicas agree, but the check is INCOMPLETE".to_owned())
            }
            true => parts.push("all replicas agree, and all consistency checks passed".to_owned()),
            false => parts.push(
                self.findings
                    .iter()
                    .map(|finding| format!("! {finding}"))
                    .collect::<Vec<_>>()
                    .join("\n"),
            ),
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
                .filter(|one| one.reason != NOT_COMPARED)
                .map(warning),
        );
        parts.join("\n\n")
    }

    fn left_out(&self) -> Vec<String> {
        self.left_out.clone()
    }

    fn holds(&self) -> bool {
        self.holds
    }
}

fn warning(one: &v1::Trouble) -> String {
    let name = format!("{}/{}", one.namespace, one.name);
    format!(
        "warning: {} {}: {}",
        one.kind,
        name.trim_start_matches('/'),
        one.message
    )
}
