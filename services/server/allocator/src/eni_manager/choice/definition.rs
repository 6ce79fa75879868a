//! Applies a network's definition (the `ipam` section of its CNI configuration) to an ADD. The
//! definition's subnets select the vSwitch, and its ranges limit the addresses.
//!
//! Earlier releases of Berth ignored some keys of the definition. If a network still has pods from
//! such a release (legacy pods), those keys are still ignored, and `diagnostics::mismatches` warns
//! about it. A new pod that gets this exception is marked as legacy too, so the exception carries
//! over to later pods.

use super::own_claim;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::id::{ClaimName, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, Node, Provenance, VSwitch};
use berthd_replica::definition::{Definition, FIELD, SUBNET, describe_ranges};
use berthd_replica::failure::Failure;
use berthd_replica::request::has_own_link;
use std::sync::Arc;

/// The maximum number of ranges in the `berthctl` command that an error message suggests.
const RANGES_ADVISED_MAX: usize = 8;

/// The ways in which a network may deviate from its CNI configuration. A network gets these
/// exceptions if it has pods from an earlier Berth release, which ignored parts of the
/// configuration.
struct Exceptions {
    /// Invalid or unsupported keys in the configuration do not fail the ADD.
    keys: bool,
    /// Pods get the vSwitch's gateway and prefix length, instead of the configured ones.
    link: bool,
    /// A configured subnet that matches no vSwitch does not fail the ADD.
    subnet: bool,
    /// The network keeps using its current vSwitch, although the configuration selects another one.
    keeps_vswitch: bool,
}

impl Exceptions {
    fn of(add: &Add, definition: &Definition, found: Option<VSwitchId>, world: &World<'_>) -> Self {
        let pods = |provenance| world.view.uses().with(&add.key, provenance);
        let legacy = pods(Provenance::Legacy);
        // Also check whether the pod's claims date from an earlier release. A restarting pod with a
        // static address may have been the network's only pod. Its claim is then the only remaining
        // evidence.
        let own = ClaimName::of_sandbox(&add.key, &add.request.pod, world.view.version());
        let is_legacy = |claim: &&Claim| match &claim.last_use {
            Some(last) => last.is_legacy && last.network == add.key.network,
            None => claim.had_a_holder() && (claim.name == own || Some(claim.vswitch) == found),
        };
        let claim = own_claim::all(add, world).find(is_legacy);
        let is_there = found.is_some_and(|id| legacy.contains(&id));
        // A minimal definition names neither servers nor an agent socket. The releases that ignored
        // subnets never accepted such a definition. So if this one is minimal, old pods in other
        // vSwitches must belong to another network with the same name, and are ignored.
        let is_elsewhere = !definition.is_minimal && legacy.len() > usize::from(is_there);
        let has_claim = !definition.is_minimal && claim.is_some();
        let is_established = found.is_some_and(|id| pods(Provenance::Defined).contains(&id));
        // Make no exception if the definition is minimal (names neither servers nor an agent
        // socket) and has no usable subnets. The network would then hand out addresses that it
        // should exclude. No existing network needs the exception, because no earlier release
        // accepted such a definition.
        let lacks_ranges = definition.is_minimal && definition.subnets.is_empty();
        Self {
            keys: !lacks_ranges
                && (has_claim || !legacy.is_empty() || !pods(Provenance::Unknown).is_empty()),
            link: is_there || claim.is_some_and(|claim| Some(claim.vswitch) == found),
            subnet: has_claim || is_there || is_elsewhere,
            keeps_vswitch: is_elsewhere && !is_established && add.request.vswitch.is_none(),
        }
    }
}

/// Applies the network's definition (the `ipam` section of its CNI configuration) to the ADD,
/// unless that was already done. It sets the request's vSwitch to the one that the definition
/// selects. A network with pods from an earlier release may be exempt. In that case, the
/// definition's subnets are removed from the request instead.
pub(super) fn apply(add: &mut Add, node: &Node, world: &World<'_>) -> Result<(), Failure> {
    let (Some(definition), Provenance::Unknown) = (add.request.definition.clone(), add.provenance)
    else {
        return Ok(());
    };
    let found = definition.vswitch(world.view.vswitches());
    let exceptions = Exceptions::of(add, &definition, found.map(|row| row.id), world);
    if !definition.refused.is_empty() && !exceptions.keys {
        return Err(refused(definition.refused.join(". ")));
    }
    let is_honoured = if definition.subnets.is_empty() {
        definition.is_minimal
    } else {
        apply_subnets(add, &definition, &exceptions, node, world)?
    };
    add.provenance = if is_honoured && definition.refused.is_empty() {
        Provenance::Defined
    } else {
        Provenance::Legacy
    };
    Ok(())
}

/// Selects the ADD's vSwitch and ranges from the definition's subnets. Returns false if the
/// definition could not be fully applied, and the pod got an exception.
fn apply_subnets(
    add: &mut Add,
    definition: &Definition,
    exceptions: &Exceptions,
    node: &Node,
    world: &World<'_>,
) -> Result<bool, Failure> {
    let found = definition.vswitch(world.view.vswitches());
    let checked = check(add, definition, found, node)
        .and_then(|row| check_size(add, definition, row, exceptions, world).map(|()| row));
    let row = match checked {
        Ok(row) if !exceptions.keeps_vswitch => row,
        Err(failure) if !exceptions.subnet => return Err(failure),
        _ => {
            let request = Arc::make_mut(&mut add.request);
            if let Some(row) = found.filter(|_| definition.is_minimal) {
                request.vswitch.get_or_insert_with(|| row.name.clone());
            }
            request.definition = Some(Arc::new(definition.without_subnets()));
            return Ok(false);
        }
    };
    let is_honoured = check_gateway(add, definition, row, exceptions, world)?;
    let part = definition.as_part_of(&add.request, row);
    if part.ranges.is_empty() {
        return Err(refused(format!(
            "the range {} has only the gateway, network or broadcast address; widen it",
            describe_ranges(&definition.ranges)
        )));
    }
    let request = Arc::make_mut(&mut add.request);
    request.vswitch = Some(row.name.clone());
    request.definition = Some(Arc::new(part));
    Ok(is_honoured)
}

/// Returns true if the network's definition may have a different subnet size or gateway than its
/// vSwitch. This is not allowed if the vSwitch has pods of other networks, but none of this one.
/// The difference is then a mistake, not an intended edit.
fn may_differ(add: &Add, row: &VSwitch, world: &World<'_>) -> bool {
    let uses = world.view.uses();
    let is_its =
        uses.of_network(&add.key).contains_key(&row.id) || !uses.of_all().contains_key(&row.id);
    is_its && has_own_link(&add.request, row)
}

/// Compares the size of the subnet in the network's definition with that of the vSwitch. A smaller
/// subnet is served from part of the vSwitch. For a larger subnet, this returns a special error.
/// The leader responds to that error by growing the vSwitch and retrying the ADD.
fn check_size(
    add: &Add,
    definition: &Definition,
    row: &VSwitch,
    exceptions: &Exceptions,
    world: &World<'_>,
) -> Result<(), Failure> {
    let Some(reason) = definition.subnet_mismatch(row) else {
        return Ok(());
    };
    let may_differ = may_differ(add, row, world) && (definition.is_minimal || !exceptions.subnet);
    // The vSwitch may be larger than this definition because another network shares it, and caused
    // it to grow. Accept that case.
    let is_shared = row.is_managed() && has_own_link(&add.request, row) && !exceptions.subnet;
    let is_within = definition.is_within(row);
    if is_within && (may_differ || is_shared && has_grown_from(definition, row)) {
        Ok(())
    } else if !is_within && may_differ && definition.may_grow(row) {
        Err(missing(definition))
    } else {
        Err(refused(reason))
    }
}

/// Returns true if the vSwitch appears to have grown from the definition's subnets. A grown vSwitch
/// still excludes the reserved addresses at the ends of its former subnets.
fn has_grown_from(definition: &Definition, row: &VSwitch) -> bool {
    let mut ends = definition
        .subnets
        .iter()
        .flat_map(|defined| defined.subnet.excluded_by_rule(row.kind));
    ends.all(|end| row.excludes(end.first))
}

/// Checks the definition's gateway against the vSwitch. Returns false if the pod gets the vSwitch's
/// gateway or prefix length instead of the definition's.
fn check_gateway(
    add: &Add,
    definition: &Definition,
    row: &VSwitch,
    exceptions: &Exceptions,
    world: &World<'_>,
) -> Result<bool, Failure> {
    match definition.gateway_mismatch(row) {
        None => {
            Ok(!exceptions.link || definition.links(&add.request, row).iter().eq(row.subnets()))
        }
        Some(_) if exceptions.link => Ok(false),
        Some(_) if may_differ(add, row, world) => Ok(true),
        // Tolerate a different gateway for a network that is already in use. The vSwitch and the
        // network's configuration cannot both be changed at the same instant.
        Some(_)
            if exceptions.subnet
                || world.view.uses().of_network(&add.key).contains_key(&row.id) =>
        {
            Ok(false)
        }
        Some(reason) => Err(refused(reason)),
    }
}

/// Returns a special error, to which the leader responds by creating or growing the vSwitch for
/// this network definition.
fn missing(definition: &Definition) -> Failure {
    let cidrs: Vec<_> = definition
        .subnets
        .iter()
        .map(|defined| defined.subnet.cidr.to_string())
        .collect();
    Failure::Refused(Refusal::NotFound {
        what: SUBNET,
        name: cidrs.join(" and "),
    })
}

/// Returns the vSwitch that overlaps the definition's subnets. Fails if there is none, if the ADD
/// names a different vSwitch, or if the definition has ranges and the node uses ENIs.
fn check<'a>(
    add: &Add,
    definition: &Definition,
    found: Option<&'a Arc<VSwitch>>,
    node: &Node,
) -> Result<&'a Arc<VSwitch>, Failure> {
    // The caller has checked that the definition has at least one subnet.
    let first = &definition.subnets[0];
    let key = &first.key;
    let cidr = first.subnet.cidr;
    let named = add.request.vswitch.as_ref();
    if let Some(named) = named.filter(|named| found.is_none_or(|row| row.name != **named)) {
        return Err(refused(format!(
            "{key} is {cidr}, which is not the subnet of ipam.vswitch {named}; correct it, or remove ipam.vswitch to move the network"
        )));
    }
    let Some(row) = found else {
        let may_create = definition.subnets.iter().all(|defined| defined.may_create);
        return Err(if may_create && node.pool.is_none() {
            missing(definition)
        } else {
            refused(format!(
                "{key} is {cidr}, but no vSwitch has that subnet. If Whereabouts has assigned addresses there, run `berthctl import \
                 whereabouts`; for a new network, run `berthctl vswitch create`, or use the key subnet instead of range"
            ))
        });
    };
    if node.pool.is_some() && definition.limits().is_some() {
        return Err(refused(format!(
            "{key} has a range start, end or exclusions, which are unsupported on node {} because it uses ENIs; exclude the addresses in \
             the vSwitch instead (spec.exclude of its VSwitch object, or, if there is none, `berthctl vswitch set {} --add-exclude RANGE`)",
            node.name, row.name
        )));
    }
    Ok(row)
}

/// Checks that every explicitly requested address is within the ranges that the network may use.
pub(super) fn check_requested(add: &Add) -> Result<(), Failure> {
    let outside = add.request.requested.iter().find(|at| !add.may_have(**at));
    match outside.zip(add.request.definition.as_ref()) {
        None => Ok(()),
        Some((address, definition)) => Err(Failure::OutOfRange {
            field: FIELD,
            address: *address,
            reason: format!(
                "is outside the ranges of network {}; request an address in {}",
                add.key.network,
                describe_ranges(&definition.ranges)
            ),
        }),
    }
}

/// Checks that a claim's addresses are within the ranges that the network may use. An address
/// outside them may belong to a host on the LAN, because the claim can be older than the first ADD
/// that told Berth the ranges.
///
/// A claim that a pod has already used in this network is exempt. The ranges were then edited
/// later, and an edit must not stop a pod that has a static address.
pub(super) fn check_claim(add: &Add, claim: &Claim, world: &World<'_>) -> Result<(), Failure> {
    let Some(definition) = &add.request.definition else {
        return Ok(());
    };
    let network = &add.key.network;
    let is_established =
        claim.was_ever_used() && claim.network().is_none_or(|last| last == network);
    let outside = claim.addresses.iter().find(|at| !definition.allows(**at));
    let vswitch = world.view.vswitch_by_id(claim.vswitch);
    let Some((address, vswitch)) = outside.filter(|_| !is_established).zip(vswitch) else {
        return Ok(());
    };
    let name = &claim.name;
    let ranges = definition.ranges.iter().take(RANGES_ADVISED_MAX);
    let options = Vec::from_iter(ranges.map(|range| format!("--address {range}"))).join(" ");
    let command = match name.template() {
        Some(template) => format!(
            "berthctl claim template set {}/{} --cluster {} {options}",
            template.namespace, template.name, template.cluster
        ),
        None => format!(
            "berthctl claim move {name} --vswitch {} {options}",
            vswitch.name
        ),
    };
    Err(Failure::OutOfRange {
        field: FIELD,
        address: *address,
        reason: format!(
            "of claim {name} is outside the ranges of network {network}, so another host may have it; widen the ranges, or run \
             `{command}`. If an object in Kubernetes declares the claim, put those addresses into the object instead"
        ),
    })
}

fn refused(reason: String) -> Failure {
    let field = FIELD;
    Failure::Refused(Refusal::Invalid { field, reason })
}
