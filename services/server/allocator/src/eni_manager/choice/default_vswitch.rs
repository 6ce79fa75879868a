//! Chooses the vSwitch for a network that names none: the one that it already uses. A bridge is the gateway of one subnet, so a
//! pod with an address of another would not start.
//!
//! No row says what a network uses: the nodes' links do, and the pods that live there. So it stays through a change of the leader, and a node whose
//! bridge has another subnet than those of other nodes keeps it.

use super::{Allocations, of_zone};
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

/// Pods by vSwitch.
type Counts = BTreeMap<VSwitchId, u64>;

/// The network's own, and behind it what may follow when that is full.
pub(super) fn of_network(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<Vec<Arc<VSwitch>>, Failure> {
    let definition = add.request.definition.as_ref();
    // The oldest vSwitch is no guess for a secondary network, and neither is the next one when its own is full.
    let must_know =
        definition.is_some_and(|one| one.is_minimal) && !add.key.is_of_cluster_network();
    let mut found = match of_zone(node, world.view) {
        Err(_) if must_know => return Err(which_subnet(add, &[]).into()),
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
    // The pods of this name may be those of another definition, on another link.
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
        .or_else(|| most(&here(add, allocations), &found))
        .or_else(|| spread(&world.view.uses().of_network(&add.key), node, &found))
        .or_else(|| on_link(plugin, &found))
        .or_else(|| named(add.key.network.as_str(), &found));
    if must_know && place.is_none() {
        return Err(which_subnet(add, &found).into());
    }
    // Else the oldest.
    let own = found.remove(place.unwrap_or(0));
    found.insert(0, own);
    // Without a gateway of its own the link has a router, which may serve several subnets.
    if must_know || plugin.is_some_and(|plugin| !plugin.routes_subnets && plugin.is_gateway) {
        found.truncate(1);
    }
    Ok(found)
}

/// See [`VSwitch::is_opt_in`].
pub(super) fn is_opt_in(row: &VSwitch, node: &Node, view: &LedgerView) -> bool {
    row.is_opt_in(
        view.version(),
        view.vswitches().filter(|other| node.is_in_zone_of(other)),
    )
}

/// See [`VSwitch::is_kept_warm`].
pub(in crate::eni_manager) fn is_kept_warm(row: &VSwitch, node: &Node, view: &LedgerView) -> bool {
    row.is_kept_warm(
        view.version(),
        view.vswitches().filter(|other| node.is_in_zone_of(other)),
    )
}

/// A bridge or a secondary network stays in its subnet when that is announced.
fn is_tied_to(add: &Add, row: &Arc<VSwitch>, view: &LedgerView) -> bool {
    of_bridge(add.request.plugin.as_ref(), std::slice::from_ref(row)).is_some()
        || !add.key.is_of_cluster_network()
            && (row.name.as_str() == add.key.network.as_str()
                || view.uses().of_network(&add.key).keys().eq([&row.id]))
}

fn which_subnet(add: &Add, found: &[Arc<VSwitch>]) -> Refusal {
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

/// Of several that a PodNetworking gives, the one that the pods' link has already; who routes subnets may have any.
pub(super) fn of_link(
    add: &Add,
    allocations: &Allocations,
    mut given: Vec<Arc<VSwitch>>,
) -> Vec<Arc<VSwitch>> {
    let plugin = add.request.plugin.as_ref();
    let is_one = plugin.is_some_and(|plugin| !plugin.routes_subnets && plugin.is_gateway);
    if given.len() < 2 || !is_one {
        return given;
    }
    let place = of_bridge(plugin, &given).or_else(|| most(&here(add, allocations), &given));
    given.swap(0, place.unwrap_or(0));
    given.truncate(1);
    given
}

/// Where a node's warm addresses come from: where most of its pods have theirs, or those of its zone. It stays where it was `stocked` while one of its
/// pods is there, so that a pod with several interfaces changes nothing.
pub(in crate::eni_manager) fn of_node(
    node: &Node,
    (allocations, stocked): (&Allocations, Option<VSwitchId>),
    view: &LedgerView,
) -> Option<Arc<VSwitch>> {
    let mut found = of_zone(node, view).ok()?;
    found.retain(|row| !is_opt_in(row, node, view));
    if found.is_empty() {
        return None;
    }
    let here = allocations.uses().of_all();
    let stays = |row: &Arc<VSwitch>| {
        Some(row.id) == stocked && (here.is_empty() || here.contains_key(&row.id))
    };
    let place = { found.iter().position(stays) }
        .or_else(|| most(&here, &found))
        .or_else(|| spread(&view.uses().of_all(), node, &found));
    Some(found.swap_remove(place.unwrap_or(0))).filter(|row| is_kept_warm(row, node, view))
}

/// A bridge that is a gateway has its subnet, and no other.
fn of_bridge(plugin: Option<&MainPlugin>, found: &[Arc<VSwitch>]) -> Option<usize> {
    on_link(plugin.filter(|plugin| plugin.is_gateway), found)
}

fn on_link(plugin: Option<&MainPlugin>, found: &[Arc<VSwitch>]) -> Option<usize> {
    let mut addresses = plugin?.addresses.iter();
    addresses.find_map(|at| found.iter().position(|row| row.contains(*at)))
}

/// Those of the pod's network on its node.
fn here(add: &Add, allocations: &Allocations) -> Counts {
    allocations.uses().of_network(&add.key)
}

/// With most pods; of equals the oldest.
fn most(counts: &Counts, found: &[Arc<VSwitch>]) -> Option<usize> {
    let count = |place: &usize| counts.get(&found[*place].id).copied().unwrap_or(0);
    let used = (0..found.len()).rev().filter(|place| count(place) > 0);
    used.max_by_key(|place| count(place))
}

/// What other nodes use. Where they use several each has its own, chosen as it was when nodes were spread over the vSwitches of their zone.
fn spread(counts: &Counts, node: &Node, found: &[Arc<VSwitch>]) -> Option<usize> {
    let is_used = |place: &usize| counts.contains_key(&found[*place].id);
    let used = (0..found.len()).filter(is_used).count();
    // Below the length.
    let own = (node.id.0 % found.len() as u64) as usize;
    match used > 1 && is_used(&own) {
        true => Some(own),
        false => most(counts, found),
    }
}

/// A vSwitch that was deleted and made anew has its name still.
fn named(network: &str, found: &[Arc<VSwitch>]) -> Option<usize> {
    found.iter().position(|row| row.name.as_str() == network)
}
