//! Displays the result of `berthctl explain`, which describes the state of one pod.

use berth_proto::v1;
use serde::Serialize;

use super::Item;
use crate::output::Document;

/// A pod's allocations and claim, with messages that explain its state.
#[derive(Debug, Serialize)]
pub struct Explanation {
    /// The pod, as "namespace/name".
    pub pod: String,
    /// The leader's explanation of the pod's state.
    #[serde(flatten)]
    pub answer: v1::ExplainPodResponse,
}

// === impl Explanation ===

impl Document for Explanation {
    fn text(&self) -> String {
        let answer = &self.answer;
        let findings: Vec<String> = answer
            .findings
            .iter()
            .map(|finding| format!("* {finding}"))
            .collect();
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
        parts.extend(allocations.map(|allocation| format!("allocation\n{}", allocation.in_full())));
        let claim = answer.claim.iter();
        parts.extend(claim.map(|claim| format!("claim\n{}", claim.in_full())));
        if !answer.fencing_mode.is_empty() {
            parts.push(format!("fencing mode: {}", answer.fencing_mode));
        }
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }
}
