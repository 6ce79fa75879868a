//! Collects the addresses and the directly connected networks that the nodes report. Connections to
//! these destinations do not get an egress claim's source address. This module does no I/O.

use super::plan::Input;
use berth_domain::id::NodeId;
use berth_proto::v1::{NodeAddresses, NodeEgress, SyncEgressRequest};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// The maximum number of extra addresses, summed over all nodes. An extra address is a node's
/// address that is not on its uplink interface. This limit bounds the size of the messages between
/// the leader and the nodes.
const ADDRESSES_MAX: usize = 8_192;

/// Maps each node's name to the node's addresses, except the addresses of its uplink interface.
type Lists<'a> = BTreeMap<&'a str, &'a [String]>;

/// The networks to which the nodes are directly connected, and the nodes' extra addresses. An extra
/// address is one that is not on the node's uplink interface, such as a floating address.
#[derive(Debug, Default)]
pub struct NodeNetworks {
    addresses: Vec<NodeAddresses>,
    reports: BTreeMap<NodeId, Arc<SyncEgressRequest>>,
}

impl NodeNetworks {
    pub(super) fn new(input: &Input) -> Self {
        let mut reports = BTreeMap::new();
        let mut lists = Lists::new();
        let mut silent = BTreeSet::new();
        for node in input.ledger.nodes() {
            let report = input.reports.get(&node.id);
            reports.extend(report.map(|report| (node.id, Arc::clone(&report.request))));
            // Skip a dead node, because its addresses may have moved to a host outside the cluster.
            if input.ledger.open_session(node.id).is_none() && (input.is_out_of_service)(node) {
                continue;
            }
            if let Some(report) = report {
                lists.insert(node.name.as_str(), &report.request.node_addresses);
            } else {
                silent.insert(node.name.as_str());
            }
        }
        let requests = input.reports.values().map(|report| &report.request);
        let applied = requests.filter_map(|request| request.applied.as_ref());
        lists.extend(last_known(silent, applied.collect()));
        Self {
            addresses: merge(&lists),
            reports,
        }
    }

    /// Returns each node's addresses as protobuf messages for the agents. The addresses of the
    /// node's uplink interface are left out.
    pub(super) fn addresses(&self) -> Vec<NodeAddresses> {
        self.addresses.clone()
    }

    /// Returns the node's latest report to this leader. The report contains the egress
    /// configuration that the node has applied. It also lists the networks that are directly
    /// reachable from the node's pods that use an egress claim.
    pub fn report(&self, node: NodeId) -> Option<&SyncEgressRequest> {
        self.reports.get(&node).map(Arc::as_ref)
    }
}

/// Returns the last known addresses of the `silent` nodes, which have not reported to this leader.
///
/// An egress configuration lists the addresses of all nodes, so they can be recovered from there.
/// `applied` holds the configurations that the other nodes have applied. For each silent node, we
/// use the newest configuration that lists that node.
fn last_known<'a>(mut silent: BTreeSet<&str>, mut applied: Vec<&'a NodeEgress>) -> Lists<'a> {
    applied.sort_by_key(|config| Reverse(config.revision));
    let mut lists = Lists::new();
    for listed in applied.iter().flat_map(|config| &config.node_addresses) {
        if silent.is_empty() {
            break;
        }
        if silent.remove(listed.node.as_str()) {
            lists.insert(&listed.node, &listed.addresses);
        }
    }
    lists
}

/// Merges the nodes' address lists, dropping duplicates and keeping at most `ADDRESSES_MAX`
/// addresses. They are picked round-robin, one per node, so a node with very many addresses cannot
/// displace those of the other nodes.
fn merge(lists: &Lists) -> Vec<NodeAddresses> {
    let mut turns = Vec::new();
    for (node, addresses) in lists {
        let numbered = addresses.iter().enumerate();
        turns.extend(numbered.map(|(turn, address)| (turn, *node, address)));
    }
    turns.sort_by_key(|(turn, ..)| *turn);
    let mut seen = HashSet::new();
    turns.retain(|(.., address)| seen.len() < ADDRESSES_MAX && seen.insert(*address));
    let mut merged = BTreeMap::<&str, Vec<String>>::new();
    for (_, node, address) in turns {
        merged.entry(node).or_default().push(address.clone());
    }
    let nodes = merged.into_iter().map(|(node, addresses)| NodeAddresses {
        node: node.to_owned(),
        addresses,
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::egress::Report;
    use berth_domain::Ledger;
    use berth_domain::command::{Command, Header, RegisterNode};
    use berth_domain::id::{ClusterId, InstanceType, NodeIdentity, NodeName, Zone};
    use berthd_facts::Lookup;
    use berthd_replica::versions::server_proposal;

    fn listed(node: &str, address: &str) -> NodeAddresses {
        NodeAddresses {
            node: node.into(),
            addresses: vec![address.into()],
        }
    }

    fn config(revision: u64, node_addresses: Vec<NodeAddresses>) -> NodeEgress {
        NodeEgress {
            revision,
            node_addresses,
            ..NodeEgress::default()
        }
    }

    /// Promise: a silent node keeps its newest known addresses, even if a still newer configuration
    /// lacks the node. A node that is not in the ledger loses them (control).
    #[test]
    fn a_silent_node_keeps_its_addresses() {
        let old = config(1, vec![listed("silent", "10.0.0.1")]);
        let new = config(
            2,
            vec![listed("removed", "10.0.0.3"), listed("silent", "10.0.0.2")],
        );
        let partial = config(3, Vec::new());
        let lists = last_known(["silent"].into(), vec![&old, &partial, &new]);
        assert_eq!(merge(&lists), [listed("silent", "10.0.0.2")]);
    }

    /// Promise: a node without a session loses its addresses once it is out of service. Until then
    /// it keeps them (control).
    #[test]
    fn a_dead_node_loses_its_addresses() {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let register = Command::RegisterNode(RegisterNode {
            name: NodeName::new("dead").expect("a name"),
            identity: NodeIdentity::new("i-1").expect("a name"),
            zone: Zone::new("").expect("a name"),
            instance_type: InstanceType::new("").expect("a name"),
            eni_slots: 0,
            addresses_per_eni: 0,
            warm_target: 0,
            pool: None,
            joined: false,
        });
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: 0,
        };
        ledger.apply(&header, vec![server_proposal("", register)]);
        let report = Report {
            request: Arc::new(SyncEgressRequest {
                node_addresses: vec!["10.0.0.1".into()],
                ..SyncEgressRequest::default()
            }),
            received_at_ms: 0,
        };
        let reports = [(ledger.nodes().next().expect("a node").id, report)].into();
        let addresses = |is_out_of_service: bool| {
            let input = Input {
                ledger: &ledger,
                reports: &reports,
                began_ms: 0,
                now_ms: 0,
                ledger_ms: 0,
                pod: &|_| Lookup::NoSource,
                namespace: &|_| berthd_facts::NamespaceLookup::Unknown,
                is_reported_since_bind: &|_| false,
                is_out_of_service: &|_| is_out_of_service,
                zone: &|_| None,
            };
            NodeNetworks::new(&input).addresses()
        };
        assert_eq!(addresses(true), []);
        assert_eq!(addresses(false), [listed("dead", "10.0.0.1")]);
    }

    /// Promise: the list is bounded and has no address twice, and a node with too many addresses
    /// does not displace another node's.
    #[test]
    fn the_list_is_bounded() {
        let many = Vec::from_iter((0..2 * ADDRESSES_MAX).map(|number| format!("fd00::{number:x}")));
        let floating = ["10.0.0.1".to_owned()];
        let lists = Lists::from([("a", &many[..]), ("b", &floating), ("c", &floating)]);
        let merged = merge(&lists);
        assert_eq!(merged[0].addresses.len(), ADDRESSES_MAX - 1);
        assert_eq!(merged[1..], [listed("b", "10.0.0.1")]);
    }
}
