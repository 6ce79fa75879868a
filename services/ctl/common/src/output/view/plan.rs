//! Displays the problems that `berthctl plan check` found in a planned network layout.

use berth_proto::v1;
use serde::{Deserialize, Serialize};

use crate::output::Document;
use crate::output::table;
use crate::variant;

/// The result of `berthctl plan check`.
#[derive(Debug, Serialize)]
pub struct Findings {
    /// True if the plan has no problem with the severity "refused".
    pub holds: bool,
    /// The problems found in the plan. The list is empty if the plan is valid.
    #[serde(flatten)]
    pub answer: v1::ValidatePlanResponse,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    /// The problem must be fixed before the plan can work.
    Refused,
    Warning,
}

// === impl Findings ===

impl From<v1::ValidatePlanResponse> for Findings {
    fn from(answer: v1::ValidatePlanResponse) -> Self {
        let holds = { answer.findings.iter() }
            .all(|finding| variant(&finding.severity) != Some(Severity::Refused));
        Self { holds, answer }
    }
}

impl Document for Findings {
    fn text(&self) -> String {
        let findings = &self.answer.findings;
        if findings.is_empty() {
            return "the plan is valid".to_owned();
        }
        let row = |finding: &v1::PlanFinding| {
            vec![
                finding.severity.clone(),
                finding.code.clone(),
                finding.message.clone(),
            ]
        };
        table::columns(&["SEVERITY", "CODE", "FINDING"], findings.iter().map(row))
    }

    fn is_success(&self) -> bool {
        self.holds
    }
}
