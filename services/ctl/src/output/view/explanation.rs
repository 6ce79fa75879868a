//! What is known of one pod.

use berth_proto::v1;
use serde::Serialize;

use super::Item;
use crate::output::Document;

/// A pod's allocations, claim, and the sentences that explain them.
#[derive(Debug, Serialize)]
pub struct Explanation {
    /// "namespace/name".
    pub pod: String,
    /// What the leader says.
    #[serde(flatten)]
    pub answer: v1::ExplainPodResponse,
}

// === impl Explanation ===

impl Document for Explanation {
    fn text(&self) -> String {
        let answer = &self.answer;
        let findings = answer.findings.iter();
        let findings: Vec<String> = findings.map(|finding| format!("* {finding}")).collect();
        let mut parts = vec![
            format!("pod {} (revision {})", self.pod, answer.revision),
            findings.join("\n"),
        ];
        if !answer.outside.is_empty() {
            parts.push(format!(
                "outside the cluster\n* {}",
                answer.outside.join("\n* ")
            ));
        }
        let allocations = answer.allocations.iter();
        parts.extend(allocations.map(|one| format!("allocation\n{}", one.in_full())));
        let claim = answer.claim.iter();
        parts.extend(claim.map(|claim| format!("claim\n{}", claim.in_full())));
        if !answer.fencing_mode.is_empty() {
            parts.push(format!("fencing mode: {}", answer.fencing_mode));
        }
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }
}
