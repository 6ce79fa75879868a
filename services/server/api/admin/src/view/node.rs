//! Converts nodes to API messages, and looks up names for rows that refer to nodes by ID.

use super::{Page, page};
use crate::event::Names;
use berth_domain::Ledger;
use berth_domain::address::Family;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::Node;
use berth_proto::v1;
use std::collections::BTreeSet;

pub(crate) fn node_id(ledger: &Ledger, name: &NodeName) -> Option<NodeId> {
    ledger.node_named(name).map(|row| row.id)
}

pub(crate) fn node_named(ledger: &Ledger, name: &NodeName) -> Option<v1::Node> {
    ledger.node_named(name).map(|row| node(ledger, row))
}

pub(crate) fn nodes(ledger: &Ledger, after: u64, size: usize) -> Page<v1::Node> {
    let rows = ledger.nodes_after(NodeId(after));
    page(
        ledger,
        rows,
        size,
        |row| row.id.0,
        |row| Some(node(ledger, row)),
    )
}

/// Returns the names of those nodes in `ids` that still exist, and of all vSwitches and pools.
pub(crate) fn names(ledger: &Ledger, ids: &BTreeSet<NodeId>) -> Names {
    let named = ids
        .iter()
        .filter_map(|id| Some((*id, ledger.node(*id)?.name.to_string())));
    let vswitches = ledger.vswitches().map(|row| (row.id, row.name.to_string()));
    let pools = ledger
        .node_pools()
        .map(|row| (row.id, row.name.to_string()));
    Names {
        nodes: named.collect(),
        vswitches: vswitches.collect(),
        pools: pools.collect(),
    }
}

fn node(ledger: &Ledger, row: &Node) -> v1::Node {
    let usage = ledger.usage(row.id);
    let idle = usage.map_or(0, |usage| {
        Family::ALL
            .iter()
            .map(|family| usage.family(*family).idle)
            .sum()
    });
    v1::Node {
        id: row.id.0,
        name: row.name.to_string(),
        zone: row.zone.to_string(),
        identity: row.identity.to_string(),
        instance_type: row.instance_type.to_string(),
        warm_target: row.warm_target,
        pod_capacity: row.pod_capacity(),
        eni_slots: row.usable_eni_slots(),
        addresses_per_eni: row.usable_addresses_per_eni(),
        allocations: usage.map_or(0, |usage| usage.allocations),
        idle,
        revision: ledger.revision().0,
        pool: ledger
            .pool_of(row)
            .map_or_else(String::new, |pool| pool.name.to_string()),
        trouble: String::new(),
        fence: fence(row),
        joined: row.joined,
        addresses: row
            .endpoint
            .iter()
            .flat_map(|endpoint| &endpoint.addresses)
            .map(ToString::to_string)
            .collect(),
        endpoint: row.endpoint.as_ref().map(berthd_watch::network::endpoint),
    }
}

fn fence(row: &Node) -> String {
    if row.fences.binds.is_empty() {
        return String::new();
    }
    let addresses = row.fences.binds.iter().flat_map(|bind| &bind.addresses);
    let addresses = Vec::from_iter(addresses.map(ToString::to_string)).join(", ");
    if row.fences.by_overlay().next().is_some() {
        format!(
            "the other nodes drop its tunnel packets from {addresses}, and from its own address unless another node has taken that, \
             until its agent has blocked the old pods"
        )
    } else {
        format!("its agent has yet to block the old pods of {addresses}")
    }
}
