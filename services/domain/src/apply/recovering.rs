//! Shared logic for recoveries, such as a restore from a backup. It decides what is refused while a
//! recovery is open, and when the recovery closes. It also removes strays, which are reported
//! sandboxes that did not fit the restored ledger.

use super::Context;
use super::ending;
use crate::id::{AttachmentKey, EniNumber, NodeId, PodIdentity};
use crate::ledger::CloudGate;
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{AddressState, Change, Claim, ClaimState, Eni, Recovery, Stray, UNKNOWN_NODES};
use std::net::IpAddr;
use std::sync::Arc;

/// Returns an error while a recovery is open, because an address that looks free may be in use.
pub(super) fn check_not_recovering(context: &Context) -> Result<(), Refusal> {
    match context.ledger.recoveries.open() {
        Some(recovery) => {
            Err(recovery.refusal(|node| context.ledger.node(node).map(|node| node.name.clone())))
        }
        None => Ok(()),
    }
}

/// Returns an error while a recovery is open, or if the recovery closed without a report from this
/// node. In both cases, pods may be using addresses on the node's ENIs that look unused in the
/// ledger.
pub(super) fn check_node_reported(context: &Context, node: NodeId) -> Result<(), Refusal> {
    check_not_recovering(context)?;
    match context.ledger.unreported_nodes().find(|row| row.id == node) {
        Some(row) => Err(Refusal::Recovering {
            waiting: 1,
            first: row.name.to_string(),
        }),
        None => Ok(()),
    }
}

/// Refuses a cloud job for an ENI that must not be changed yet, because its row may be outdated
/// after a recovery (see [`CloudGate`]).
///
/// A job would also tie up its addresses. If the node later reported pods with those addresses, the
/// ledger could not give them to those pods.
pub(super) fn check_may_change_eni(
    context: &Context,
    node: NodeId,
    eni: Option<EniNumber>,
) -> Result<(), Refusal> {
    if context.ledger.may_change(node, eni) || legacy::has_no_cloud_gate(context.ledger) {
        return Ok(());
    }
    Err(Refusal::InUse {
        what: "cluster",
        name: context.ledger.cluster().to_string(),
        by: CloudGate::CLOSED.into(),
    })
}

/// Refuses to detach or delete an ENI if a node has reported a running pod on it. This applies even
/// if the ledger does not list any of that pod's addresses on the ENI.
pub(super) fn check_no_unlisted_pod(context: &Context, eni: &Eni) -> Result<(), Refusal> {
    if !context.ledger.has_unlisted_pod(eni) || legacy::jobs_ignore_reported_pods(context.ledger) {
        return Ok(());
    }
    let by = "a node has reported a pod on it; see `berthctl recover status`".into();
    Err(Refusal::InUse {
        what: "ENI",
        name: eni.number.to_string(),
        by,
    })
}

/// Returns the change that marks a node as having reported its pods in the current recovery. The
/// [`CloudGate`] then allows changes to that node's ENIs. Only nodes in a pool get this mark.
pub(super) fn record_node_report(context: &Context, id: NodeId) -> Option<Change> {
    let before = context
        .ledger
        .node(id)
        .filter(|row| row.pool.is_some() && !legacy::has_no_cloud_gate(context.ledger))?;
    let reported_in = Some(context.ledger.recovery()?.began);
    super::edit_node(before, |node| node.reported_in = reported_in)
}

/// Marks the node as having reported, and closes the recovery if it was the last one. Addresses
/// that no node reported become available again, without any change to their rows.
pub(super) fn mark_reported(context: &Context, changes: &mut Vec<Change>, node: NodeId) {
    let Some(recovery) = context.ledger.recovery() else {
        return;
    };
    if !recovery.waiting.contains(&node) {
        return;
    }
    changes.push(Change::OwedReport {
        node,
        before: true,
        after: false,
    });
    if recovery.is_open() && recovery.waiting.len() == 1 {
        let mut before = (**recovery).clone();
        before.waiting.clear();
        changes.push(close_recovery(context, before));
    }
}

/// If a recovery in the running cluster has waited too long for the nodes' reports, returns the
/// change that closes it.
pub(super) fn time_out(context: &Context) -> Option<Change> {
    let recovery = context.ledger.recoveries.open()?;
    recovery
        .is_overdue(context.now_ms)
        .then(|| close_recovery(context, (**recovery).clone()))
}

fn close_recovery(context: &Context, before: Recovery) -> Change {
    let mut after = before.clone();
    after.closed = Some(context.revision);
    after.waiting.remove(&UNKNOWN_NODES);
    Change::Recovery {
        before: Some(Arc::new(before)),
        after: Some(Arc::new(after)),
    }
}

/// If a recovery is open, makes it wait for this newly registered node too. The node may have
/// joined after the backup, and may already run pods.
pub(super) fn require_report(context: &Context, changes: &mut Vec<Change>, node: NodeId) {
    if context.ledger.recoveries.open().is_some() {
        changes.push(Change::OwedReport {
            node,
            before: false,
            after: true,
        });
    }
}

/// Returns `state`, unless a node has reported a sandbox that still uses the address. In that case
/// the address is withheld instead, as `Disputed` if it belongs to a claim and as `Quarantined`
/// otherwise.
pub(super) fn unless_contested(
    context: &Context,
    address: IpAddr,
    state: AddressState,
) -> AddressState {
    match state {
        state if !context.ledger.is_contested(address) => state,
        AddressState::Held { claim, .. } => AddressState::Disputed { claim },
        _ => AddressState::Quarantined {
            since: context.revision,
        },
    }
}

/// Removes these strays (reported sandboxes that did not fit the restored ledger). An address that
/// no other stray uses then starts its cooling period, or returns to its claim.
pub(super) fn end_strays(
    context: &Context,
    changes: &mut Vec<Change>,
    strays: &[Arc<Stray>],
    settle_ms: u64,
) {
    let ends = |other: &Arc<Stray>| strays.iter().any(|stray| stray == other);
    let mut claims: Vec<Arc<Claim>> = Vec::new();
    let mut seen: Vec<IpAddr> = Vec::new();
    for stray in strays {
        changes.push(Change::Stray {
            node: stray.node,
            key: stray.key.clone(),
            before: Some(stray.clone()),
            after: None,
        });
        for address in &stray.addresses {
            let others = context
                .ledger
                .recoveries
                .at(*address)
                .any(|other| !ends(other));
            if !others && !seen.contains(address) {
                seen.push(*address);
                let claim = release(context, changes, *address);
                claims
                    .extend(claim.filter(|claim| claims.iter().all(|known| known.id != claim.id)));
            }
        }
    }
    for claim in claims {
        let own = strays.iter().any(|stray| {
            let uses = |at| stray.addresses.contains(at);
            claim.addresses.iter().any(uses)
                && is_own_claim(context, &claim, &stray.key, &stray.pod)
        });
        changes.extend(delay_next_holder(context, &claim, own, settle_ms));
    }
}

/// Stops withholding an address that no reported sandbox uses any more. Returns the claim that gets
/// the address back, if any.
fn release(context: &Context, changes: &mut Vec<Change>, address: IpAddr) -> Option<Arc<Claim>> {
    let ledger = context.ledger;
    let vswitch = ledger.vswitch_containing(address)?.id;
    let so_far = changes.iter().rev().find_map(|change| match change {
        Change::Address {
            address: changed,
            after,
            ..
        } if *changed == address => Some(after.clone()),
        _ => None,
    });
    let before = so_far.unwrap_or_else(|| ledger.address_state(address))?;
    let (after, claim) = match &before {
        AddressState::Quarantined { .. } => {
            (ending::cooling(context, vswitch, NodeId(0), None), None)
        }
        AddressState::Disputed { claim } => (
            AddressState::Held {
                claim: *claim,
                on: None,
            },
            ledger.claim(*claim).cloned(),
        ),
        _ => return None,
    };
    changes.push(Change::address(vswitch, address, Some(before), Some(after)));
    claim
}

/// Returns the change that makes a claim's next pod wait. Call this when a sandbox has ended that
/// was reported at the claim's address after a restore. The wait is needed because that sandbox's
/// interface may outlive its DEL.
///
/// If `own` is true, the sandbox was the claim's own pod, so the claim's TTL restarts too.
pub(super) fn delay_next_holder(
    context: &Context,
    claim: &Arc<Claim>,
    own: bool,
    settle_ms: u64,
) -> Option<Change> {
    let ClaimState::Held {
        since_ms,
        settled_at_ms: earlier_ms,
        release_at_ms,
    } = claim.state
    else {
        return None;
    };
    let mut state = ending::held_state(context, claim, settle_ms);
    if let ClaimState::Held {
        since_ms: since,
        settled_at_ms,
        release_at_ms: release,
    } = &mut state
    {
        *settled_at_ms = earlier_ms.max(*settled_at_ms);
        if !own {
            *since = since_ms;
            *release = release_at_ms;
        }
    }
    (state != claim.state).then(|| {
        if own {
            ending::vacate_claim(context, claim, state)
        } else {
            ending::claim_state_change(claim, state)
        }
    })
}

/// Returns true if the claim's name allows this sandbox to use it.
pub(super) fn is_own_claim(
    context: &Context,
    claim: &Claim,
    key: &AttachmentKey,
    pod: &PodIdentity,
) -> bool {
    claim.name.admits(key, pod, context.ledger.version())
}

/// Checks whether, after a restore, a node has reported a sandbox that uses one of these addresses.
/// If so, returns a description of that sandbox. The sandbox `own` is ignored.
pub(super) fn other_user(
    context: &Context,
    addresses: &[IpAddr],
    own: Option<&AttachmentKey>,
) -> Option<String> {
    let strays = addresses
        .iter()
        .flat_map(|at| context.ledger.recoveries.at(*at));
    let other = strays.into_iter().find(|stray| Some(&*stray.key) != own)?;
    let container = &other.key.container;
    Some(match context.ledger.node(other.node) {
        Some(node) => format!(
            "pod sandbox {container} on node {}, as that node reported after the restore",
            node.name
        ),
        None => format!("pod sandbox {container}, as its node reported after the restore"),
    })
}
