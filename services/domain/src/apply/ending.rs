//! How an allocation ends: a dynamic address cools, a static one is kept for its claim.

use super::{Context, FOREIGN_MS, SETTLE_MS, TOMBSTONE_MS, migration, recovering};
use crate::id::{AttachmentKey, BootId, EniId, EthernetAddress, NodeId, VSwitchId};
use crate::planted::{self, Planted};
use crate::row::{AddressState, Allocation, Change, Claim, ClaimState, OnEni, Policy, Tombstone};
use crate::version::{LIFE_CYCLE, MACHINES, STATIC};
use std::net::IpAddr;
use std::sync::Arc;

/// What is special about an ending.
#[derive(Clone, Copy, Default)]
pub(super) struct Ending<'a> {
    /// The claim's next holder may bind so much later.
    pub(super) settle_ms: u64,
    /// A `Delete` claim ends with it.
    pub(super) pod_gone: bool,
    /// Its runtime says so, and has taken the interface out of the pod or is about to.
    pub(super) by_del: bool,
    /// These are bound anew in the same command, so they are left alone.
    pub(super) kept: &'a [IpAddr],
    /// No ENI carries a cooling address on: the node is gone.
    pub(super) node_gone: bool,
    /// For this address a host on the node's link answers, so that its next holder would share it.
    pub(super) answered: Option<(IpAddr, EthernetAddress)>,
}

/// Ends an allocation: its addresses, its claim and its row. A row that is replaced in the same command is `replaced`.
pub(super) fn end(
    context: &Context,
    changes: &mut Vec<Change>,
    allocation: &Arc<Allocation>,
    ending: Ending,
) {
    let claim = allocation.claim.and_then(|id| context.ledger.claim(id));
    let claim = claim.filter(|_| ending.kept != allocation.addresses);
    if claim.is_some_and(|claim| {
        migration::leave(context, changes, (claim, allocation), ending.settle_ms)
    }) {
        return;
    }
    let fires = |claim: &Claim| {
        claim.policy == Policy::Delete && !claim.name.has_owner()
            || planted::has(Planted::StaticReleasedOnDelete)
    };
    // Where it stands on an ENI the cloud knows whose it is.
    let answered = ending.answered.filter(|_| allocation.eni.is_none());
    // A claim that this very bind has made was nobody's yet: the pod's next one has another address.
    let is_unused = |claim: &Claim| answered.is_some() && claim.id.0 == allocation.generation.0;
    let ends = |claim: &&Arc<Claim>| fires(claim) && ending.pod_gone || is_unused(claim);
    match claim {
        Some(claim) if !ends(&claim) => {
            let state = AddressState::Held {
                claim: claim.id,
                on: on_its_eni(context, allocation).filter(|_| !ending.node_gone),
            };
            pass(context, changes, allocation, ending.kept, |_| state.clone());
            changes.push(vacated(
                context,
                claim,
                held(context, claim, ending.settle_ms),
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
            pass(context, changes, allocation, ending.kept, after);
            changes.extend(claim.map(removed));
        }
    }
}

/// There the next pod can get no other address, and the ENI's move out of the old pod leaves nothing of that pod on the node.
fn is_full_and_exclusive(context: &Context, node: NodeId) -> bool {
    let ledger = &context.ledger;
    let Some(node) = ledger.node(node).filter(|_| ledger.version() >= MACHINES) else {
        return false;
    };
    let pool = node.pool.and_then(|id| ledger.node_pool(id));
    pool.is_some_and(|pool| !pool.mode.shares())
        && ledger.eni_slots_used(node.id) >= node.usable_eni_slots()
}

/// Where a static address stays: on an ENI of ours it does until a job takes it off.
fn on_its_eni(context: &Context, allocation: &Allocation) -> Option<OnEni> {
    let eni = allocation.eni.as_ref()?;
    let is_ours = context.ledger.eni_named(allocation.node, eni).is_some();
    (is_ours && context.ledger.version() >= STATIC).then(|| OnEni {
        node: allocation.node,
        eni: eni.clone(),
    })
}

/// The change that takes an allocation's row away.
pub(super) fn row_removed(allocation: &Arc<Allocation>) -> Change {
    Change::Allocation {
        key: allocation.key.clone(),
        before: Some(allocation.clone()),
        after: None,
    }
}

fn pass(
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

/// Rest from now on, as long as the vSwitch says; on its ENI if it has one.
pub(super) fn cooling(
    context: &Context,
    vswitch: VSwitchId,
    node: NodeId,
    eni: Option<&EniId>,
) -> AddressState {
    let vswitch = context.ledger.vswitch(vswitch);
    let cooling_ms = vswitch.map_or(0, |vswitch| match planted::has(Planted::CoolingIgnored) {
        true => 0,
        false => vswitch.cooling_ms,
    });
    AddressState::Cooling {
        until_ms: context.now_ms.saturating_add(cooling_ms),
        node: eni.map(|_| node),
        eni: eni.cloned(),
    }
}

/// Not given out until the link is worth being asked anew.
fn foreign(context: &Context, by: EthernetAddress) -> AddressState {
    AddressState::Answered {
        by,
        until_ms: context.now_ms.saturating_add(FOREIGN_MS),
    }
}

/// A claim whose holder is gone. While a recovery is open its address may have had a later user that nobody remembers, so it settles
/// whatever proves the end.
pub(super) fn held(context: &Context, claim: &Claim, settle_ms: u64) -> ClaimState {
    let now_ms = context.now_ms;
    let is_doubtful = context.ledger.version() >= MACHINES && context.ledger.is_recovering();
    let settle_ms = settle_ms.max(if is_doubtful { SETTLE_MS } else { 0 });
    let other_link_ms = claim.migration.as_ref().map_or(0, |row| row.settled_at_ms);
    ClaimState::Held {
        since_ms: now_ms,
        settled_at_ms: now_ms.saturating_add(settle_ms).max(other_link_ms),
        release_at_ms: release_at(context, claim.policy),
    }
}

/// When a policy ends a claim by time whose clock begins now.
fn release_at(context: &Context, policy: Policy) -> Option<u64> {
    match policy {
        Policy::Ttl { ttl_ms } => Some(context.now_ms.saturating_add(ttl_ms)),
        Policy::Delete | Policy::Never | Policy::OnScaleDown => None,
    }
}

/// Gives a claim a policy. A new TTL counts from now, unless the claim still waits for its first holder.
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

/// The change by which a claim loses its holder, and remembers that it had one.
pub(super) fn vacated(context: &Context, claim: &Arc<Claim>, state: ClaimState) -> Change {
    let mut after = Claim {
        state,
        migration: None,
        ..(**claim).clone()
    };
    if context.ledger.version() >= LIFE_CYCLE {
        let holder = match &claim.state {
            ClaimState::Bound { key, .. } => context.ledger.allocation(key),
            ClaimState::Held { .. } => None,
        };
        let life_cycle = after.life_cycle_mut();
        life_cycle.had_holder = true;
        life_cycle.bound_at_ms = holder.map_or(context.now_ms, |row| row.bound_at_ms);
        after.remember(holder, context.ledger.version());
    }
    changed(claim, after)
}

pub(super) fn replaced(claim: &Arc<Claim>, state: ClaimState) -> Change {
    let generation = match &state {
        ClaimState::Bound { generation, .. } => *generation,
        ClaimState::Held { .. } => claim.generation,
    };
    let is_bound = matches!(state, ClaimState::Bound { .. });
    let after = Claim {
        state,
        generation,
        migration: claim.migration.clone().filter(|_| is_bound),
        ..(**claim).clone()
    };
    changed(claim, after)
}

/// The change of anything of a claim.
pub(super) fn changed(claim: &Arc<Claim>, after: Claim) -> Change {
    Change::Claim {
        id: claim.id,
        before: Some(claim.clone()),
        after: Some(Arc::new(after)),
    }
}

/// The change that ends a claim.
pub(super) fn removed(claim: &Arc<Claim>) -> Change {
    Change::Claim {
        id: claim.id,
        before: Some(claim.clone()),
        after: None,
    }
}

/// The change that remembers a DEL: what was invoked earlier in that boot comes too late.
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
