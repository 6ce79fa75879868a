//! Resolves strays. A stray is a running sandbox that a node reported after a restore, and that
//! conflicts with the restored ledger.
//!
//! Such conflicts come from changes that were made after the backup, and then lost. Once all nodes
//! have reported, this module makes those changes again, one step at a time.

use super::ReportProcessor;
use super::place::Fit;
use crate::apply::ending::{self, Ending};
use crate::apply::{Context, SETTLE_MS, create_claim, delete_claim, given, recovering};
use crate::command::{ConfirmNode, Live, Word};
use crate::id::{ClaimId, ClaimIdentity, ClaimName, Generation, VSwitchId};
use crate::ledger::Ledger;
use crate::row::{
    AddressState, Allocation, Change, Claim, ClaimState, Phase, Policy, ReportedBind, Stray,
};
use crate::version::V13;
use std::sync::Arc;

/// Takes one step towards resolving a stray, which is a reported sandbox that did not fit the
/// restored ledger. In the end, the stray either becomes a normal allocation or is removed. Returns
/// the step's changes, or `None` if no step is possible now.
pub(crate) fn resolve_stray(context: &Context, stray: &Arc<Stray>) -> Option<Vec<Change>> {
    let ledger = context.ledger;
    if ledger.is_superseded(stray) {
        let mut changes = Vec::new();
        recovering::end_strays(
            context,
            &mut changes,
            std::slice::from_ref(stray),
            SETTLE_MS,
        );
        return Some(changes);
    }
    // A release may have left a tombstone for this sandbox without ending the stray, for example
    // because that release was for the same container ID on another node. An allocation would
    // contradict the tombstone (invariant A8), so the sandbox keeps its addresses as a stray.
    let tombstone = ledger.tombstone(&stray.key);
    if ledger.version() >= V13
        && tombstone
            .is_some_and(|row| row.boot == stray.boot && row.invoked_at_ms >= stray.invoked_at_ms)
    {
        return None;
    }
    let addresses = || stray.addresses.iter().copied();
    if !addresses().all(|address| ledger.stray_holder(address) == Some(stray)) {
        return None;
    }
    let earlier = addresses().find_map(|address| ledger.holder(address));
    if let Some(earlier) = earlier.or_else(|| ledger.allocation(&stray.key)) {
        return end_earlier(context, stray, earlier);
    }
    let vswitch = fitting_vswitch(ledger, stray)?;
    match addresses().find_map(|address| ledger.claim_with(address)) {
        Some(claim) if is_strays_own_claim(ledger, claim, stray) => {
            Some(adopt(context, stray, vswitch, Some(claim)))
        }
        Some(claim) => end_claim(context, stray, claim),
        None => restore_claim(context, stray, vswitch)
            .or_else(|| Some(adopt(context, stray, vswitch, None))),
    }
}

fn end_earlier(context: &Context, stray: &Stray, earlier: &Arc<Allocation>) -> Option<Vec<Change>> {
    // Container IDs are unique only within a node, so the same key on another node may be an
    // unrelated sandbox.
    let is_namesake = earlier.key == stray.key
        && earlier.node != stray.node
        && earlier.addresses != stray.addresses;
    if is_namesake || !context.ledger.is_outdated_by(earlier.generation, stray) {
        return None;
    }
    let mut changes = Vec::new();
    ending::end(context, &mut changes, earlier, Ending::default());
    changes.push(ending::allocation_removal(earlier));
    Some(changes)
}

/// Returns the vSwitch that contains all of the reported sandbox's addresses, provided that they
/// are still withheld for that sandbox.
fn fitting_vswitch(ledger: &Ledger, stray: &Stray) -> Option<VSwitchId> {
    let vswitch = ledger.vswitch_containing(*stray.addresses.first()?)?;
    given::check_families_of_existing(vswitch, &stray.addresses).ok()?;
    let are_kept = stray.addresses.iter().all(|address| {
        given::check_in_range(vswitch, *address).is_ok()
            && matches!(ledger.phase(*address), Phase::Quarantined | Phase::Disputed)
    });
    let lacks_its_eni = stray.details.is_none() && ledger.node(stray.node)?.pool.is_some();
    (are_kept && !lacks_its_eni).then_some(vswitch.id)
}

fn is_strays_own_claim(ledger: &Ledger, claim: &Claim, stray: &Stray) -> bool {
    let is_remembered = |bind: &ReportedBind| {
        ![ReportedBind::OLDEST, ReportedBind::NEWEST].contains(&bind.generation)
    };
    let is_named = match stray.claim() {
        Some(name) => *name == claim.name,
        // The agent reported no claim. The claim may still be this pod's, because an agent is not
        // notified when a claim is created for a running pod.
        None => claim.name.pod().is_some() || !stray.bind().is_some_and(is_remembered),
    };
    is_named
        && (claim.addresses == stray.addresses || has_gained_address(ledger, claim, stray))
        && claim.name.admits(&stray.key, &stray.pod, ledger.version())
}

/// Returns true if the claim gained a second address that is missing from the restored ledger,
/// because the backup is older. The evidence is that the reported sandbox has two addresses. One
/// belongs to the claim. The other belongs to no claim, and is in the IP family that was added to
/// the vSwitch later.
fn has_gained_address(ledger: &Ledger, claim: &Claim, stray: &Stray) -> bool {
    let vswitch = ledger.vswitch(claim.vswitch);
    let template = claim.name.template();
    let template = template.and_then(|name| ledger.claim_template(&name));
    let mut owners = stray
        .addresses
        .iter()
        .filter_map(|at| ledger.claim_with(*at));
    vswitch.is_some_and(|row| row.is_missing_added_family(&claim.addresses))
        && template.is_none_or(|row| row.permits(&stray.addresses))
        && owners.all(|owner| owner.id == claim.id)
}

/// Deletes a restored claim that conflicts with a newer sandbox from a node's report. The conflict
/// shows that the claim was deleted, moved or transferred after the backup. Returns `None` if a pod
/// uses the claim, or if the claim is not older than the sandbox.
fn end_claim(context: &Context, stray: &Stray, claim: &Arc<Claim>) -> Option<Vec<Change>> {
    let is_held = matches!(claim.state, ClaimState::Held { .. });
    if !is_held || !context.ledger.is_outdated_by(claim.generation, stray) {
        return None;
    }
    let mut changes = Vec::new();
    delete_claim::cool(context, &mut changes, claim);
    changes.push(ending::claim_removal(claim));
    Some(changes)
}

/// Returns the changes for the next step in re-creating the claim that a reported sandbox had.
/// Returns `None` if it had no claim, or the claim cannot be re-created.
fn restore_claim(context: &Context, stray: &Stray, vswitch: VSwitchId) -> Option<Vec<Change>> {
    let ledger = context.ledger;
    let name = stray
        .claim()
        .filter(|name| name.admits(&stray.key, &stray.pod, ledger.version()))?;
    let policy = restored_policy(ledger, name, vswitch, stray)?;
    if let Some(moved) = ledger.claim_named(name) {
        return end_claim(context, stray, moved);
    }
    let claim = ClaimId::of(context.revision, 0);
    let disputed = stray.addresses.iter().map(|address| {
        let before = ledger.address_state(*address);
        Change::address(
            vswitch,
            *address,
            before,
            Some(AddressState::Disputed { claim }),
        )
    });
    let mut row = Claim {
        vswitch,
        addresses: stray.addresses.clone(),
        ..create_claim::new_claim(context, claim, name, policy)
    };
    if let Some(life_cycle) = row.life_cycle.as_mut().map(Arc::make_mut) {
        life_cycle.had_holder = true;
        // If the real policy is unknown, the report contains one of these defaults. So mark them as
        // assumed.
        life_cycle.is_policy_assumed = match name.identity {
            ClaimIdentity::Slot { .. } | ClaimIdentity::IpamClaim(_) => false,
            ClaimIdentity::Vm(_) => policy == Policy::Delete,
            _ => policy == Policy::Never,
        };
    }
    Some(
        disputed
            .chain([create_claim::claim_creation(row)])
            .collect(),
    )
}

/// Returns the release policy for a re-created claim. Returns `None` if the claim came from a claim
/// template, but that template no longer exists or no longer allows the claim.
fn restored_policy(
    ledger: &Ledger,
    name: &ClaimName,
    vswitch: VSwitchId,
    stray: &Stray,
) -> Option<Policy> {
    let reported = stray.bind()?.policy;
    let ClaimIdentity::Slot { number, .. } = name.identity else {
        return Some(
            create_claim::check_policy(name, reported).map_or(Policy::Never, |()| reported),
        );
    };
    let template = ledger.claim_template(&name.template()?)?;
    let fits = template.vswitch == vswitch && template.permits(&stray.addresses);
    (number < template.slots && fits).then_some(template.policy)
}

fn adopt(
    context: &Context,
    stray: &Arc<Stray>,
    vswitch: VSwitchId,
    claim: Option<&Arc<Claim>>,
) -> Vec<Change> {
    let command = ConfirmNode {
        node: stray.node,
        word: Word::Report,
        live: Vec::new(),
    };
    let fit = Fit {
        vswitch,
        claim: claim.cloned(),
        ended: Vec::new(),
    };
    // Before cluster version 7, all sandboxes of one report shared a generation, and had no
    // `details`. Such a sandbox needs a new generation of its own.
    let generation = stray
        .details
        .as_ref()
        .map_or(Generation(context.revision.0), |row| row.generation);
    let mut work = ReportProcessor::new(context, &command);
    work.changes.push(Change::Stray {
        node: stray.node,
        key: stray.key.clone(),
        before: Some(stray.clone()),
        after: None,
    });
    work.adopt(&Live::from(&stray.allocation()), fit, generation);
    work.changes
}

impl From<&Allocation> for Live {
    fn from(row: &Allocation) -> Self {
        Self {
            key: (*row.key).clone(),
            boot: row.boot.clone(),
            invoked_at_ms: row.invoked_at_ms,
            pod: row.pod.clone(),
            eni: row.eni.clone(),
            addresses: row.addresses.clone(),
            bind: None,
        }
    }
}

#[cfg(test)]
mod tests;
