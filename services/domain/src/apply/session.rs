//! Whose word counts for a node: its agent's in the session that is open, and nobody's of a boot that is over.

use super::{Context, invalid};
use crate::command::{Bind, BindClaim, OpenSession, Proof, Release};
use crate::id::{BootId, NodeId, SessionEpoch};
use crate::outcome::Refusal;
use crate::row::{Allocation, Fencing, Node, VSwitch};
use crate::version::MACHINES;

/// What comes of a boot that is over comes too late: bound now it would pass for what lives.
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

/// Another session was opened since the call for this one was received.
pub(super) fn check_follows(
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

/// An agent asks in its node's session. Where sessions fence, static addresses are bound through the agent alone for the rest of the
/// boot, and in a later boot until the session has ended: it could not fence what it does not know of.
pub(super) fn check_bind(
    context: &Context,
    node: &Node,
    vswitch: &VSwitch,
    command: &Bind,
) -> Result<(), Refusal> {
    check_boot(context, node, &command.boot)?;
    let last = context.ledger.session(node.id);
    let own = last.filter(|row| row.boot == command.boot);
    // The end of another boot's session would pass for the silence of what its agent has never heard of.
    let knows_others = context.ledger.version() >= MACHINES;
    let speaks = last.filter(|row| knows_others && row.expired.is_none());
    let fences = own.or(speaks).is_some_and(|row| row.fences_since.is_some());
    match command.session {
        Some(epoch) if own.is_some_and(|row| row.epoch == epoch && row.expired.is_none()) => Ok(()),
        Some(epoch) => Err(over(context, node, epoch)),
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

fn over(context: &Context, node: &Node, named: SessionEpoch) -> Refusal {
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

/// The session is the one in which the node's agent speaks now.
pub(super) fn check_open(
    context: &Context,
    node: &Node,
    epoch: SessionEpoch,
) -> Result<(), Refusal> {
    match is_open(context, node.id, epoch) {
        true => Ok(()),
        false => Err(over(context, node, epoch)),
    }
}

/// Whether this session is the one in which a node's agent speaks now.
fn is_open(context: &Context, node: NodeId, epoch: SessionEpoch) -> bool {
    let open = context.ledger.open_session(node);
    open.is_some_and(|row| row.epoch == epoch)
}

/// What a release proves. The word of an agent whose session is over is void; its DEL is worth what a shim's is.
pub(super) fn heard(context: &Context, command: &Release) -> Result<Proof, Refusal> {
    match command.proof {
        Proof::LinkGone { session } | Proof::Answered { session, .. }
            if !is_open(context, command.node, session) =>
        {
            Ok(Proof::Del)
        }
        Proof::Absent { session } if !is_open(context, command.node, session) => {
            let node = &context.node(command.node)?.row;
            Err(over(context, node, session))
        }
        proof => Ok(proof),
    }
}

/// A dynamic address is freed without a DEL by two witnesses only: the agent misses the sandbox, and the facts its pod.
pub(super) fn check_witnesses(command: &Release, allocation: &Allocation) -> Result<(), Refusal> {
    let alone = matches!(command.proof, Proof::Absent { .. }) && !command.pod_gone;
    match alone && allocation.claim.is_none() {
        false => Ok(()),
        true => Err(invalid(
            "pod_gone",
            "required: without a CNI DEL, a dynamic address is released only if Kubernetes also reports that its pod is gone; the address \
             stays assigned until then, and no action is needed",
        )),
    }
}

/// Whether a DEL comes of a boot that is over. What lives has another one, so there is nothing left for it to end.
pub(super) fn is_of_ended_boot(context: &Context, command: &Release, on: NodeId) -> bool {
    let node = if command.node == NodeId(0) {
        on
    } else {
        command.node
    };
    let last = context.ledger.last_session(node);
    command.proof.is_a_runtimes() && last.is_some_and(|row| row.has_ended(&command.boot))
}

/// Whether the end of its node's session proves that a static holder is silent.
pub(super) fn is_silenced(context: &Context, holder: &Allocation) -> bool {
    let session = context.ledger.session(holder.node);
    let vswitch = context.ledger.vswitch(holder.vswitch);
    let claim = holder.claim.unwrap_or_default();
    session
        .zip(vswitch)
        .is_some_and(|(session, vswitch)| session.silences(holder.generation, claim, vswitch))
}
