//! Reports an operator that is away. Also converts the problems that the operator detects itself,
//! and sends with its reports, into findings.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berthd_facts::Facts;

/// Returns the findings that the operators have reported. A newer operator may report reasons that
/// this server does not know. Those are left out, because they would count as errors during an
/// upgrade.
pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for cluster in facts.clusters_with_source() {
        if let Some(away_ms) = facts.away_ms(&cluster) {
            let subject = Subject {
                cluster: cluster.to_string(),
                ..Subject::named(Kind::Operator, "berth-operator")
            };
            let message = format!(
                "berth-operator of Kubernetes cluster {cluster} has not reported for at least {} s, so new pods that may need a static \
                 address or a rule wait; start it. If it cannot return, `berthctl operator dismiss --cluster {cluster}` lets pods start \
                 without its reports",
                away_ms / 1_000
            );
            found.push(Finding::new(Reason::OperatorAway, subject, message));
        }
        for fact in facts.operator_findings(&cluster) {
            let subject = Subject {
                cluster: cluster.to_string(),
                // Replace spaces in the name, because users must type it as part of the ID to
                // acknowledge the finding.
                ..Subject::named(Kind::Operator, fact.subject.replace(' ', "-"))
            };
            found.push(Finding::new(
                Reason::named(&fact.reason),
                subject,
                fact.message,
            ));
        }
    }
    found.retain(|finding| !matches!(finding.reason, Reason::Unknown(_)));
    found.sort_by_key(Finding::id);
    found
}
