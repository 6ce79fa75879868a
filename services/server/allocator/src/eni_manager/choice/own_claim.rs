//! Finds which of a pod's own claims belongs to a given interface.
//!
//! Multus numbers interfaces by position, so `net1` may refer to a different network after the
//! pod's network list is edited. A claim then keeps its name, but follows its network to the new
//! interface.

use super::{Allocations, is_first_interface, requirements};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::request::Interface;
use berth_domain::id::{AttachmentKey, ClaimIdentity, ClaimName, InterfaceName, NetworkName};
use berth_domain::row::Claim;
use berthd_facts::annotations::{Link, STATIC_ANNOTATION, network_names, secondary_networks};

/// Returns the name of the interface's existing claim, or the name that a new claim would get.
/// Returns `None` for a pod without a name.
pub(super) fn name(add: &Add, allocations: &Allocations, world: &World<'_>) -> Option<ClaimName> {
    let pod = &add.request.pod;
    let view = world.view;
    if pod.name.as_str().is_empty() {
        return None;
    }
    let own = ClaimName::of_sandbox(&add.key, pod, view.version());
    if matches!(own.identity, ClaimIdentity::Pod(_)) {
        return Some(own);
    }
    let plain = plain_name(add);
    // Find the claim that is named after this interface. If another plugin provides the cluster
    // network, the claim with the plain pod name belongs to the first interface that Berth serves.
    let positional = view.claim(&own).or_else(|| {
        view.claim(&plain)
            .filter(|_| is_first_interface(add, allocations))
    });
    let is_positional = |claim: &Claim| positional.is_some_and(|it| it.id == claim.id);
    let fitting = all(add, world).filter(|claim| {
        if claim.is_bound_to_sibling_interface(&add.key) {
            false
        } else if is_positional(claim) {
            still_belongs_to_interface(add, claim, world)
        } else {
            has_moved_to_interface(add, claim, world)
        }
    });
    let best = fitting.max_by_key(|claim| {
        let is_there = is_in_vswitch(add, claim, world) != Some(false);
        (
            is_there,
            is_of_network(claim, &add.key),
            is_in_range(add, claim),
            is_positional(claim),
        )
    });
    best.map(|claim| claim.name.clone())
        .or_else(|| unused_name(add, own, world))
}

/// Returns all of the pod's own claims that could belong to this interface.
pub(super) fn all<'a>(add: &Add, world: &World<'a>) -> impl Iterator<Item = &'a Claim> + use<'a> {
    let plain = plain_name(add);
    let is_secondary = !add.key.is_of_cluster_network();
    let first = world.view.claim(&plain);
    let others = world
        .view
        .secondary_claims(plain)
        .filter(move |_| is_secondary);
    others.chain(first).map(|claim| &**claim)
}

fn plain_name(add: &Add) -> ClaimName {
    let pod = &add.request.pod;
    ClaimName::of_pod(
        add.key.cluster.clone(),
        pod.namespace.clone(),
        pod.name.clone(),
    )
}

/// Checks a claim that is named after this interface. Returns true if the claim still belongs to
/// the interface, although the pod's network list may have been edited.
fn still_belongs_to_interface(add: &Add, claim: &Claim, world: &World<'_>) -> bool {
    let is_there = is_in_vswitch(add, claim, world) != Some(false);
    match claim.network() {
        Some(network) if *network == add.key.network => is_there,
        Some(network) => {
            is_there && is_in_range(add, claim) && is_renamed(add, network, claim, world)
        }
        None if is_in_anothers_range(add, claim, world) => false,
        // The claim does not record its network. If no other interface will take the claim, keep it
        // even if its vSwitch does not match. The ADD then fails, which is better than silently
        // giving the pod another address.
        None => {
            is_there
                || add.group.is_some()
                || !claim.had_a_holder() && secondary_network_count(add) == 1
        }
    }
}

/// Checks a claim that is named after another interface of the pod. Returns true if the claim now
/// belongs to the ADD's interface, for example because the pod's networks were reordered.
fn has_moved_to_interface(add: &Add, claim: &Claim, world: &World<'_>) -> bool {
    let is_there = is_in_vswitch(add, claim, world);
    // Several interfaces may be allocated together. They choose their claims at the same time, and
    // cannot see each other's choices. So skip the claim if it matches another interface in the
    // group.
    let is_kept = add.group.iter().flat_map(|group| &group.keys).any(|key| {
        let is_named = suffix(claim).is_none_or(|suffix| suffix == key.interface.as_str());
        *key != add.key
            && is_named
            && claim
                .network()
                .is_none_or(|network| *network == key.network)
    });
    !is_kept
        && if is_of_network(claim, &add.key) {
            is_there != Some(false) && !is_for_namesake(add, claim)
        } else {
            claim.network().is_none()
                && is_there == Some(true)
                && is_in_range(add, claim)
                && !is_for_later(add, claim, world)
        }
}

/// Checks a claim that does not record its network. Returns true if the claim may belong to an
/// interface whose ADD is still to come. For example, `db-0@net2` may be for a second network in
/// the same vSwitch.
///
/// Returns false if the claim named after the ADD's interface is in a different vSwitch than
/// `claim`. That means that the networks have swapped positions.
fn is_for_later(add: &Add, claim: &Claim, world: &World<'_>) -> bool {
    let own = world.view.claim(&ClaimName::of_sandbox(
        &add.key,
        &add.request.pod,
        world.view.version(),
    ));
    if own.is_some_and(|own| own.vswitch != claim.vswitch) {
        return false;
    }
    let own = position(add.key.interface.as_str());
    let its = suffix(claim).map_or(Some(1), position);
    own.zip(its)
        .is_none_or(|(own, its)| own < its && !(1..its).contains(&secondary_network_count(add)))
}

/// Returns true if this interface's network appears to have been renamed from `former`, the name
/// that the claim has recorded. That cannot be the case if the pod lists `former` for another
/// interface.
fn is_renamed(add: &Add, former: &NetworkName, claim: &Claim, world: &World<'_>) -> bool {
    let names = listed_network_names(add);
    let own = position(add.key.interface.as_str());
    let is_listed = (1..)
        .zip(&names)
        .any(|(at, name)| Some(at) != own && name == former.as_str());
    let namesake = world
        .view
        .vswitches()
        .find(|row| row.name.as_str() == add.key.network.as_str());
    match is_in_vswitch(add, claim, world) {
        Some(_) => {
            secondary_network_count(add) == 1 || secondary_network_count(add) > 1 && !is_listed
        }
        None => {
            secondary_network_count(add) == 1 && namesake.is_none_or(|row| row.id == claim.vswitch)
        }
    }
}

/// Returns true if the claim belongs to another interface whose network has the same name. That
/// happens if the pod lists a network twice, or if two network definitions share a name.
fn is_for_namesake(add: &Add, claim: &Claim) -> bool {
    let names = listed_network_names(add);
    let own = position(add.key.interface.as_str());
    let entry = |at: Option<usize>| names.get(at?.checked_sub(1)?);
    let its = suffix(claim).and_then(position);
    let is_annotated =
        its.is_some_and(|at| has_annotation(add, &format!("{STATIC_ANNOTATION}.net{at}")));
    let is_listed_by_name = entry(own).is_some_and(|name| name == add.key.network.as_str());
    let is_repeated = its > own
        && entry(its).is_some()
        && (entry(its) == entry(own) || is_annotated && !is_listed_by_name);
    is_repeated
        || secondary_network_count(add) > 1 && !is_listed_by_name && !is_in_range(add, claim)
}

/// Checks a claim whose address is outside this network's ranges. Returns true if the claim belongs
/// to another network in the same vSwitch. If it does not, this network's ranges must have been
/// edited, and the interface still gets the claim.
///
/// The ledger lets an interface skip such a claim only if the interface creates a new claim. So
/// this also returns false unless the pod requests a static address.
fn is_in_anothers_range(add: &Add, claim: &Claim, world: &World<'_>) -> bool {
    if is_in_range(add, claim)
        || secondary_network_count(add) < 2
        || add.group.is_some()
        || !asks_to_be_static(add)
    {
        return false;
    }
    let stored = world
        .view
        .vswitch_by_id(claim.vswitch)
        .into_iter()
        .flat_map(|row| row.networks());
    let mut others = stored
        .filter(|other| other.network != add.key.network)
        .flat_map(|other| &other.ranges);
    let uses = world.view.uses();
    let is_newcomer =
        uses.of_network(&add.key).is_empty() && uses.of_all().contains_key(&claim.vswitch);
    is_newcomer || others.any(|range| claim.addresses.iter().any(|at| range.contains(*at)))
}

fn asks_to_be_static(add: &Add) -> bool {
    let interface = Interface {
        peer_annotations: requirements::honours_peers(add),
        ..Interface::named(Link::from_attachment(&add.key))
    };
    add.pod_request
        .fact
        .as_ref()
        .is_some_and(|fact| interface.annotation(fact, STATIC_ANNOTATION).is_some())
}

fn has_annotation(add: &Add, key: &str) -> bool {
    add.pod_request
        .fact
        .as_ref()
        .is_some_and(|own| own.annotations.contains_key(key))
}

/// Returns the number in a Multus interface name, such as 2 for "net2".
fn position(interface: &str) -> Option<usize> {
    interface.strip_prefix("net")?.parse().ok()
}

fn listed_network_names(add: &Add) -> Vec<String> {
    add.pod_request
        .fact
        .as_ref()
        .map_or_else(Vec::new, |own| network_names(&own.annotations))
}

/// Returns the number of secondary networks that the pod lists, or 0 if that is unknown.
fn secondary_network_count(add: &Add) -> usize {
    add.pod_request
        .fact
        .as_ref()
        .map_or(0, |own| secondary_networks(&own.annotations))
}

/// Returns true if the claim belongs to the network in `key`. The claim's network is the one that
/// last used it. If that is not recorded, it is taken from the suffix of the claim's name, as in
/// `db-0@storage`.
fn is_of_network(claim: &Claim, key: &AttachmentKey) -> bool {
    claim.network().map(NetworkName::as_str).or(suffix(claim)) == Some(key.network.as_str())
}

fn suffix(claim: &Claim) -> Option<&str> {
    match &claim.name.identity {
        ClaimIdentity::Interface(of) => Some(of.interface.as_str()),
        _ => None,
    }
}

/// Returns whether the claim is in the vSwitch that the ADD names, or `None` if the ADD names no
/// existing vSwitch.
fn is_in_vswitch(add: &Add, claim: &Claim, world: &World<'_>) -> Option<bool> {
    let name = add.request.vswitch.as_ref()?;
    let id = world.view.vswitch(name)?.id;
    Some(id == claim.vswitch || claim.next.iter().any(|next| next.vswitch == id))
}

fn is_in_range(add: &Add, claim: &Claim) -> bool {
    let are_allowed = |addresses: &[std::net::IpAddr]| addresses.iter().all(|at| add.may_have(*at));
    are_allowed(&claim.addresses) || claim.next.iter().any(|next| are_allowed(&next.addresses))
}

/// Returns an unused name for the interface's new claim. The name is the pod's name plus a suffix.
/// The suffixes are tried in this order: the interface's name, the network's name, and the
/// interface's name with a number.
fn unused_name(add: &Add, own: ClaimName, world: &World<'_>) -> Option<ClaimName> {
    if world.view.claim(&own).is_none() {
        return Some(own);
    }
    let network = add.key.network.to_string();
    let interface = add.key.interface.as_str();
    let numbered = (2..1_000).map(|number| format!("{interface:.11}-{number}"));
    let suffixes = std::iter::once(network)
        .filter(|name| name != "eth0")
        .chain(numbered);
    let mut names = suffixes
        .filter_map(|text| InterfaceName::new(&text).ok())
        .map(|suffix| ClaimName {
            identity: ClaimIdentity::of_interface(add.request.pod.name.clone(), suffix),
            ..own.clone()
        });
    names.find(|name| world.view.claim(name).is_none())
}
