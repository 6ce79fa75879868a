//! Checks that a request comes from a node's current boot and, if its agent sent it, from the
//! agent's open session.

use super::{Context, invalid};
use crate::command::{Bind, BindClaim, OpenSession, Proof, Release};
use crate::id::{BootId, NodeId, SessionEpoch};
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{Allocation, Fencing, Node, VSwitch};

/// Refuses a request from one of the node's previous boots, or from another machine that uses the
/// node's name. Otherwise a delayed ADD would be recorded as a running pod.
pub(super) fn check_boot(context: &Context, node: &Node, boot: &BootId) -> Result<(), Refusal> {
    match context.ledger.last_session(node.id) {
        Some(row) if row.has_ended(boot) => Err(Refusal::SessionOver {
            node: node.name.clone(),
            reason: format!(
                "has rebooted since this request was sent (its boot id is now {})",
                row.boot
            ),
        }),
        Some(row) if row.refused_boots.contains(boot) => Err(Refusal::SessionOver {
            node: node.name.clone(),
            reason: format!(
                "is another machine (boot ID {}); give this machine its own node name",
                row.boot
            ),
        }),
        _ => Ok(()),
    }
}

/// Refuses to open a session with a new boot ID if another session was opened while this request
/// was pending. Boot IDs have no order, so the request could then be from an earlier boot.
pub(super) fn check_previous_session(
    context: &Context,
    node: &Node,
    command: &OpenSession,
) -> Result<(), Refusal> {
    let last = context.ledger.last_session(node.id);
    match last {
        Some(row) if row.boot != command.boot && command.after != Some(row.epoch) => {
            Err(Refusal::SessionOver {
                node: node.name.clone(),
                reason: format!(
                    "opened a session with another boot id ({}) while this request was pending",
                    row.boot
                ),
            })
        }
        _ => Ok(()),
    }
}

/// Checks an ADD's boot ID and session. An agent must use its node's open session.
///
/// With the fencing mode `lease`, the agent blocks static addresses when its session expires. It
/// can only block addresses that it has seen, so static addresses must then be requested through
/// the agent. This rule lasts for the rest of the boot. After a reboot, it lasts until the old
/// session has expired.
pub(super) fn check_bind(
    context: &Context,
    node: &Node,
    vswitch: &VSwitch,
    command: &Bind,
) -> Result<(), Refusal> {
    check_boot(context, node, &command.boot)?;
    let last = context.ledger.session(node.id);
    let own = last.filter(|row| row.boot == command.boot);
    // A session from the previous boot may still be open, and it counts too. When it expires, the
    // ledger would conclude that this new pod is blocked. That would be wrong, because the old
    // agent never saw the pod.
    let open_session = last.filter(|row| {
        row.expired.is_none() && !legacy::ignores_sessions_of_other_boots(context.ledger)
    });
    let fences = own
        .or(open_session)
        .is_some_and(|row| row.fences_since.is_some());
    match command.session {
        Some(epoch) if own.is_some_and(|row| row.epoch == epoch && row.expired.is_none()) => Ok(()),
        Some(epoch) => Err(session_over_error(context, node, epoch)),
        None if fences
            && command.claim != BindClaim::None
            && vswitch.fencing() == Fencing::Lease =>
        {
            let reason = format!(
                "on node {}, static addresses of vSwitch {} must be requested through berth-agent, because the vSwitch uses fencing \
                 \"lease\"",
                node.name, vswitch.name
            );
            Err(invalid("session_epoch", reason))
        }
        None => Ok(()),
    }
}

fn session_over_error(context: &Context, node: &Node, named: SessionEpoch) -> Refusal {
    let reason = match context.ledger.open_session(node.id) {
        Some(row) => format!(
            "now has session {}, but the request is for session {named}",
            row.epoch
        ),
        None => format!("has no open session (session {named} has ended)"),
    };
    let node = node.name.clone();
    Refusal::SessionOver { node, reason }
}

/// Returns an error unless `epoch` is the node's currently open session.
pub(super) fn check_open(
    context: &Context,
    node: &Node,
    epoch: SessionEpoch,
) -> Result<(), Refusal> {
    if is_open(context, node.id, epoch) {
        Ok(())
    } else {
        Err(session_over_error(context, node, epoch))
    }
}

/// Returns true if `epoch` is the node's currently open session.
fn is_open(context: &Context, node: NodeId, epoch: SessionEpoch) -> bool {
    let open = context.ledger.open_session(node);
    open.is_some_and(|row| row.epoch == epoch)
}

/// Returns the proof that a release can still rely on. An agent's evidence counts only while its
/// session is open. After that, its DEL is treated as a plain DEL, and its report of a missing
/// sandbox is refused.
pub(super) fn effective_proof(context: &Context, command: &Release) -> Result<Proof, Refusal> {
    match command.proof {
        Proof::LinkGone { session } | Proof::Answered { session, .. }
            if !is_open(context, command.node, session) =>
        {
            Ok(Proof::Del)
        }
        Proof::Absent { session } if !is_open(context, command.node, session) => {
            let node = &context.node(command.node)?.row;
            Err(session_over_error(context, node, session))
        }
        proof => Ok(proof),
    }
}

/// Checks the release of a dynamic address whose sandbox the agent cannot find. Without a DEL, a
/// second source is required: Kubernetes must also report that the pod is gone.
pub(super) fn check_absence_confirmed(
    command: &Release,
    allocation: &Allocation,
) -> Result<(), Refusal> {
    let alone = matches!(command.proof, Proof::Absent { .. }) && !command.pod_gone;
    if alone && allocation.claim.is_none() {
        Err(invalid(
            "pod_gone",
            "required: without a CNI DEL, a dynamic address is released only if Kubernetes also reports that its pod is gone; the address \
             stays assigned until then, and no action is needed",
        ))
    } else {
        Ok(())
    }
}

/// Returns true if the container runtime sent this release during one of the node's previous boots.
/// Such a release cannot refer to a running sandbox. If the command names no node, the node `on` is
/// checked.
pub(super) fn is_of_ended_boot(context: &Context, command: &Release, on: NodeId) -> bool {
    let node = if command.node == NodeId(0) {
        on
    } else {
        command.node
    };
    let last = context.ledger.last_session(node);
    command.proof.is_from_runtime() && last.is_some_and(|row| row.has_ended(&command.boot))
}

/// Returns true if the node's session has expired, and this proves that the node has blocked the
/// allocation's static address.
pub(super) fn is_fenced_by_expiry(context: &Context, holder: &Allocation) -> bool {
    let session = context.ledger.session(holder.node);
    let vswitch = context.ledger.vswitch(holder.vswitch);
    let claim = holder.claim.unwrap_or_default();
    session
        .filter(|_| !context.ledger.is_unknown_to_agent(holder))
        .zip(vswitch)
        .is_some_and(|(session, vswitch)| session.proves_fenced(holder.generation, claim, vswitch))
}

/// Returns true if the allocation's sandbox may still be running, although another boot (`boot`)
/// now uses the node's name. That is the case if the two boots have different IP addresses, because
/// one machine may then be a clone of the other.
pub(super) fn may_run_beside(context: &Context, row: &Allocation, boot: &BootId) -> bool {
    row.boot != *boot
        && context
            .ledger
            .node(row.node)
            .is_some_and(|node| node.may_run_side_by_side(&row.boot, boot))
}
