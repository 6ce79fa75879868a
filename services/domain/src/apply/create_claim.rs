//! A new claim: free addresses, one per family, or those that its pod has now, are kept for whoever its name says.

mod in_use;

pub(super) use in_use::adopt;
pub use in_use::{is_adoptable, taken_over};

use super::{
    Context, Decided, Decision, ending, given, invalid, is_primary, recovering, security_groups,
    set_claim_template,
};
use crate::command::CreateClaim;
use crate::id::{ClaimId, ClaimIdentity, ClaimName, Generation};
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    AddressState, Allocation, Change, Claim, ClaimState, LastUse, OnEni, Phase, Policy, Provenance,
    VSwitch,
};
use crate::version::{AUDIT, LIFE_CYCLE, OWNERS};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &CreateClaim) -> Decided {
    if let Some(decided) = set_claim_template::refill(context, command) {
        return decided;
    }
    check_name(context, &command.name)?;
    check_policy(&command.name, command.policy)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let id = ClaimId::of(context.revision, 0);
    if let Some(decision) = in_use::decide(context, command, id)? {
        return Ok(decision);
    }
    let mut changes = Vec::with_capacity(1 + command.addresses.len());
    keep(context, &mut changes, vswitch, (id, &command.addresses))?;
    let claim = fresh(context, id, &command.name, command.policy);
    changes.push(made(Claim {
        vswitch: vswitch.id,
        addresses: command.addresses.clone(),
        security_groups: security_groups::of_claim(vswitch, &command.security_groups)?,
        is_explicit: vswitch.cloud.is_some() && context.ledger.version() >= LIFE_CYCLE,
        ..claim
    }));
    let addresses = command.addresses.clone();
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

/// The claim's policy applies at once, so that it also ends if the pod never starts.
pub(super) fn for_add(context: &Context, command: &CreateClaim) -> Decided {
    check_name(context, &command.name)?;
    check_policy(&command.name, command.policy)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let id = ClaimId::of(context.revision, 0);
    let addresses = command.addresses.clone();
    let mut changes = Vec::new();
    keep(context, &mut changes, vswitch, (id, &addresses))?;
    let mut claim = Claim {
        vswitch: vswitch.id,
        addresses: addresses.clone(),
        first_add_wall_ms: context.wall_ms,
        ..fresh(context, id, &command.name, command.policy)
    };
    claim.state = ending::held(context, &claim, 0);
    let life_cycle = claim.life_cycle_mut();
    life_cycle.had_holder = true;
    life_cycle.bound_at_ms = context.now_ms;
    changes.push(made(claim));
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

/// Free addresses of the vSwitch, one per family, are the claim's from now on.
pub(super) fn keep(
    context: &Context,
    changes: &mut Vec<Change>,
    vswitch: &VSwitch,
    (claim, addresses): (ClaimId, &[IpAddr]),
) -> Result<(), Refusal> {
    given::families_complete(vswitch, addresses)?;
    hold(context, changes, vswitch, claim, addresses)
}

/// Holds some of a claim's addresses for it. They must be free, or a whole set that is warm on one ENI.
pub(super) fn hold(
    context: &Context,
    changes: &mut Vec<Change>,
    vswitch: &VSwitch,
    claim: ClaimId,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    let ledger = context.ledger;
    let on =
        warm_on_eni(context, addresses).filter(|_| addresses.len() == vswitch.families().count());
    for address in addresses {
        given::in_range(vswitch, *address)?;
        if on.is_none() && !matches!(ledger.phase(*address), Phase::NeverUsed | Phase::Free) {
            return Err(
                given::in_use(ledger, *address).unwrap_or(Refusal::Taken { address: *address })
            );
        }
        recovering::none_open(context)?;
        let before = ledger.address_state(*address);
        let after = Some(AddressState::Held {
            claim,
            on: on.clone(),
        });
        changes.push(Change::address(vswitch.id, *address, before, after));
    }
    Ok(())
}

/// The ENI of ours on which all these addresses are warm, and which they can leave. Only a cloud job could free them first.
fn warm_on_eni(context: &Context, addresses: &[IpAddr]) -> Option<OnEni> {
    let ledger = context.ledger;
    let state = ledger.address_state(*addresses.first()?);
    let Some(AddressState::Idle {
        node,
        eni: Some(eni),
    }) = state.clone()
    else {
        return None;
    };
    let fits = |at: &IpAddr| {
        ledger.address_state(*at) == state && !is_primary(ledger, (node, Some(&eni)), *at)
    };
    let is_ours = ledger.eni_named(node, &eni).is_some();
    (ledger.version() >= OWNERS && is_ours && addresses.iter().all(fits))
        .then_some(OnEni { node, eni })
}

/// One that nobody has had, without its addresses. A TTL counts from the last holder; before the first it does not run.
pub(super) fn fresh(context: &Context, id: ClaimId, name: &ClaimName, policy: Policy) -> Claim {
    Claim {
        id,
        name: name.clone(),
        vswitch: crate::id::VSwitchId(0),
        addresses: Vec::new(),
        policy,
        description: None,
        security_groups: Vec::new(),
        state: ClaimState::Held {
            since_ms: context.now_ms,
            settled_at_ms: context.now_ms,
            release_at_ms: None,
        },
        generation: Generation(context.revision.0),
        lost: None,
        migration: None,
        last_use: None,
        handover: 0,
        is_explicit: false,
        first_add_wall_ms: 0,
        egress: None,
        life_cycle: (context.ledger.version() >= LIFE_CYCLE).then(Arc::default),
    }
}

/// What a claim records about its new holder. A plain pod network needs no record.
pub(super) fn last_use(
    context: &Context,
    name: &ClaimName,
    holder: &Allocation,
) -> Option<Arc<LastUse>> {
    let provenance = holder.provenance();
    let is_needed = provenance == Provenance::Defined || !holder.key.is_of_cluster_network();
    // An import may not know the network's name.
    let is_known = context.ledger.version() >= AUDIT && !holder.is_adopted();
    (is_needed && is_known && name.pod().is_some()).then(|| {
        Arc::new(LastUse {
            network: holder.key.network.clone(),
            is_legacy: provenance == Provenance::Legacy,
        })
    })
}

/// The change that makes it.
pub(super) fn made(claim: Claim) -> Change {
    Change::Claim {
        id: claim.id,
        before: None,
        after: Some(Arc::new(claim)),
    }
}

/// A claim is for somebody, and there is one per name. Slots are made by their template alone.
pub(super) fn check_name(context: &Context, name: &ClaimName) -> Result<(), Refusal> {
    match &name.identity {
        ClaimIdentity::Pod(pod) if pod.as_str().is_empty() => {
            let reason = "the pod name of a claim must not be empty";
            return Err(invalid("claim.pod", reason));
        }
        ClaimIdentity::Slot { template, .. } => {
            let reason = format!(
                "{name} is a slot of claim template {template}, and only the template can create slots; change spec.slots of its \
                 IPClaimTemplate object (without one: `berthctl claim template set --slots`)"
            );
            return Err(invalid("claim", reason));
        }
        _ => {}
    }
    match context.ledger.claim_named(name) {
        Some(_) => Err(Refusal::AlreadyExists {
            what: "claim",
            name: name.to_string(),
        }),
        None => Ok(()),
    }
}

/// Whether a policy can ever fire for such a claim, and does not take what it is to keep.
pub(super) fn check_policy(name: &ClaimName, policy: Policy) -> Result<(), Refusal> {
    let reason = match (&name.identity, policy) {
        (ClaimIdentity::Pod(_) | ClaimIdentity::Interface(_), _)
        | (_, Policy::Never | Policy::Ttl { .. }) => return Ok(()),
        (ClaimIdentity::Slot { .. }, Policy::OnScaleDown) => return Ok(()),
        (_, Policy::Delete) if name.has_owner() => return Ok(()),
        (_, Policy::Delete) => {
            "\"delete\" removes a claim when its pod is deleted, but this claim is shared by successive pods; use keep or ttl"
        }
        (_, Policy::OnScaleDown) => {
            "\"scale-down\" works only for StatefulSet pods and claim template slots, not for a key or a virtual machine; use keep or ttl"
        }
    };
    Err(invalid("policy", reason))
}
