//! Determines which nodes' agents must still be upgraded before the cluster version can be raised.

use crate::reads::Reads;
use berth_domain::Ledger;
use berth_domain::id::NodeName;
use berth_domain::version::ClusterVersion;
use berthd_facts::Kubelet;
use berthd_replica::versions::Wait;
use std::collections::BTreeSet;

/// Returns the names of the nodes that have ever had an agent, in lower case as in Kubernetes.
/// Includes nodes whose session has ended, because their upgraded agent may be failing to start.
pub(super) fn nodes(ledger: &Ledger) -> BTreeSet<NodeName> {
    ledger
        .nodes()
        .filter(|node| ledger.last_session(node.id).is_some() && !node.zone.is_load_test())
        .map(|node| node.name.to_lowercase())
        .collect()
}

/// Returns `Ok` if each of these nodes either has an upgraded agent or is down.
pub(super) fn check(
    reads: &Reads,
    nodes: &BTreeSet<NodeName>,
    to: ClusterVersion,
) -> Result<(), Wait> {
    let mut awaited = nodes
        .iter()
        .filter(|node| !reads.versions().is_agent_upgraded(node) && !is_down(reads, node, nodes));
    match awaited.next() {
        None => Ok(()),
        Some(first) => Err(Wait::Agents {
            to,
            count: 1 + awaited.count(),
            first: first.clone(),
        }),
    }
}

/// Returns true if Kubernetes reports the node as not ready or deleted.
///
/// If the operator has not reported on the node, it counts as up. The operator's own upgrade may
/// have failed, so its silence proves nothing.
fn is_down(reads: &Reads, node: &NodeName, all: &BTreeSet<NodeName>) -> bool {
    let is_ours = |name: &str| NodeName::new(name).is_ok_and(|name| all.contains(&name));
    let mut is_down = false;
    for cluster in reads.facts().clusters_with_source() {
        match reads.facts().kubelet(&cluster, node.as_str(), is_ours) {
            Kubelet::Present { is_ready: true, .. } => return false,
            Kubelet::Present { .. } | Kubelet::Gone => is_down = true,
            Kubelet::Unknown => {}
        }
    }
    is_down
}
