//! Converts a pod's needs into the extended resources that it must request, and the zones and pools
//! it can run in. This module does no I/O.

use super::needs::Needs;
use super::resource;
use berth_conventions::resources::{MEMBER_ENI, POD};
use berth_domain::Ledger;
use berth_domain::capacity::NodeMode;
use berth_domain::id::NodeName;
use berth_domain::row::NodePool;
use berth_proto::v1::GetPodPlacementResponse;
use berthd_allocator::capacity::InstanceTypes;
use berthd_allocator::eni_model::{Need, NodeEnis, NodeSpec};
use berthd_allocator::router::CloudLimits;
use berthd_facts::SchedulingNode;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn anywhere(needs: &Needs, ledger: &Ledger) -> GetPodPlacementResponse {
    GetPodPlacementResponse {
        resources: vec![POD.to_owned(), resource::name(needs, ledger, false)],
        preferred_zone: needs
            .preferred_zone
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        ..GetPodPlacementResponse::default()
    }
}

/// Returns the placement for a pod that only some nodes can serve. The placement lists the pools to
/// exclude rather than the pools to allow, so that pools created later are allowed. A node that can
/// serve the pod is never excluded.
pub(super) fn restricted(
    needs: &Needs,
    ledger: &Ledger,
    types: &InstanceTypes,
    nodes: &[SchedulingNode],
) -> GetPodPlacementResponse {
    let mut possible = Vec::new();
    let mut excluded_pools = Vec::new();
    for pool in ledger.node_pools() {
        let offered = needs_in(needs, ledger, types, pool);
        excluded_pools.extend(offered.is_empty().then(|| pool.name.to_string()));
        possible.extend(offered);
    }
    let mut serving = Vec::new();
    let mut others = Vec::new();
    for node in nodes {
        let Some(row) = ledger.node_named(&node.name) else {
            continue;
        };
        match ledger.pool_of(row) {
            Some(pool) if !excluded_pools.iter().any(|name| name == pool.name.as_str()) => {
                serving.push(node)
            }
            _ => others.push(node),
        }
    }
    // Restrict the zones only if all suitable nodes have a zone label. Without a cloud controller
    // manager, a new node lacks the label until the operator sets it.
    let has_zones = serving.iter().all(|node| node.has_zone_label);
    let zones: BTreeSet<String> = needs
        .vswitches(ledger)
        .into_iter()
        .filter(|_| has_zones)
        .map(|row| row.zone.to_string())
        .collect();
    let are_labelled = |nodes: &[&SchedulingNode]| nodes.iter().all(|node| node.has_pool_label);
    // Request the resource for a trunk member ENI only if the pod needs such an ENI on every
    // possible node. A pod cannot request "either this resource or that one".
    let slot = if !possible.is_empty() && possible.iter().all(|need| need.is_member) {
        MEMBER_ENI
    } else {
        POD
    };
    // If the node that has the pod's static address is full, request a resource that is specific to
    // the ENI with that address. The pod can still run there, because its address already occupies
    // a place on that ENI.
    let by_home = is_home_full(needs, ledger, types).unwrap_or(false);
    GetPodPlacementResponse {
        resources: vec![slot.to_owned(), resource::name(needs, ledger, by_home)],
        zones: zones.into_iter().collect(),
        excluded_pools,
        needs_pool_label: are_labelled(&serving) && !are_labelled(&others),
        ..anywhere(needs, ledger)
    }
}

/// Returns `Some(true)` if the pod's static address is on a shared ENI, and that ENI's node has no
/// room for another pod of this kind.
fn is_home_full(needs: &Needs, ledger: &Ledger, types: &InstanceTypes) -> Option<bool> {
    let node = ledger.node(needs.static_address_eni(ledger)?.node)?;
    let enis = NodeEnis::of(ledger, node, types, &CloudLimits::default())?;
    let need = needs.need_on_node(&enis.spec, ledger).ok()?;
    Some(!enis.spec.is_dedicated(&need) && enis.serve(&need).is_err())
}

/// Returns what the pod would need on each node of the pool that can serve it.
///
/// Checks each current node, because their instance types and security groups may differ. Also
/// checks a hypothetical new node in each of the pool's zones.
fn needs_in(
    needs: &Needs,
    ledger: &Ledger,
    types: &InstanceTypes,
    pool: &Arc<NodePool>,
) -> Vec<Need> {
    let present = ledger
        .nodes_of(pool.id)
        .map(|node| NodeSpec::of(node, pool, types));
    let future = pool.vswitches.iter().filter_map(|id| {
        Some(NodeSpec {
            name: NodeName::parse_lenient("new").ok()?,
            zone: ledger.vswitch(*id)?.zone.clone(),
            pool: Arc::clone(pool),
            pool_groups: pool.security_groups.clone(),
            eni_slots: 1,
            addresses_per_eni: 1,
            member_slots: (pool.mode != NodeMode::SharedTrunk).then_some(0),
            supports_ipv6: true,
        })
    });
    present
        .chain(future)
        .filter_map(|spec| needs.need_on_node(&spec, ledger).ok())
        .collect()
}
