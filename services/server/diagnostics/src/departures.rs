//! Hides the findings that are only caused by a node being absent, if that node was drained or
//! deleted on purpose. A single note about the node replaces them.

use crate::finding::Finding;
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berthd_facts::{Departure, Facts};

/// Returns the finding as it should be shown. Most findings are returned unchanged.
///
/// If the node was drained or deleted on purpose, the finding about its silent agent becomes a
/// note. Other findings caused by its absence give `None`.
pub(crate) fn hide_if_node_left(
    ledger: &Ledger,
    facts: &Facts,
    finding: Finding,
) -> Option<Finding> {
    let node = &finding.subject.name;
    let is_of_absence = finding.subject.kind == Kind::Node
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
