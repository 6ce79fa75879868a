//! Compares an ADD with what the ledger already has for the pod. It detects retries, DELs that
//! overtook the ADD, and older sandboxes of the same pod.

use super::Lending;
use crate::apply::{Context, session};
use crate::command::Bind;
use crate::id::AttachmentKey;
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::row::{Allocation, BOUND_AHEAD, UNKNOWN_PARAMETERS};
use std::sync::Arc;

/// The existing allocation, if any, of the interface that an ADD is for.
pub(super) enum Earlier {
    /// The ADD repeats the request that created this allocation, in the same boot.
    Repeat(Arc<Allocation>),
    /// This allocation is outdated and must be replaced. Either the node has rebooted, or the agent
    /// gave the sandbox other addresses.
    Ended(Arc<Allocation>),
    /// The interface has no allocation.
    None,
}

/// Looks up the existing allocation of the ADD's interface. Returns an error if a newer DEL has
/// already arrived, or if the interface was requested with other parameters or on another node.
pub(super) fn check_same_interface(
    context: &Context,
    command: &Bind,
    lending: Lending,
) -> Result<Earlier, Refusal> {
    let Some(attachment) = context.ledger.attachments.get(&command.key) else {
        return Ok(Earlier::None);
    };
    let key = attachment.key();
    if let Some(tombstone) = attachment.tombstone()
        && tombstone.boot == command.boot
        && command.invoked_at_ms <= tombstone.invoked_at_ms
        && !planted::has(Planted::TombstonesIgnored)
    {
        return Err(Refusal::Tombstone { key: key.clone() });
    }
    let Some(bound) = attachment.allocation() else {
        return Ok(Earlier::None);
    };
    if bound.node == command.node && session::may_run_beside(context, bound, &command.boot) {
        let node = &context.node(bound.node)?.row;
        return Err(Refusal::InUse {
            what: "container ID",
            name: key.container.to_string(),
            by: node.describe_displaced(&bound.boot),
        });
    }
    let same_boot = bound.boot == command.boot;
    if matches!(lending, Lending::Given { .. }) && bound.node == command.node {
        // The agent has already given lent addresses to the sandbox. The ledger may have another
        // allocation for it, for example if the reply to an earlier request was lost. The sandbox
        // really uses the lent addresses, so they replace that allocation.
        return Ok(if same_boot && bound.addresses == command.addresses {
            Earlier::Repeat(bound.clone())
        } else {
            Earlier::Ended(bound.clone())
        });
    }
    if bound.node == command.node && same_boot && is_same_request(bound, command) {
        Ok(Earlier::Repeat(bound.clone()))
    } else if bound.node == command.node && !same_boot {
        Ok(Earlier::Ended(bound.clone()))
    } else {
        Err(Refusal::ParametersChanged { key: key.clone() })
    }
}

/// Returns true if the ADD repeats the request that created the allocation. An allocation that was
/// imported, recovered or made in advance has no recorded parameters, so it matches any ADD for the
/// same pod.
fn is_same_request(bound: &Allocation, command: &Bind) -> bool {
    match bound.parameters {
        UNKNOWN_PARAMETERS | BOUND_AHEAD => bound.pod == command.pod,
        parameters => parameters == command.parameters,
    }
}

/// Adds the pod's older sandboxes to `ended`, because only a pod's newest sandbox can be running.
/// This covers only allocations with the same node, network and interface name, and none that may
/// be on another machine. Returns an error if a newer sandbox already has an allocation.
pub(super) fn end_older_sandboxes(
    context: &Context,
    command: &Bind,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<(), Refusal> {
    let AttachmentKey {
        cluster,
        network,
        interface,
        ..
    } = &*command.key;
    if command.pod.uid.as_bytes().is_empty() {
        return Ok(());
    }
    let before = ended.len();
    for other in context.ledger.attachments.of_uid(cluster, &command.pod.uid) {
        let same_place = other.node == command.node
            && other.key.network == *network
            && other.key.interface == *interface;
        if !same_place
            || other.key == command.key
            || session::may_run_beside(context, other, &command.boot)
        {
            continue;
        }
        if other.boot == command.boot && other.invoked_at_ms > command.invoked_at_ms {
            // A newer sandbox already has its addresses, so this is a delayed ADD of an older
            // sandbox.
            return Err(Refusal::Tombstone {
                key: command.key.clone(),
            });
        }
        ended.push(other.clone());
    }
    ended[before..].sort_by_key(|other| other.generation);
    Ok(())
}
