//! Shared code for ending an allocation. A dynamic address starts its cooling period before it can
//! be reused. A static address is kept for its claim's next pod.

use super::{Context, FOREIGN_MS, SETTLE_MS, TOMBSTONE_MS, migration, recovering};
use crate::id::{AttachmentKey, BootId, EniId, EthernetAddress, NodeId, VSwitchId};
use crate::legacy;
use crate::planted::{self, Planted};
use crate::row::{AddressState, Allocation, Change, Claim, ClaimState, OnEni, Policy, Tombstone};
use crate::version::V13;
use std::net::IpAddr;
use std::sync::Arc;

/// Options for ending an allocation.
#[derive(Clone, Copy, Default)]
pub(super) struct Ending<'a> {
    /// How long the claim's next pod must wait before it gets the addresses.
    pub(super) settle_ms: u64,
    /// True if the pod is gone from Kubernetes, so that a claim with the policy `Delete` is deleted
    /// too.
    pub(super) pod_gone: bool,
    /// True if the container runtime sent a DEL, and so has removed the pod's interface or is about
    /// to.
    pub(super) by_del: bool,
    /// Addresses that the same command assigns again. Their state is not changed here.
    pub(super) kept: &'a [IpAddr],
    /// True if the node no longer exists, so that the released addresses are not recorded on its
    /// ENI.
    pub(super) node_gone: bool,
    /// Set if the node probed one of the addresses, and another host on the link answered. It holds
    /// the address and that host's MAC address. If the address is dynamic, it is withheld, because
    /// its next pod would have the same conflict.
    pub(super) answered: Option<(IpAddr, EthernetAddress)>,
}

/// Adds the changes that release an allocation's addresses and update its claim. The caller must
/// remove or replace the allocation's own row.
pub(super) fn end(
    context: &Context,
    changes: &mut Vec<Change>,
    allocation: &Arc<Allocation>,
    ending: Ending,
) {
    let claim = allocation
        .claim
        .and_then(|id| context.ledger.claim(id))
        .filter(|_| ending.kept != allocation.addresses);
    if claim.is_some_and(|claim| {
        migration::end_one_sandbox(context, changes, claim, allocation, ending.settle_ms)
    }) {
        return;
    }
    let fires = |claim: &Claim| {
        claim.policy == Policy::Delete && !claim.name.has_owner()
            || planted::has(Planted::StaticReleasedOnDelete)
    };
    // Ignore a conflict on the link for an address on an ENI, because the cloud determines who owns
    // that address.
    let answered = ending.answered.filter(|_| allocation.eni.is_none());
    // If this allocation created the claim, and another host turned out to have the address, delete
    // the claim. The claim was never used, and the pod's next ADD gets another address.
    let is_unused = |claim: &Claim| answered.is_some() && claim.id.0 == allocation.generation.0;
    let ends = |claim: &&Arc<Claim>| fires(claim) && ending.pod_gone || is_unused(claim);
    match claim {
        Some(claim) if !ends(&claim) => {
            let state = AddressState::Held {
                claim: claim.id,
                on: on_its_eni(context, allocation).filter(|_| !ending.node_gone),
            };
            set_address_states(context, changes, allocation, ending.kept, |_| state.clone());
            changes.push(vacate_claim(
                context,
                claim,
                held_state(context, claim, ending.settle_ms),
            ));
        }
        claim => {
            let eni = allocation.eni.as_ref().filter(|_| !ending.node_gone);
            let mut rest = cooling(context, allocation.vswitch, allocation.node, eni);
            if let AddressState::Cooling { until_ms, .. } = &mut rest
                && ending.by_del
                && eni.is_some()
                && is_full_and_exclusive(context, allocation.node)
            {
                *until_ms = (*until_ms).min(context.now_ms.saturating_add(SETTLE_MS));
            }
            let after = |address| match answered {
                Some((taken, by)) if taken == address => foreign(context, by),
                _ => rest.clone(),
            };
            set_address_states(context, changes, allocation, ending.kept, after);
            changes.extend(claim.map(claim_removal));
        }
    }
}

/// Returns true if each pod on the node has its own ENI, and all ENI slots are used.
///
/// On such a node, the next pod can only get an address that was just released, so the cooling
/// period is shortened. That is safe, because no state of the old pod remains on the node once the
/// ENI has been moved out of that pod.
fn is_full_and_exclusive(context: &Context, node: NodeId) -> bool {
    let ledger = context.ledger;
    let Some(node) = ledger.node(node) else {
        return false;
    };
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    pool.is_some_and(|pool| !pool.mode.shares_enis())
        && ledger.eni_slots_used(node.id) >= node.usable_eni_slots()
        && !legacy::never_shortens_cooling(ledger)
}

/// Returns the allocation's ENI, if Berth manages it. A static address stays on that ENI after its
/// pod has ended, until a cloud job removes it.
fn on_its_eni(context: &Context, allocation: &Allocation) -> Option<OnEni> {
    let eni = allocation.eni.as_ref()?;
    let is_ours = context.ledger.eni_named(allocation.node, eni).is_some();
    (is_ours && !legacy::keeps_claims_off_enis(context.ledger)).then(|| OnEni {
        node: allocation.node,
        eni: eni.clone(),
    })
}

/// Returns the change that deletes an allocation's row.
pub(super) fn allocation_removal(allocation: &Arc<Allocation>) -> Change {
    Change::Allocation {
        key: allocation.key.clone(),
        before: Some(allocation.clone()),
        after: None,
    }
}

fn set_address_states(
    context: &Context,
    changes: &mut Vec<Change>,
    allocation: &Allocation,
    kept: &[IpAddr],
    after: impl Fn(IpAddr) -> AddressState,
) {
    for address in allocation
        .addresses
        .iter()
        .filter(|address| !kept.contains(address))
    {
        let before = context.ledger.address_state(*address);
        let after = recovering::unless_contested(context, *address, after(*address));
        changes.push(Change::address(
            allocation.vswitch,
            *address,
            before,
            Some(after),
        ));
    }
}

/// Returns the state of an address that was just released. It cannot be reused until the vSwitch's
/// cooling period has passed, and it stays on its ENI if it has one.
pub(super) fn cooling(
    context: &Context,
    vswitch: VSwitchId,
    node: NodeId,
    eni: Option<&EniId>,
) -> AddressState {
    let vswitch = context.ledger.vswitch(vswitch);
    let cooling_ms = vswitch.map_or(0, |vswitch| {
        if planted::has(Planted::CoolingIgnored) {
            0
        } else {
            vswitch.cooling_ms
        }
    });
    AddressState::Cooling {
        until_ms: context.now_ms.saturating_add(cooling_ms),
        node: eni.map(|_| node),
        eni: eni.cloned(),
    }
}

/// Returns the state for an address that an unknown host on the link uses. The address is withheld
/// for `FOREIGN_MS`, and is probed again before its next use.
fn foreign(context: &Context, by: EthernetAddress) -> AddressState {
    AddressState::Answered {
        by,
        until_ms: context.now_ms.saturating_add(FOREIGN_MS),
    }
}

/// Returns the state of a claim whose pod has just ended. The next pod must wait at least
/// `settle_ms`.
///
/// During a recovery, the wait is never shorter than `SETTLE_MS`. Another pod may have used the
/// address since the backup, and its interface may still exist.
pub(super) fn held_state(context: &Context, claim: &Claim, settle_ms: u64) -> ClaimState {
    let now_ms = context.now_ms;
    let is_doubtful =
        context.ledger.is_recovering() && !legacy::skips_settling_during_recovery(context.ledger);
    let settle_ms = settle_ms.max(if is_doubtful { SETTLE_MS } else { 0 });
    let other_link_ms = claim.migration.as_ref().map_or(0, |row| row.settled_at_ms);
    ClaimState::Held {
        since_ms: now_ms,
        settled_at_ms: now_ms.saturating_add(settle_ms).max(other_link_ms),
        release_at_ms: release_at(context, claim.policy),
    }
}

/// Returns the ledger time at which a TTL that starts now expires, or `None` if the policy has no
/// TTL.
fn release_at(context: &Context, policy: Policy) -> Option<u64> {
    match policy {
        Policy::Ttl { ttl_ms } => Some(context.now_ms.saturating_add(ttl_ms)),
        Policy::Delete | Policy::Never | Policy::OnScaleDown => None,
    }
}

/// Sets a claim's release policy. A new TTL counts from now, unless the claim is still waiting for
/// its first pod.
pub(super) fn set_policy(context: &Context, claim: &mut Claim, policy: Policy) {
    let due_ms = release_at(context, policy).filter(|_| !claim.is_unused());
    if let ClaimState::Held { release_at_ms, .. } = &mut claim.state
        && policy != claim.policy
    {
        *release_at_ms = due_ms;
    }
    claim.policy = policy;
    if claim.is_policy_assumed() {
        claim.life_cycle_mut().is_policy_assumed = false;
    }
}

/// Returns the change that puts a claim into `state` after its pod has ended. It also records that
/// the claim has been used, and by which pod.
pub(super) fn vacate_claim(context: &Context, claim: &Arc<Claim>, state: ClaimState) -> Change {
    let mut after = Claim {
        state,
        migration: None,
        ..(**claim).clone()
    };
    if !legacy::omits_life_cycle(context.ledger) {
        let holder = match &claim.state {
            ClaimState::Bound { key, .. } => context.ledger.allocation(key),
            ClaimState::Held { .. } => None,
        };
        let life_cycle = after.life_cycle_mut();
        life_cycle.had_holder = true;
        life_cycle.bound_at_ms = holder.map_or(context.now_ms, |row| row.bound_at_ms);
        if context.ledger.version() >= V13 {
            let uid = holder.map(|row| row.pod.uid.clone());
            life_cycle.last_uid = uid.filter(|uid| !uid.as_str().is_empty());
        }
        after.record_holder(holder, context.ledger.version());
    }
    claim_change(claim, after)
}

pub(super) fn claim_state_change(claim: &Arc<Claim>, state: ClaimState) -> Change {
    claim_change(claim, claim_in_state(claim, state))
}

/// Returns a copy of the claim, with its state set to `state`.
pub(super) fn claim_in_state(claim: &Claim, state: ClaimState) -> Claim {
    let generation = match &state {
        ClaimState::Bound { generation, .. } => *generation,
        ClaimState::Held { .. } => claim.generation,
    };
    let is_bound = matches!(state, ClaimState::Bound { .. });
    Claim {
        state,
        generation,
        migration: claim.migration.clone().filter(|_| is_bound),
        ..claim.clone()
    }
}

/// Returns the change that replaces a claim's row with `after`.
pub(super) fn claim_change(claim: &Arc<Claim>, after: Claim) -> Change {
    Change::Claim {
        id: claim.id,
        before: Some(claim.clone()),
        after: Some(Arc::new(after)),
    }
}

/// Returns the change that deletes a claim's row.
pub(super) fn claim_removal(claim: &Arc<Claim>) -> Change {
    Change::Claim {
        id: claim.id,
        before: Some(claim.clone()),
        after: None,
    }
}

/// Returns the change that records the interface as deleted (a tombstone). From then on, an ADD for
/// it is refused if it was invoked in the same boot, at or before `invoked_at_ms`.
pub(super) fn tombstone(
    context: &Context,
    key: &Arc<AttachmentKey>,
    boot: &BootId,
    invoked_at_ms: u64,
) -> Change {
    Change::Tombstone {
        key: key.clone(),
        before: context.ledger.tombstone(key).cloned(),
        after: Some(Tombstone {
            key: key.clone(),
            boot: boot.clone(),
            invoked_at_ms,
            expires_at_ms: context.now_ms.saturating_add(TOMBSTONE_MS),
        }),
    }
}
