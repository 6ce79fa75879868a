//! A machine that is taken away on purpose gets one note, in place of the findings that its absence causes.

use crate::finding::Finding;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berthd_facts::{Departure, Facts};

/// The finding as it is to be shown; none if a node's departure explains it.
pub(crate) fn excuse(ledger: &Ledger, facts: &Facts, finding: Finding) -> Option<Finding> {
    let node = &finding.subject.name;
    let is_of_absence = finding.subject.kind == "Node"
        && matches!(
            finding.reason,
            Reason::AgentSilent
                | Reason::EniMissing
                | Reason::NotCompared
                | Reason::StalePolicyPeer
                | Reason::UnknownNode
        );
    if !is_of_absence {
        return Some(finding);
    }
    let message = match facts.departure(ledger, node) {
        None => return Some(finding),
        Some(Departure::Deleted) => format!(
            "node {node} is silent, and its Node is deleted or out of service; switch its machine off, wait two minutes, and Berth frees its pods' addresses"
        ),
        Some(Departure::Drained) => format!(
            "node {node} is drained and silent; if its machine does not come back, run `kubectl delete node {node}`"
        ),
    };
    (finding.reason == Reason::AgentSilent)
        .then(|| Finding::new(Reason::NodeLeaving, finding.subject, message))
}
