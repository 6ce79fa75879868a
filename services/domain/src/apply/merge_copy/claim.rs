//! Restores a claim from the operator's copy, together with its addresses.
//!
//! The ledger may have assigned those addresses since it lost the claim. An address is never taken
//! from a running pod. That pod becomes a stray instead, and the claim gets the address when the
//! pod ends.

use super::draft::Draft;
use crate::apply::{
    Context, SETTLE_MS, create_claim, delete_claim, egress, ending, given, invalid, migration,
};
use crate::id::{ClaimId, ClaimIdentity, Generation, VSwitchId};
use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::{
    AddressState, Allocation, Change, Claim, ClaimState, Egress, NO_NODE, OnEni, Policy,
    ReportedBind, Stray, StrayCause, StrayDetails,
};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn put(draft: &mut Draft, copied: &Claim) -> Result<(), Refusal> {
    let ledger = draft.ledger();
    let vswitch = fitting_vswitch(ledger, copied)?;
    let namesake = ledger.claim_named(&copied.name).cloned();
    if let Some(own) = namesake.as_ref()
        && own.addresses == copied.addresses
    {
        let after = updated_claim(own, copied);
        draft.step(|_| Vec::from_iter((after != **own).then(|| ending::claim_change(own, after))));
        return Ok(());
    }
    let mut holders = copied.addresses.iter().filter_map(|at| ledger.holder(*at));
    if holders.any(|pod| is_reported(ledger, pod) && !is_own_pod(draft, copied, pod)) {
        // This pod got the address before the ledger lost data, and its node has reported it since.
        // So the claim must have ended after the copy was made, and is not restored.
        return Ok(());
    }
    if let Some(own) = namesake {
        displace_claim(draft, &own)?;
    }
    for address in &copied.addresses {
        if let Some(other) = draft.ledger().claim_with(*address).cloned() {
            displace_claim(draft, &other)?;
        }
    }
    let mut row = Claim {
        vswitch,
        lost: None,
        ..copied.clone()
    };
    // Store whether the claim has had a pod, because that is otherwise inferred from its ID and
    // generation, which may change below.
    row.life_cycle_mut();
    if draft.ledger().claim(row.id).is_some() {
        row.id = ClaimId::of(draft.revision(), 0);
    }
    for address in &copied.addresses {
        let Some(pod) = draft.ledger().holder(*address).cloned() else {
            continue;
        };
        if is_own_pod(draft, &row, &pod) {
            draft.step(|_| create_for_pod(row, &pod));
            return Ok(());
        }
        draft.release_if_ended(&pod);
        if draft.ledger().allocation(&pod.key).is_some() {
            draft.step(|context| make_stray(context, &pod));
            // Resolving a stray deletes any conflicting claim that is older than the stray's ADD.
            // Give the claim a newer generation, so that it survives.
            row.generation = Generation(draft.revision().0);
        }
    }
    draft.try_step(|context| create_unused(context, row))
}

/// Deletes a claim whose deletion the ledger has lost. A pod that still uses the claim keeps the
/// addresses as dynamic ones.
pub(super) fn remove(draft: &mut Draft, own: &Arc<Claim>) -> Result<(), Refusal> {
    if own.egress.is_some() {
        draft.step(|context| egress::end(context, own).changes);
        return Ok(());
    }
    displace_claim(draft, own)
}

/// Returns the ledger's claim with the settings of the copy's claim, which has the same name and
/// addresses. The fields that describe the claim's current use stay as they are.
pub(crate) fn updated_claim(own: &Claim, copied: &Claim) -> Claim {
    let is_same_policy = own.policy == copied.policy;
    let mut state = own.state.clone();
    if let ClaimState::Held { release_at_ms, .. } = &mut state
        && let ClaimState::Held {
            release_at_ms: copied_ms,
            ..
        } = copied.state
    {
        *release_at_ms = copied_ms.max(release_at_ms.filter(|_| is_same_policy));
    }
    let has_newer_use = copied.had_a_holder() && !(own.had_a_holder() && is_same_policy);
    let used = if has_newer_use { copied } else { own };
    let egress = match (&own.egress, &copied.egress) {
        (Some(own), Some(copied)) => Some(Arc::new(Egress {
            blocks: own.blocks.clone(),
            announcers: own.announcers.clone(),
            former_announcers: own.former_announcers.clone(),
            revoked_at: own.revoked_at,
            ..(**copied).clone()
        })),
        _ => own.egress.clone().or_else(|| copied.egress.clone()),
    };
    let mut row = Claim {
        id: own.id,
        vswitch: own.vswitch,
        state,
        generation: own.generation,
        lost: own.lost.clone(),
        migration: own.migration.clone(),
        handover: own.handover,
        life_cycle: used.life_cycle.clone(),
        egress,
        ..copied.clone()
    };
    // A request to end the claim applies to its running pod, so drop the request if no pod
    // uses the claim.
    let is_ending = copied.is_ending() && matches!(row.state, ClaimState::Bound { .. });
    if row.is_ending() != is_ending {
        row.life_cycle_mut().is_ending = is_ending;
    }
    row
}

/// Returns the vSwitch that has the claim's addresses. Fails if the claim cannot exist there.
fn fitting_vswitch(ledger: &Ledger, claim: &Claim) -> Result<VSwitchId, Refusal> {
    let first = claim.addresses.first();
    let Some(vswitch) = first.and_then(|at| ledger.vswitch_containing(*at)) else {
        let reason = format!(
            "no vSwitch has the addresses of claim {}; create the vSwitch and the claim again",
            claim.name
        );
        return Err(invalid("copy", reason));
    };
    given::check_families_of_existing(vswitch, &claim.addresses)?;
    for address in &claim.addresses {
        given::check_in_range(vswitch, *address)?;
    }
    if let ClaimIdentity::Slot { number, .. } = claim.name.identity {
        let name = claim.name.template();
        let template = name.and_then(|name| ledger.claim_template(&name));
        let fits = template.is_some_and(|row| {
            number < row.slots && row.vswitch == vswitch.id && row.permits(&claim.addresses)
        });
        if !fits {
            let reason = format!(
                "its template no longer allows claim {}; set the template again",
                claim.name
            );
            return Err(invalid("copy", reason));
        }
    }
    Ok(vswitch.id)
}

/// Returns true if the pod came into the ledger by a node's report in the open recovery. Such pods
/// have generations in the range of revisions that the recovery skipped.
fn is_reported(ledger: &Ledger, pod: &Allocation) -> bool {
    let recovery = ledger.recovery();
    recovery.is_some_and(|row| (row.follows.0 + 1..row.began.0).contains(&pod.generation.0))
}

/// Returns true if this pod has the claim's addresses, and is the claim's rightful user.
///
/// Any pod of the namespace may use the claim of a slot or key. But the pod may have got the
/// address only because the ledger had lost the claim. So for such a claim, the pod must also have
/// started before the data was lost.
fn is_own_pod(draft: &Draft, claim: &Claim, pod: &Allocation) -> bool {
    let ledger = draft.ledger();
    pod.addresses == claim.addresses
        && claim.name.admits(&pod.key, &pod.pod, ledger.version())
        && (claim.name.pod().is_some() || draft.is_shared(pod) || is_reported(ledger, pod))
}

fn displace_claim(draft: &mut Draft, claim: &Arc<Claim>) -> Result<(), Refusal> {
    migration::check_not_migrating(claim)?;
    draft.step(|context| {
        let mut changes = Vec::new();
        delete_claim::delete_keeping_holder(context, &mut changes, claim);
        changes
    });
    Ok(())
}

fn create_for_pod(mut row: Claim, pod: &Arc<Allocation>) -> Vec<Change> {
    row.generation = pod.generation;
    row.state = ClaimState::Bound {
        key: pod.key.clone(),
        generation: pod.generation,
        node: pod.node,
    };
    let holder = Change::Allocation {
        key: pod.key.clone(),
        before: Some(pod.clone()),
        after: Some(Arc::new(Allocation {
            claim: Some(row.id),
            ..(**pod).clone()
        })),
    };
    vec![create_claim::claim_creation(row), holder]
}

/// Replaces a pod's allocation with a stray. The pod keeps its addresses and routes until it ends.
fn make_stray(context: &Context, pod: &Arc<Allocation>) -> Vec<Change> {
    let bind = ReportedBind {
        generation: pod.generation,
        claim: None,
        policy: Policy::Never,
        is_standby: false,
        subnets: Vec::new(),
    };
    let stray = Stray {
        key: pod.key.clone(),
        node: pod.node,
        boot: pod.boot.clone(),
        invoked_at_ms: pod.invoked_at_ms,
        pod: pod.pod.clone(),
        addresses: pod.addresses.clone(),
        cause: StrayCause::HeldForAnother,
        since: context.revision,
        details: Some(StrayDetails {
            generation: pod.generation,
            eni: pod.eni.clone(),
            bind: Some(bind),
        }),
    };
    let since = context.revision;
    let mut changes = Vec::from_iter(pod.addresses.iter().map(|at| {
        let before = context.ledger.address_state(*at);
        let after = AddressState::Quarantined { since };
        Change::address(pod.vswitch, *at, before, Some(after))
    }));
    changes.push(ending::allocation_removal(pod));
    changes.push(Change::Stray {
        node: pod.node,
        key: pod.key.clone(),
        before: None,
        after: Some(Arc::new(stray)),
    });
    changes
}

/// Creates a claim whose addresses no allocation or other claim has.
fn create_unused(context: &Context, mut row: Claim) -> Result<Vec<Change>, Refusal> {
    let on = common_eni(context.ledger, &row.addresses);
    let mut changes = Vec::new();
    for address in row.addresses.iter().copied() {
        let mut before = context.ledger.address_state(address);
        let mut after = AddressState::Held {
            claim: row.id,
            on: on.clone(),
        };
        match before {
            None
            | Some(
                AddressState::Free { .. } | AddressState::Idle { .. } | AddressState::Lent { .. },
            ) => {}
            Some(AddressState::Quarantined { .. }) => {
                after = AddressState::Disputed { claim: row.id };
            }
            Some(
                AddressState::Cooling { .. }
                | AddressState::Answered { .. }
                | AddressState::Foreign,
            ) => {
                let since = context.revision;
                let free = Some(AddressState::Free { since });
                changes.push(Change::address(row.vswitch, address, before, free.clone()));
                before = free;
            }
            Some(_) => {
                let reason = format!(
                    "a cloud job is changing {address}; create claim {} again when it has ended",
                    row.name
                );
                return Err(invalid("copy", reason));
            }
        }
        changes.push(Change::address(row.vswitch, address, before, Some(after)));
    }
    // The interface of a pod that has just ended may still exist.
    row.state = ClaimState::Held {
        since_ms: context.now_ms,
        settled_at_ms: context.now_ms.saturating_add(SETTLE_MS),
        release_at_ms: match row.state {
            ClaimState::Held { release_at_ms, .. } => release_at_ms,
            ClaimState::Bound { .. } => None,
        },
    };
    changes.push(create_claim::claim_creation(row));
    Ok(changes)
}

/// Returns the ENI on which the ledger has all of these addresses, if there is one. Otherwise the
/// comparison with the cloud finds out where they are.
fn common_eni(ledger: &Ledger, addresses: &[IpAddr]) -> Option<OnEni> {
    let mut places = addresses.iter().map(|at| {
        let state = ledger.address_state(*at)?;
        let (node, eni) = state.on_eni()?;
        (node == NO_NODE || ledger.eni_named(node, eni).is_some()).then(|| OnEni {
            node,
            eni: eni.clone(),
        })
    });
    let first = places.next()?;
    places.all(|other| other == first).then_some(first)?
}
