//! Findings that only the operator can see, and reports with its facts.

use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berthd_facts::Facts;

/// Leaves out a newer operator's reasons, which would count as errors during an upgrade.
pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for cluster in facts.clusters_with_source() {
        for fact in facts.operator_findings(&cluster) {
            let subject = Subject {
                cluster: cluster.to_string(),
                // People type the name to acknowledge the finding.
                ..Subject::named("Operator", fact.subject.replace(' ', "-"))
            };
            found.push(Finding::new(
                Reason::named(&fact.reason),
                subject,
                fact.message,
            ));
        }
    }
    found.retain(|one| !matches!(one.reason, Reason::Unknown(_)));
    found.sort_by_key(Finding::id);
    found
}
