//! Handles a single-stack claim whose vSwitch has become dual-stack. Decides whether the claim must
//! get an address of the added IP family before its next pod starts.
//!
//! A claim can gain that address only while no pod holds the claim. A failover has no such gap,
//! because the claim passes directly from one sandbox to the next. So after a failover, the new pod
//! gets only the existing address.

use super::Decision;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::address::Family;
use berth_domain::command::CreateClaim;
use berth_domain::row::Claim;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// How long a CNI ADD waits for the operator to apply an edit of the IPClaim. The time counts from
/// when the claim's previous pod ended. The operator retries such an edit every ten seconds.
const EDIT_WITHIN_MS: u64 = 25_000;
/// The pause between two checks of whether the edit has been applied.
const POLL_MS: u64 = 250;

/// Decides how to handle a CNI ADD whose claim is single-stack although the vSwitch has become
/// dual-stack. The ADD either waits for a pending edit of the IPClaim, or asks for the missing
/// address to be added first. Returns `None` if the pod should get the claim as it is.
///
/// `held_since_ms` is the ledger time since which the claim has had no pod.
pub(super) fn decide(
    add: &Add,
    claim: &Claim,
    held_since_ms: u64,
    world: &World<'_>,
) -> Option<Decision> {
    missing_family(claim, world)?;
    // The user may have put the new address into the IPClaim object, in an edit that the operator
    // has not applied yet. Do not choose an address meanwhile, because the claim would keep our
    // choice instead of the user's.
    let name = &claim.name;
    let objects = world.facts.unsettled_in(&name.cluster, &name.namespace);
    let edited = objects
        .iter()
        .find(|object| object.claim(&name.cluster).as_ref() == Some(name));
    if let Some(object) = edited {
        return (world.ledger_ms() < held_since_ms + EDIT_WITHIN_MS).then(|| Decision::Park {
            until_ms: Some(world.now_ms + POLL_MS),
            claim: Some(name.clone()),
            failure: Failure::ObjectAwaited {
                why: object.describe_problem(),
            },
        });
    }
    let requested = add.request.requested.iter().copied();
    let mut addresses = claim.addresses.clone();
    addresses.extend(requested.filter(|at| may_gain(claim, *at, world)).take(1));
    addresses.sort();
    Some(Decision::Refuse(Failure::ClaimNeeded(Box::new(
        CreateClaim {
            name: name.clone(),
            vswitch: claim.vswitch,
            addresses,
            policy: claim.policy,
            security_groups: Vec::new(),
        },
    ))))
}

/// Returns true if the address is of the IP family that the claim still lacks.
pub(super) fn may_gain(claim: &Claim, address: IpAddr, world: &World<'_>) -> bool {
    missing_family(claim, world) == Some(Family::of(address))
}

fn missing_family(claim: &Claim, world: &World<'_>) -> Option<Family> {
    let vswitch = world.view.vswitch_by_id(claim.vswitch)?;
    let family = vswitch.added_family()?;
    vswitch
        .is_missing_added_family(&claim.addresses)
        .then_some(family)
}
