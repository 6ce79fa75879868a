//! What an open recovery forbids, how it closes, and what becomes of strays.

use super::Context;
use super::ending;
use crate::id::{AttachmentKey, EniNumber, NodeId, PodIdentity};
use crate::ledger::CloudGate;
use crate::outcome::Refusal;
use crate::row::{
    AddressState, Change, Claim, ClaimState, Eni, Node, Recovery, Stray, UNKNOWN_NODES,
};
use crate::version::INTEGRITY;
use std::net::IpAddr;
use std::sync::Arc;

/// Refuses while a recovery is open: what counts as free may be in use.
pub(super) fn none_open(context: &Context) -> Result<(), Refusal> {
    match context.ledger.recoveries.open() {
        Some(recovery) => {
            Err(recovery.refusal(|node| context.ledger.node(node).map(|node| node.name.clone())))
        }
        None => Ok(()),
    }
}

/// Also refuses while this node is silent after a recovery: what looks idle on its ENIs may be in use.
pub(super) fn has_reported(context: &Context, node: NodeId) -> Result<(), Refusal> {
    none_open(context)?;
    match context.ledger.silent_nodes().find(|row| row.id == node) {
        Some(row) => Err(Refusal::Recovering {
            waiting: 1,
            first: row.name.to_string(),
        }),
        None => Ok(()),
    }
}

/// Refuses a job that the [`CloudGate`] would hold back. It would keep its addresses from a node's late report.
pub(super) fn may_change(
    context: &Context,
    node: NodeId,
    eni: Option<EniNumber>,
) -> Result<(), Refusal> {
    if context.ledger.version() < INTEGRITY || context.ledger.may_change(node, eni) {
        return Ok(());
    }
    Err(Refusal::InUse {
        what: "cluster",
        name: context.ledger.cluster().to_string(),
        by: CloudGate::CLOSED.into(),
    })
}

/// Refuses to detach an ENI that a reported pod uses, although the ledger has none of that pod's addresses on it.
pub(super) fn has_no_unlisted_pod(context: &Context, eni: &Eni) -> Result<(), Refusal> {
    if context.ledger.version() < INTEGRITY || !context.ledger.has_unlisted_pod(eni) {
        return Ok(());
    }
    let by = "a node has reported a pod on it; see `berthctl recover status`".into();
    Err(Refusal::InUse {
        what: "ENI",
        name: eni.number.to_string(),
        by,
    })
}

/// The change that records a node's own report, for the [`CloudGate`].
pub(super) fn reported(context: &Context, id: NodeId) -> Option<Change> {
    let before = context
        .ledger
        .node(id)
        .filter(|row| row.pool.is_some() && context.ledger.version() >= INTEGRITY)?;
    let reported_in = Some(context.ledger.recovery()?.began);
    (before.reported_in != reported_in).then(|| Change::Node {
        id,
        before: Some(before.clone()),
        after: Some(Arc::new(Node {
            reported_in,
            ..(**before).clone()
        })),
    })
}

/// The node has said its word. With the last one the recovery closes: what nobody named is what it was before, free or
/// never used, without a change of its own.
pub(super) fn settle(context: &Context, changes: &mut Vec<Change>, node: NodeId) {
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
        changes.push(closed(context, before));
    }
}

/// Closes a recovery in place whose time is over.
pub(super) fn time_out(context: &Context) -> Option<Change> {
    let recovery = context.ledger.recoveries.open()?;
    recovery
        .is_overdue(context.now_ms)
        .then(|| closed(context, (**recovery).clone()))
}

fn closed(context: &Context, before: Recovery) -> Change {
    let mut after = before.clone();
    after.closed = Some(context.revision);
    after.waiting.remove(&UNKNOWN_NODES);
    Change::Recovery {
        before: Some(Arc::new(before)),
        after: Some(Arc::new(after)),
    }
}

/// A node that comes while a recovery is open may have pods of the old cluster.
pub(super) fn owes(context: &Context, changes: &mut Vec<Change>, node: NodeId) {
    if context.ledger.recoveries.open().is_some() {
        changes.push(Change::OwedReport {
            node,
            before: false,
            after: true,
        });
    }
}

/// What becomes of an address that nobody is to have any more: somebody may live there all the same.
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

/// The strays end: with the last one of an address it rests, or is its claim's again.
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
            claim.addresses.iter().any(uses) && is_own(context, &claim, &stray.key, &stray.pod)
        });
        changes.extend(settled(context, &claim, own, settle_ms));
    }
}

/// An address that no stray uses any more; the claim that it is kept for.
fn release(context: &Context, changes: &mut Vec<Change>, address: IpAddr) -> Option<Arc<Claim>> {
    let ledger = context.ledger;
    let vswitch = ledger.vswitch_containing(address)?.id;
    let so_far = changes.iter().rev().find_map(|change| match change {
        Change::Address {
            address: of, after, ..
        } if *of == address => Some(after.clone()),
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

/// Who used a claim's address beside the ledger is gone, and its link may outlive its DEL, as any holder's. If it was the
/// claim's `own` pod, the claim had a holder until now: its time begins anew.
pub(super) fn settled(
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
    let mut state = ending::held(context, claim, settle_ms);
    if let ClaimState::Held {
        since_ms: since,
        settled_at_ms,
        release_at_ms: release,
    } = &mut state
    {
        *settled_at_ms = earlier_ms.max(*settled_at_ms);
        if !own {
            (*since, *release) = (since_ms, release_at_ms);
        }
    }
    (state != claim.state).then(|| {
        if own {
            ending::vacated(context, claim, state)
        } else {
            ending::replaced(claim, state)
        }
    })
}

/// Whether a sandbox is of the pod that the claim is for.
pub(super) fn is_own(
    context: &Context,
    claim: &Claim,
    key: &AttachmentKey,
    pod: &PodIdentity,
) -> bool {
    claim.name.admits(key, pod, context.ledger.version())
}

/// Who else lives at an address, in words.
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
