//! Applies a DEL, which releases the addresses of a pod interface. A DEL for an unknown interface
//! succeeds too. It is recorded in a tombstone, so that a delayed ADD for that interface is
//! refused.

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, SETTLE_MS, ahead, invalid, recovering, session};
use crate::command::{Proof, Release};
use crate::id::{AttachmentKey, NodeId};
use crate::outcome::{Outcome, Refusal};
use crate::planted::{self, Planted};
use crate::row::{Allocation, Change, Stray};
use std::sync::Arc;

/// Decides a DEL or another kind of release. If an agent sent it in a session that has since ended,
/// the agent's extra evidence no longer counts. The release is then treated as a plain DEL, or
/// refused.
pub(super) fn decide(context: &Context, command: &Release) -> Decided {
    let proof = session::effective_proof(context, command)?;
    if proof == command.proof {
        release_attachment(context, command)
    } else {
        release_attachment(
            context,
            &Release {
                proof,
                ..command.clone()
            },
        )
    }
}

fn release_attachment(context: &Context, command: &Release) -> Decided {
    let attachment = context.ledger.attachments.get(&command.key);
    let namesake = || {
        let mut rows = context
            .ledger
            .attachments
            .iter()
            .filter(|(_, row)| is_namesake(row.key(), &command.key));
        rows.find_map(|(_, row)| row.allocation().map(|_| row))
    };
    let attachment = match attachment.and_then(|row| row.allocation()) {
        None if planted::has(Planted::DeleteByName) => namesake().or(attachment),
        _ => attachment,
    };
    let strays = strays_ended_by(context, command)?;
    if let (Some(named), Some(stray)) = (command.generation, strays.first())
        && stray.has_generation(named)
    {
        let mut changes = Vec::new();
        recovering::end_strays(context, &mut changes, &strays, settle_ms(command));
        let outcome = Outcome::Released { released: true };
        return Ok(Decision { changes, outcome });
    }
    let mut changes = Vec::with_capacity(3);
    let Some(allocation) = attachment.and_then(|row| row.allocation()) else {
        if strays.is_empty() && session::is_of_ended_boot(context, command, NodeId(0)) {
            return Ok(Decision::nothing(Outcome::Released { released: false }));
        }
        let key = attachment
            .map(|row| row.key().clone())
            .unwrap_or_else(|| Arc::new(command.key.clone()));
        recovering::end_strays(context, &mut changes, &strays, settle_ms(command));
        changes.extend(tombstone_change(context, command, &key, None));
        return Ok(Decision {
            changes,
            outcome: Outcome::Released {
                released: !strays.is_empty(),
            },
        });
    };
    check_generation(command, allocation)?;
    session::check_absence_confirmed(command, allocation)?;
    let is_late = allocation.boot != command.boot
        && session::is_of_ended_boot(context, command, allocation.node);
    // A clone's runtime deletes the sandboxes that it finds on the copied disk, although they still
    // run on the original machine.
    let is_from_clone = command.proof.is_from_runtime()
        && session::may_run_beside(context, allocation, &command.boot);
    if is_late
        || is_from_clone
        || is_from_other_node(command, allocation)
        || is_invoked_before_add(command, allocation)
    {
        recovering::end_strays(context, &mut changes, &strays, settle_ms(command));
        let released = !strays.is_empty();
        let outcome = Outcome::Released { released };
        return Ok(Decision { changes, outcome });
    }
    let ending = Ending {
        settle_ms: settle_ms(command),
        by_del: matches!(command.proof, Proof::Del | Proof::LinkGone { .. }),
        pod_gone: command.pod_gone || planted::has(Planted::StaticReleasedOnDelete),
        answered: match command.proof {
            Proof::Answered { address, by, .. } => Some((address, by)),
            _ => None,
        },
        ..Ending::default()
    };
    ending::end(context, &mut changes, allocation, ending);
    changes.push(ending::allocation_removal(allocation));
    ahead::end(context, &mut changes, std::slice::from_ref(allocation));
    recovering::end_strays(context, &mut changes, &strays, settle_ms(command));
    changes.extend(tombstone_change(
        context,
        command,
        &allocation.key,
        Some(allocation),
    ));
    Ok(Decision {
        changes,
        outcome: Outcome::Released { released: true },
    })
}

fn settle_ms(command: &Release) -> u64 {
    match command.proof {
        Proof::Del | Proof::Collect => SETTLE_MS,
        Proof::Admin
        | Proof::NodeDead
        | Proof::LinkGone { .. }
        | Proof::Absent { .. }
        | Proof::Answered { .. } => 0,
    }
}

/// Returns the strays that this release ends. A stray is a reported sandbox that did not fit the
/// restored ledger.
///
/// If the release has a generation, it ends the stray with that generation. Otherwise a DEL ends
/// all strays of this interface on the sender's node, except those whose ADD was invoked after the
/// DEL.
fn strays_ended_by(context: &Context, command: &Release) -> Result<Vec<Arc<Stray>>, Refusal> {
    let of_key = context.ledger.recoveries.of_key(&command.key);
    let strays: Vec<Arc<Stray>> = of_key.cloned().collect();
    if strays.is_empty() {
        return Ok(strays);
    }
    let unnamed = command.generation.is_none() && context.ledger.allocation(&command.key).is_none();
    if unnamed && requires_generation(command.proof) {
        return Err(invalid(
            "generation",
            "required: this pod sandbox is known only from its node's report after the restore; to release its addresses, give the \
                revision of that report as the generation",
        ));
    }
    let ends = |stray: &Arc<Stray>| match command.generation {
        Some(named) => stray.has_generation(named),
        None => {
            let here = command.node == NodeId(0) || command.node == stray.node;
            let later = command.boot == stray.boot && stray.invoked_at_ms > command.invoked_at_ms;
            command.proof.is_a_del() && here && !later
        }
    };
    Ok(strays.into_iter().filter(ends).collect())
}

/// Returns true if this kind of release must include the allocation's generation. The senders of
/// such releases first list the allocations, and then release one. The interface may have got a new
/// allocation in between, and the generation protects that allocation.
fn requires_generation(proof: Proof) -> bool {
    matches!(proof, Proof::Collect | Proof::Admin | Proof::Absent { .. })
}

fn check_generation(command: &Release, allocation: &Allocation) -> Result<(), Refusal> {
    if planted::has(Planted::GenerationIgnored) {
        return Ok(());
    }
    match command.generation {
        None if requires_generation(command.proof) => Err(invalid(
            "generation",
            "required: give the generation of the allocation to release, so that a newer one is not released by mistake",
        )),
        Some(named) if named != allocation.generation => Err(Refusal::StaleGeneration {
            key: allocation.key.clone(),
            named,
            bound: allocation.generation,
        }),
        _ => Ok(()),
    }
}

/// Returns true if a container runtime sent the release from a different node than the
/// allocation's. `NodeId(0)` means that the sender's node is unknown.
///
/// Two nodes can use the same container ID, for example with podman or cnitool. The second ADD is
/// then refused, and the DEL that follows it must not free the first node's addresses.
fn is_from_other_node(command: &Release, allocation: &Allocation) -> bool {
    command.proof.is_from_runtime() && command.node != NodeId(0) && command.node != allocation.node
}

/// Returns true if two container IDs are equal apart from their last two dash-separated parts. Used
/// only by tests that inject the bug [`Planted::DeleteByName`].
fn is_namesake(first: &AttachmentKey, other: &AttachmentKey) -> bool {
    let name = |key: &AttachmentKey| {
        let mut words = key.container.as_str().rsplitn(3, '-');
        words.nth(2).map(str::to_owned)
    };
    name(first).is_some() && name(first) == name(other)
}

/// Returns true if the DEL was invoked before the allocation's ADD, in the same boot. Such a DEL
/// must not release the allocation. Always false for an administrator's release, which has no
/// invocation time.
fn is_invoked_before_add(command: &Release, allocation: &Allocation) -> bool {
    command.proof.is_from_runtime()
        && command.boot == allocation.boot
        && command.invoked_at_ms < allocation.invoked_at_ms
}

/// Returns the change that records this release in a tombstone, so that a delayed ADD is refused.
/// Returns `None` if a later DEL from the same boot is already recorded.
///
/// Only releases from the container runtime have an invocation time. For other releases, the time
/// of the allocation's ADD is recorded, so that a repeat of that ADD is refused.
fn tombstone_change(
    context: &Context,
    command: &Release,
    key: &Arc<AttachmentKey>,
    ended: Option<&Arc<Allocation>>,
) -> Option<Change> {
    let proof = command.proof;
    let (boot, invoked_at_ms) = match ended {
        Some(_) if proof.is_from_runtime() => (&command.boot, command.invoked_at_ms),
        None if proof.is_a_del() => (&command.boot, command.invoked_at_ms),
        Some(ended) => (&ended.boot, ended.invoked_at_ms),
        None => return None,
    };
    let known = context.ledger.tombstone(key);
    let covered = known.is_some_and(|row| row.boot == *boot && row.invoked_at_ms >= invoked_at_ms);
    (!covered).then(|| ending::tombstone(context, key, boot, invoked_at_ms))
}

#[cfg(test)]
mod tests;
