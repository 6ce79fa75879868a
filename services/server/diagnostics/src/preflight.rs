//! Lists the subnets and the other nodes that a node must check before Berth replaces its current
//! network plugin.

use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::id::NodeName;
use berth_domain::row::{Node, VSwitch};
use berth_proto::v1::Preflight;
use berthd_allocator::sessions::Sessions;
use berthd_facts::Facts;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of other nodes that a node probes, chosen so that they fit into one round of
/// probes. Each node probes the nodes whose names sort after its own, so every node is probed by
/// some other node.
const PEERS_MAX: usize = 64;

/// Returns the Ready nodes that can run an agent in this node's Kubernetes cluster, or `None` if no
/// operator has reported the node.
pub fn ready_nodes(facts: &Facts, node: &NodeName) -> Option<BTreeSet<NodeName>> {
    facts.pod_networks().iter().find_map(|network| {
        let mut nodes = facts.scheduling_nodes(&network.cluster);
        let is_member = nodes.iter().any(|candidate| candidate.name == *node);
        nodes.retain(|candidate| candidate.is_ready && candidate.is_supported);
        is_member.then(|| {
            nodes
                .into_iter()
                .map(|ready_node| ready_node.name)
                .collect()
        })
    })
}

/// Checks whether it is safe to start the first pod in these vSwitches, and returns the reason if
/// it is not.
///
/// It is unsafe if another node reports that its current network plugin uses the same subnet. Once
/// a pod exists, all nodes route that subnet through Berth, which would divert the other plugin's
/// packets.
pub fn overlap_elsewhere(
    ledger: &Ledger,
    sessions: &Sessions,
    node: &NodeName,
    vswitches: &[&Arc<VSwitch>],
) -> Option<String> {
    let mut pods = ledger.allocations_unordered();
    if pods.any(|pod| vswitches.iter().any(|row| row.id == pod.vswitch)) {
        return None;
    }
    let mut others = ledger.nodes().filter(|row| row.name != *node);
    others.find_map(|other| {
        let problems = sessions.network_problems(ledger.open_session(other.id)?.epoch);
        let subnets = vswitches.iter().flat_map(|row| row.subnets());
        let cidr = subnets.map(|subnet| subnet.cidr).find(|cidr| {
            let words = format!("subnet {cidr} overlaps that plugin");
            problems
                .iter()
                .any(|problem| problem.message.contains(&words))
        })?;
        Some(format!(
            "another plugin uses {cidr} on node {}; run `berthctl check` for the values to set",
            other.name
        ))
    })
}

/// Returns the subnets and the other nodes to check, for a node whose pods use these vSwitches.
/// Returns `None` if the cloud routes those pods' traffic.
pub fn checks(
    ledger: &Ledger,
    node: &NodeName,
    vswitches: &[&Arc<VSwitch>],
    ready: Option<&BTreeSet<NodeName>>,
) -> Option<Preflight> {
    let this_node = ledger.node_named(node)?;
    let routed = vswitches
        .iter()
        .filter(|row| row.kind == NetworkKind::Routed && !row.is_managed());
    let subnets = Vec::from_iter(
        routed
            .flat_map(|row| row.subnets())
            .map(|subnet| subnet.cidr.to_string()),
    );
    if subnets.is_empty() || this_node.pool.is_some() {
        return None;
    }
    let has_agent = |row: &Node| row.endpoint.is_some() && ledger.open_session(row.id).is_some();
    // Only probe nodes that are in the same zone or have a VXLAN tunnel. Any other node is behind a
    // router, which a probe cannot cross.
    let can_be_probed = |row: &Node| {
        row.zone == this_node.zone
            || row
                .endpoint
                .as_ref()
                .is_some_and(|endpoint| endpoint.vxlan_port != 0)
    };
    let peers = ledger
        .nodes()
        .filter(|row| row.id != this_node.id && has_agent(row) && can_be_probed(row));
    let mut peers = Vec::from_iter(peers.map(|row| &row.name));
    peers.retain(|name| ready.is_none_or(|ready| ready.contains(*name)));
    peers.sort_by_key(|name| (*name < node, *name));
    let lacks_agent = |name: &&NodeName| {
        *name != node && !ledger.node_named(name).is_some_and(|row| has_agent(row))
    };
    let awaited = ready.into_iter().flatten().find(lacks_agent);
    Some(Preflight {
        subnets,
        peers: peers
            .iter()
            .take(PEERS_MAX)
            .map(ToString::to_string)
            .collect(),
        awaited_node: awaited.map(NodeName::to_string).unwrap_or_default(),
    })
}
