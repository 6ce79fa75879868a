//! Displays the result of a server's verification of its own history.

use berth_proto::v1;
use serde::Serialize;

use super::IF_DAMAGED;

/// The result of verifying one server's history.
#[derive(Debug, Serialize)]
pub struct HistoryCheck {
    pub endpoint: String,
    /// True if the verification ran to completion.
    pub finished: bool,
    /// The server's result. If the verification did not finish, its `violations` contain the error
    /// instead.
    #[serde(flatten)]
    pub verdict: v1::VerifyHistoryResponse,
}

// === impl HistoryCheck ===

impl HistoryCheck {
    pub(super) fn findings(&self) -> Vec<String> {
        let endpoint = &self.endpoint;
        let of_history = |what: &String| {
            if self.finished {
                format!("{endpoint}, history: {what}; {IF_DAMAGED}")
            } else {
                format!("{endpoint}, history: {what}")
            }
        };
        self.verdict.violations.iter().map(of_history).collect()
    }

    pub(super) fn line(&self) -> String {
        let endpoint = &self.endpoint;
        let groups = self.verdict.groups;
        match (self.verdict.violations.is_empty(), self.verdict.replayed) {
            (false, _) => {
                format!("{endpoint}: history verification failed; see the findings below")
            }
            (true, true) => {
                format!(
                    "{endpoint}: verified the hashes of {groups} history events; replaying them reproduces the ledger"
                )
            }
            (true, false) => format!(
                "{endpoint}: verified the hashes of {groups} history events; the replay was skipped, because older events are no longer kept"
            ),
        }
    }
}
