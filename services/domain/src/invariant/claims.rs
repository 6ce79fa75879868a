//! The invariant that a claim's addresses go only to the pods that it is for (A3).

use super::{Violation, violation};
use crate::address::contains_address;
use crate::command::{Bind, BindClaim};
use crate::event::EventGroup;
use crate::id::ClaimIdentity;
use crate::ledger::Ledger;
use crate::row::{AddressState, Allocation, Change, Claim, ClaimState};
use std::collections::BTreeMap;

/// Checks that each claim's addresses are either kept for it or assigned to its pod, and belong to
/// nothing else (invariant A3). The pod must match the claim's name, and a slot must belong to an
/// existing claim template.
pub(super) fn claims_own_their_addresses(ledger: &Ledger) -> Result<(), Violation> {
    let mut owners = BTreeMap::new();
    for claim in ledger.claims() {
        for address in &claim.addresses {
            if let Some(other) = owners.insert(*address, claim.id) {
                return violation(
                    "A3",
                    format!("{address} belongs to two claims, {other} and {}", claim.id),
                );
            }
            let state = ledger.address_state(*address);
            if !state.is_some_and(|state| state_matches_claim(claim, &state)) {
                return violation(
                    "A3",
                    format!(
                        "claim {} lists {address}, but the address is not recorded as belonging to it",
                        claim.name
                    ),
                );
            }
        }
        if ledger.claim_named(&claim.name).map(|found| found.id) != Some(claim.id) {
            return violation(
                "A3",
                format!(
                    "claim {} is missing from the index of claim names",
                    claim.name
                ),
            );
        }
        if !has_its_template(ledger, claim) {
            let what = format!("slot {} does not belong to any claim template", claim.name);
            return violation("A3", what);
        }
        if let ClaimState::Bound { key, .. } = &claim.state {
            let holder = ledger.allocation(key);
            if !holder.is_some_and(|holder| is_own(ledger, claim, holder)) {
                return violation(
                    "A3",
                    format!(
                        "claim {} is held by pod interface {key}, which is missing or not entitled to it",
                        claim.name
                    ),
                );
            }
        }
    }
    claims_list_their_users(ledger)
}

fn state_matches_claim(claim: &Claim, state: &AddressState) -> bool {
    match (&claim.state, state) {
        (
            ClaimState::Held { .. },
            AddressState::Held { claim: by, .. } | AddressState::Disputed { claim: by },
        ) => *by == claim.id,
        // A cloud job is moving the address, and returns it to the claim afterwards.
        (
            ClaimState::Held { .. },
            AddressState::Reserved { .. } | AddressState::Releasing { .. },
        ) => true,
        (
            ClaimState::Bound {
                key,
                generation,
                node,
            },
            AddressState::Bound {
                key: by,
                generation: of,
                node: at,
            },
        ) => (key, generation, node) == (by, of, at),
        _ => false,
    }
}

fn is_own(ledger: &Ledger, claim: &Claim, holder: &Allocation) -> bool {
    holder.claim == Some(claim.id)
        && holder.addresses == claim.addresses
        && claim
            .name
            .admits(&holder.key, &holder.pod, ledger.version())
}

fn has_its_template(ledger: &Ledger, claim: &Claim) -> bool {
    let ClaimIdentity::Slot { number, .. } = &claim.name.identity else {
        return true;
    };
    let template = claim
        .name
        .template()
        .and_then(|name| ledger.claim_template(&name));
    template.is_some_and(|row| {
        *number < row.slots && row.vswitch == claim.vswitch && row.permits(&claim.addresses)
    })
}

/// Checks that an ADD got a claim only if its pod was entitled to that claim (invariant A3).
/// Depending on the kind of claim, the pod's name, workload, key or owning object must match.
///
/// `was` is the ledger before the ADD, and `group` has the ADD's changes.
pub fn claim_given_to_entitled_pod(
    was: &Ledger,
    bind: &Bind,
    group: &EventGroup,
) -> Result<(), Violation> {
    for change in &group.changes {
        let Change::Claim {
            after: Some(claim), ..
        } = change
        else {
            continue;
        };
        if !matches!(&claim.state, ClaimState::Bound { key, .. } if *key == bind.key) {
            continue;
        }
        let is_entitled = match (&claim.name.identity, &bind.claim) {
            (ClaimIdentity::Pod(pod), _) => *pod == bind.pod.name,
            (ClaimIdentity::Interface(of), _) => of.pod == bind.pod.name,
            (ClaimIdentity::Slot { .. }, BindClaim::Slot { workload, .. }) => {
                let template = claim
                    .name
                    .template()
                    .and_then(|name| was.claim_template(&name));
                template.is_some_and(|row| row.workload == *workload)
            }
            (ClaimIdentity::Key(own), BindClaim::Key { key, .. }) => own == key,
            (_, BindClaim::Owned { name, .. }) => name.has_owner() && *name == claim.name,
            _ => false,
        };
        if !is_entitled || !claim.name.admits(&bind.key, &bind.pod, was.version()) {
            let what = format!(
                "claim {} was given to pod interface {}, which is not entitled to it",
                claim.name, bind.key
            );
            return violation("A3", what);
        }
    }
    Ok(())
}

fn claims_list_their_users(ledger: &Ledger) -> Result<(), Violation> {
    for node in ledger.nodes() {
        for allocation in ledger.node_allocations(node.id) {
            // Skip the inactive sandbox of a live migration, which invariant A1 checks.
            let Some(id) = allocation.claim.filter(|_| !allocation.is_standby) else {
                continue;
            };
            let claim = ledger.claim(id).map(|claim| &claim.state);
            if !matches!(claim, Some(ClaimState::Bound { key, .. }) if *key == allocation.key) {
                return violation(
                    "A3",
                    format!(
                        "pod interface {} refers to claim {id}, but does not hold that claim",
                        allocation.key
                    ),
                );
            }
        }
    }
    for vswitch in ledger.vswitches() {
        for (address, state) in ledger.addresses(vswitch.id) {
            if let AddressState::Held { claim, .. } | AddressState::Disputed { claim } = state
                && !ledger
                    .claim(claim)
                    .is_some_and(|claim| contains_address(&claim.addresses, address))
            {
                return violation(
                    "A3",
                    format!("{address} is held for claim {claim}, but that claim does not list it"),
                );
            }
        }
    }
    Ok(())
}
