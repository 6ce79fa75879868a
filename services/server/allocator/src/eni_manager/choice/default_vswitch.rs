//! Chooses the vSwitch for a CNI network whose configuration names none. It looks for the vSwitch
//! that the network already uses. This matters because a bridge is the gateway of only one subnet.
//! A pod with an address from another subnet would not start.
//!
//! The ledger does not record this choice. It is derived each time from the addresses on the node's
//! link, and from the network's existing pods. It therefore survives a change of leader. A node
//! also keeps its bridge's subnet even if other nodes use a different one.

use super::{Allocations, vswitches_in_zone};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::term::LedgerView;
use berth_domain::id::VSwitchId;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Node, Provenance, VSwitch};
use berthd_replica::definition;
use berthd_replica::failure::Failure;
use berthd_replica::request::MainPlugin;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of pods in each vSwitch.
type Counts = BTreeMap<VSwitchId, u64>;

/// Returns the candidate vSwitches for the ADD's network. The vSwitch that the network already uses
/// comes first, followed by any fallbacks for when it is full.
pub(super) fn candidates_for_network(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<Vec<Arc<VSwitch>>, Failure> {
    let definition = add.request.definition.as_ref();
    // Never guess the vSwitch of a secondary network whose `ipam` section is minimal (names neither
    // servers nor an agent socket). Such a network must not default to the oldest vSwitch. It must
    // not fall back to another vSwitch either when its own is full.
    let must_know = definition.is_some_and(|definition| definition.is_minimal)
        && !add.key.is_of_cluster_network();
    let mut found = match vswitches_in_zone(node, world.view) {
        Err(_) if must_know => return Err(ambiguous_subnet_error(add, &[]).into()),
        found => found?,
    };
    let plugin = add.request.plugin.as_ref();
    found.retain(|row| !is_opt_in(row, node, world.view) || is_tied_to(add, row, world.view));
    if found.is_empty() {
        return Err(Failure::Missing {
            what: "vSwitch",
            name: format!("for pods of node {} that name none", node.name),
            advice: "open one with `berthctl vswitch set NAME --auto-assign true`, or name one in the annotation berth.io/vswitch".into(),
        });
    }
    if found.len() == 1 {
        return Ok(found);
    }
    // For a new network, the addresses on its link are better evidence than existing pods. Pods
    // with the same network name may belong to another network definition, which uses a different
    // link.
    let is_new = || {
        must_know
            && world
                .view
                .uses()
                .with(&add.key, Provenance::Legacy)
                .is_empty()
    };
    let place = of_bridge(plugin, &found)
        .or_else(|| on_link(plugin.filter(|_| is_new()), &found))
        .or_else(|| most_used(&local_pod_counts(add, allocations), &found))
        .or_else(|| used_by_other_nodes(&world.view.uses().of_network(&add.key), node, &found))
        .or_else(|| on_link(plugin, &found))
        .or_else(|| named(add.key.network.as_str(), &found));
    if must_know && place.is_none() {
        return Err(ambiguous_subnet_error(add, &found).into());
    }
    // Move the network's vSwitch to the front. If nothing identifies it, use the oldest vSwitch.
    let own = found.remove(place.unwrap_or(0));
    found.insert(0, own);
    // If the main CNI plugin is the link's gateway and can route only one subnet, offer no fallback
    // vSwitch. If the plugin is not the gateway, the link has an external router. That router may
    // serve several subnets, so fallbacks are allowed.
    if must_know || plugin.is_some_and(|plugin| !plugin.routes_subnets && plugin.is_gateway) {
        found.truncate(1);
    }
    Ok(found)
}

/// Returns true if only pods that explicitly name this vSwitch get its addresses. See
/// [`VSwitch::is_opt_in`].
pub(super) fn is_opt_in(row: &VSwitch, node: &Node, view: &LedgerView) -> bool {
    row.is_opt_in(
        view.version(),
        view.vswitches().filter(|other| node.is_in_zone_of(other)),
    )
}

/// Returns true if the node may keep warm (pre-allocated) addresses of this vSwitch. See
/// [`VSwitch::is_kept_warm`].
pub(in crate::eni_manager) fn is_kept_warm(row: &VSwitch, node: &Node, view: &LedgerView) -> bool {
    row.is_kept_warm(
        view.version(),
        view.vswitches().filter(|other| node.is_in_zone_of(other)),
    )
}

/// Returns true if the ADD's bridge or secondary network already uses this vSwitch. Such a network
/// keeps the vSwitch even if it becomes opt-in, meaning that other pods must name it explicitly. A
/// vSwitch becomes opt-in, for example, when it is announced to the outside network.
fn is_tied_to(add: &Add, row: &Arc<VSwitch>, view: &LedgerView) -> bool {
    of_bridge(add.request.plugin.as_ref(), std::slice::from_ref(row)).is_some()
        || !add.key.is_of_cluster_network()
            && (row.name.as_str() == add.key.network.as_str()
                || view.uses().of_network(&add.key).keys().eq([&row.id]))
}

fn ambiguous_subnet_error(add: &Add, found: &[Arc<VSwitch>]) -> Refusal {
    Refusal::Invalid {
        field: definition::FIELD,
        reason: format!(
            "network {} names no subnet, and the node's zone has {} vSwitches; add \"subnet\": \"CIDR\" or \"vswitch\": \"NAME\" to the \
             ipam section of its CNI configuration",
            add.key.network,
            found.len()
        ),
    }
}

/// Picks, from the vSwitches of a PodNetworking rule, the one that the pod's link (such as a
/// bridge) already uses. Returns all of the vSwitches if the main CNI plugin can route several
/// subnets, or is not the link's gateway.
pub(super) fn restrict_to_link(
    add: &Add,
    allocations: &Allocations,
    mut given: Vec<Arc<VSwitch>>,
) -> Vec<Arc<VSwitch>> {
    let plugin = add.request.plugin.as_ref();
    let has_single_subnet =
        plugin.is_some_and(|plugin| !plugin.routes_subnets && plugin.is_gateway);
    if given.len() < 2 || !has_single_subnet {
        return given;
    }
    let place = of_bridge(plugin, &given)
        .or_else(|| most_used(&local_pod_counts(add, allocations), &given));
    given.swap(0, place.unwrap_or(0));
    given.truncate(1);
    given
}

/// Returns the vSwitch from which a node should keep warm (pre-allocated) addresses. That is the
/// vSwitch that most of the node's pods use, or else the one that other nodes use.
///
/// The current choice, `stocked`, is kept as long as any pod on the node uses it. So the choice
/// does not change just because a pod has several interfaces.
pub(in crate::eni_manager) fn warm_vswitch_of_node(
    node: &Node,
    allocations: &Allocations,
    stocked: Option<VSwitchId>,
    view: &LedgerView,
) -> Option<Arc<VSwitch>> {
    let mut found = vswitches_in_zone(node, view).ok()?;
    found.retain(|row| !is_opt_in(row, node, view));
    if found.is_empty() {
        return None;
    }
    let here = allocations.uses().of_all();
    let stays = |row: &Arc<VSwitch>| {
        Some(row.id) == stocked && (here.is_empty() || here.contains_key(&row.id))
    };
    let place = { found.iter().position(stays) }
        .or_else(|| most_used(&here, &found))
        .or_else(|| used_by_other_nodes(&view.uses().of_all(), node, &found));
    Some(found.swap_remove(place.unwrap_or(0))).filter(|row| is_kept_warm(row, node, view))
}

/// Returns the index of the vSwitch that contains the bridge's address, if the bridge is the pods'
/// gateway. Such a bridge serves only that subnet.
fn of_bridge(plugin: Option<&MainPlugin>, found: &[Arc<VSwitch>]) -> Option<usize> {
    on_link(plugin.filter(|plugin| plugin.is_gateway), found)
}

fn on_link(plugin: Option<&MainPlugin>, found: &[Arc<VSwitch>]) -> Option<usize> {
    let mut addresses = plugin?.addresses.iter();
    addresses.find_map(|at| found.iter().position(|row| row.contains(*at)))
}

/// Counts this node's pods in the ADD's network, by vSwitch.
fn local_pod_counts(add: &Add, allocations: &Allocations) -> Counts {
    allocations.uses().of_network(&add.key)
}

/// Returns the index of the vSwitch with the most pods. A tie goes to the oldest vSwitch. Returns
/// `None` if none has pods.
fn most_used(counts: &Counts, found: &[Arc<VSwitch>]) -> Option<usize> {
    let count = |place: &usize| counts.get(&found[*place].id).copied().unwrap_or(0);
    let used = (0..found.len()).rev().filter(|place| count(place) > 0);
    used.max_by_key(|place| count(place))
}

/// Returns the index of the vSwitch that other nodes use. If they use several, the node's ID
/// selects one. Earlier releases spread nodes over a zone's vSwitches in the same way. If the
/// selected vSwitch has no pods, the most used one is returned instead.
fn used_by_other_nodes(counts: &Counts, node: &Node, found: &[Arc<VSwitch>]) -> Option<usize> {
    let is_used = |place: &usize| counts.contains_key(&found[*place].id);
    let used = (0..found.len()).filter(is_used).count();
    // The remainder is less than the length, so the cast cannot truncate.
    let own = (node.id.0 % found.len() as u64) as usize;
    if used > 1 && is_used(&own) {
        Some(own)
    } else {
        most_used(counts, found)
    }
}

/// Returns the index of the vSwitch that has the same name as the network. This still matches after
/// the vSwitch was deleted and created again.
fn named(network: &str, found: &[Arc<VSwitch>]) -> Option<usize> {
    found.iter().position(|row| row.name.as_str() == network)
}
