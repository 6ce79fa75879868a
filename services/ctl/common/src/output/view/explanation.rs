//! Displays the result of `berthctl explain`, which describes the state of one pod.

use berth_proto::v1;
use serde::Serialize;

use super::{Item, claim, wording};
use crate::output::{Document, table};

/// A pod's allocations and claim, with messages that explain its state.
#[derive(Debug, Serialize)]
pub struct Explanation {
    /// The pod as "namespace/name", or the Service as "namespace/svc/name".
    pub pod: String,
    /// The leader's explanation of the pod's state.
    #[serde(flatten)]
    pub answer: v1::ExplainPodResponse,
    /// True if the text should show every field of the allocations and the claim.
    #[serde(skip)]
    pub is_verbose: bool,
}

// === impl Explanation ===

impl Explanation {
    fn findings(&self) -> String {
        let findings = self.answer.findings.iter();
        Vec::from_iter(findings.map(|finding| format!("* {finding}"))).join("\n")
    }

    /// Returns the fields of the allocations and the claim that the findings do not mention.
    fn summary(&self) -> String {
        let claim = self.answer.claim.clone().unwrap_or_default();
        let mut vswitches = Vec::from_iter(
            self.answer
                .allocations
                .iter()
                .map(|row| row.vswitch.as_str()),
        );
        vswitches.dedup();
        let is_bound = claim.state() == v1::ClaimState::Bound;
        // If the pod runs and no other pod waits for its address, the line `failover` already
        // describes what a replacement pod waits for.
        let is_running = !self.answer.allocations.is_empty() && self.answer.waits_for.is_none();
        let is_described = is_bound && is_running && claim.failover.is_some();
        let unless = |is_hidden, text: String| if is_hidden { String::new() } else { text };
        table::fields(&[
            ("vSwitch", vswitches.join(", ")),
            ("claim", wording::claim_name(&claim.name)),
            ("addresses", unless(is_bound, claim.addresses.join(", "))),
            ("description", claim.description.clone()),
            ("policy", wording::policy(&claim.policy)),
            ("address lost to", claim.lost_to.clone()),
            (
                "next pod waits for",
                unless(is_described, claim.awaits.clone()),
            ),
            ("wait ends in", claim::awaits_in(&claim)),
            ("failover", claim.failover.unwrap_or_default().explanation),
        ])
    }

    fn details(&self) -> Vec<String> {
        let answer = &self.answer;
        let allocations = answer.allocations.iter();
        let mut parts = Vec::from_iter(
            allocations.map(|allocation| format!("allocation\n{}", allocation.in_full())),
        );
        let claim = answer.claim.iter();
        parts.extend(claim.map(|claim| format!("claim\n{}", claim.in_full())));
        if !answer.fencing_mode.is_empty() {
            parts.push(format!("fencing mode: {}", answer.fencing_mode));
        }
        parts
    }
}

impl Document for Explanation {
    fn text(&self) -> String {
        let answer = &self.answer;
        let subject = match self.pod.split_once("/svc/") {
            Some((namespace, name)) => format!("Service {namespace}/{name}"),
            None => format!("pod {}", self.pod),
        };
        let mut parts = vec![
            format!("{subject} (revision {})", answer.revision),
            self.findings(),
        ];
        if !answer.outside.is_empty() {
            parts.push(format!(
                "outside the cluster\n* {}",
                answer.outside.join("\n* ")
            ));
        }
        if self.is_verbose {
            parts.extend(self.details());
        } else {
            parts.push(self.summary());
        }
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }
}
