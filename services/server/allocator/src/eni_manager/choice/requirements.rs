//! Turns a network's definition and a pod's annotations into what one interface asks for, before anything is chosen.
//!
//! The rest of `choice` then sees a request that names its vSwitch and addresses, and annotations that are all for this interface.

use super::placement::Interface;
use super::{Allocations, Decision, await_fact, definition, has_waited, is_of, key, missing_facts};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::{out_of_range, release_policy};
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimKey, ClaimName, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, BOUND_AHEAD, Node, Policy};
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{self, peers};
use berthd_facts::annotations::{
    ADDRESS_ANNOTATION, CLAIM_ANNOTATION, STATIC_ANNOTATION, Said, VSWITCH_ANNOTATION,
};
use berthd_facts::{Lookup, PodFact};
use berthd_replica::failure::Failure;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// What a pod's annotations say for one interface.
#[derive(Debug)]
pub(in crate::eni_manager) struct Wishes {
    /// The pod's, where Berth's plain names have the values for this interface.
    pub(super) annotations: BTreeMap<String, String>,
    /// The vSwitch, if an annotation names it for this very interface.
    pub(super) vswitch: Option<String>,
    /// The claim that keeps an annotated address. It is named after the address, so it follows that from pod to pod.
    address_key: Option<ClaimKey>,
}

/// Runs before each decision. An error is the decision.
pub(in crate::eni_manager) fn prepare(
    add: &mut Add,
    node: &Node,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<(), Box<Decision>> {
    add.wishes = None;
    let bound = allocations.get(&add.key);
    if let Some(row) =
        bound.filter(|row| row.boot == add.request.boot && row.parameters != BOUND_AHEAD)
    {
        add.provenance = row.provenance();
        return Ok(()); // a repeat gets what it has
    }
    definition::apply(add, node, world).map_err(refuse)?;
    if let Some(fact) = fact(add, world).filter(|fact| !fact.annotations.is_empty()) {
        let (wishes, addresses) = read(add, &fact, allocations, world)?;
        add.wishes = Some(Box::new(wishes));
        if let Some(addresses) = addresses {
            Arc::make_mut(&mut add.request).requested = addresses;
        }
    }
    definition::check_requested(add).map_err(refuse)
}

/// The key of the claim for the address that the pod's annotation asks for.
pub(super) fn address_key(add: &Add) -> Option<&ClaimKey> {
    add.wishes.as_ref()?.address_key.as_ref()
}

/// The new claim of an annotated address.
pub(super) fn claim_of_address(
    key: ClaimKey,
    policy: Option<Policy>,
    pods: Option<ClaimName>,
) -> BindClaim {
    match (policy.unwrap_or(release_policy::OF_NAMED_ADDRESS), pods) {
        // These go by one pod's name.
        (policy @ (Policy::Delete | Policy::OnScaleDown), Some(name)) => {
            BindClaim::New { name, policy }
        }
        (policy, _) => BindClaim::Key { key, policy },
    }
}

/// A pod that waits for its annotated address hears that another pod may have the same annotation.
pub(super) fn with_rival(add: &Add, mut decision: Decision) -> Decision {
    if let Decision::Park {
        claim: Some(claim),
        failure: Failure::HandOverAwaited { holder, .. },
        ..
    } = &mut decision
        && let Some(address) = address_key(add).and(add.request.requested.first())
    {
        *holder = format!(
            "{holder}, which requested {address} first (two pods cannot share an address; `berthctl claim show {claim}` shows the other pod)"
        );
    }
    decision
}

/// The same facts that `choice::known` goes by, with the runtime's annotations.
fn fact(add: &Add, world: &World<'_>) -> Option<Arc<PodFact>> {
    let (cluster, pod) = (&add.key.cluster, &add.request.pod);
    if pod.name.as_str().is_empty() {
        return None;
    }
    let known = match world.facts.pod(cluster, &pod.namespace, &pod.name) {
        Lookup::Known(fact, _) if is_of(add, &fact) || is_told(add, world) => Some(fact),
        _ => world.facts.last_of(cluster, pod),
    };
    let said = add.request.annotations.as_ref();
    match known {
        Some(fact) => Some(missing_facts::told(add, &fact)),
        None if said.is_some_and(|said| !said.is_empty()) => missing_facts::unnamed(add),
        None => None,
    }
}

/// Whether the source of facts has had its chance to name the pod.
fn is_told(add: &Add, world: &World<'_>) -> bool {
    has_waited(add, world) && world.facts.is_complete(&add.key.cluster, add.came_at_ms)
}

/// The wishes, and the addresses that they name.
fn read(
    add: &Add,
    fact: &PodFact,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<(Wishes, Option<Vec<IpAddr>>), Box<Decision>> {
    let honours_peers = { add.request.definition.as_ref() }.is_some_and(|one| one.peer_annotations);
    let said = |known| {
        let of_peers = || peers::of_interface(&fact.annotations, known, (&add.key, &fact.owner));
        let own = annotations::of_interface(&fact.annotations, known, &add.key);
        own.or_else(|| honours_peers.then(of_peers)?)
    };
    let vswitch = said(VSWITCH_ANNOTATION).map(|said| Said {
        value: world.view.vswitch_meant(&said.value).to_owned(),
        ..said
    });
    let exact = vswitch.as_ref().filter(|said| said.is_exact);
    let exact = exact.map(|said| said.value.clone());
    let configured = add.request.vswitch.as_ref().map(VSwitchName::as_str);
    let interface = Interface {
        add,
        annotations: &fact.annotations,
        named: configured.or(exact.as_deref()),
        allocations,
        world,
    };
    let claim = said(CLAIM_ANNOTATION).map(|said| key::meant(add, said, world));
    let claim = claim.filter(|said| takes_claim(&interface, said));
    let addresses = said(ADDRESS_ANNOTATION).map(|said| addresses(&interface, &said, fact));
    let addresses = addresses.transpose()?.flatten();
    let first = addresses
        .iter()
        .flatten()
        .next()
        .filter(|_| claim.is_none());
    let mut annotations = fact.annotations.clone();
    for (known, said) in [
        (VSWITCH_ANNOTATION, vswitch),
        (CLAIM_ANNOTATION, claim),
        (STATIC_ANNOTATION, said(STATIC_ANNOTATION)),
    ] {
        annotations.remove(known);
        annotations.extend(said.map(|said| (known.to_owned(), said.value)));
    }
    let wishes = Wishes {
        annotations,
        vswitch: exact,
        // An address has only characters that a key may have, and is short enough.
        address_key: first.and_then(|address| ClaimKey::of_address(*address).ok()),
    };
    Ok((wishes, addresses))
}

fn takes_claim(interface: &Interface<'_>, said: &Said) -> bool {
    let view = interface.world.view;
    let name = ClaimKey::new(&said.value).map(|own| key::name(interface.add, &own));
    let claim = name.ok().and_then(|name| view.claim(&name));
    let vswitch = claim.and_then(|claim| view.vswitch_by_id(claim.vswitch));
    let has_it = |other: &Allocation| claim.is_some_and(|claim| other.claim == Some(claim.id));
    said.is_exact || interface.takes(vswitch.map(|row| &**row), has_it)
}

/// None = they are for another interface.
fn addresses(
    interface: &Interface<'_>,
    said: &Said,
    fact: &PodFact,
) -> Result<Option<Vec<IpAddr>>, Box<Decision>> {
    let (add, world) = (interface.add, interface.world);
    let list = AddressList::parse(&said.value).map_err(|reason| wrong(said, &reason))?;
    let place = match list.pods() {
        1 => 0,
        _ => ordinal(add, said, fact, world)?,
    };
    let (pod, count) = (&add.request.pod.name, list.pods());
    let too_few =
        || format!("lists addresses for {count} pods, so there is none for pod {pod}; add more");
    let addresses = list.nth(place).ok_or_else(|| wrong(said, &too_few()))?;
    let vswitch = addresses.first().and_then(|at| world.view.vswitch_of(*at));
    let has_it = |other: &Allocation| other.addresses.iter().any(|at| addresses.contains(at));
    if !said.is_exact && !interface.takes(vswitch.map(|row| &**row), has_it) {
        return Ok(None);
    }
    out_of_range::check(ADDRESS_ANNOTATION, &addresses, world.view.vswitches()).map_err(refuse)?;
    match add
        .request
        .requested
        .iter()
        .find(|at| !addresses.contains(at))
    {
        None => Ok(Some(addresses)),
        Some(other) => Err(wrong(
            said,
            &format!(
                "does not include {other}, which the pod also requests through its network's \"ips\"; remove one of the two requests"
            ),
        )),
    }
}

/// The pod's place in its StatefulSet, from 0 on.
fn ordinal(
    add: &Add,
    said: &Said,
    fact: &PodFact,
    world: &World<'_>,
) -> Result<u32, Box<Decision>> {
    let (cluster, pod) = (&add.key.cluster, &add.request.pod);
    let may_have_one = fact.owner.is_empty() || fact.owner.starts_with("StatefulSet/");
    let parts = pod.name.as_str().rsplit_once('-').filter(|_| may_have_one);
    let Some((set, Ok(ordinal))) = parts.map(|(set, end)| (set, end.parse::<u32>())) else {
        let reason = "a list of addresses works only for pods of a StatefulSet; give one address, or create a claim template with these addresses";
        return Err(wrong(said, reason));
    };
    let set = format!("StatefulSet/{set}");
    let first = match world.facts.ordinals(cluster, &pod.namespace, &set) {
        Some((ordinals, _)) => ordinals.start,
        None if world.facts.last_version(cluster).is_none() || is_told(add, world) => 0,
        None => {
            let reason = format!(
                "do not include {set} yet, whose first ordinal determines the pod's address"
            );
            return Err(Box::new(await_fact(add, &reason, world)));
        }
    };
    Ok(ordinal.checked_sub(first).unwrap_or(u32::MAX))
}

fn wrong(said: &Said, reason: &str) -> Box<Decision> {
    let reason = match said.name == ADDRESS_ANNOTATION {
        true => reason.to_owned(),
        false => format!("{reason} (in {})", said.name),
    };
    let field = ADDRESS_ANNOTATION;
    refuse(Failure::Refused(Refusal::Invalid { field, reason }))
}

fn refuse(failure: Failure) -> Box<Decision> {
    Box::new(Decision::Refuse(failure))
}
