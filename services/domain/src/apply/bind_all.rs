//! Validates an ADD for several interfaces of one pod. This module only checks that the interfaces
//! belong together. `ledger/bind_all.rs` then applies each one as a separate bind.

use super::{Decided, Decision, invalid};
use crate::command::{BindAll, Proposal};
use crate::id::{AttachmentKey, BootId, PodIdentity};
use crate::outcome::{Outcome, Refusal};

/// The maximum number of interfaces in one ADD. The largest machines have 16 network cards, and a
/// pod may have an interface on each.
pub const INTERFACES_MAX: usize = 16;

/// An interface to validate: its key, its pod, and the node's boot ID.
pub type Interface<'a> = (&'a AttachmentKey, &'a PodIdentity, &'a BootId);

pub(super) fn decide(proposal: &Proposal, command: &BindAll) -> Decided {
    if !proposal.request_id.as_str().is_empty() {
        let reason = "must be empty for a CNI ADD, whose retries are recognized by container id and interface";
        return Err(invalid("request_id", reason));
    }
    let binds = command.binds.iter();
    let interfaces: Vec<Interface> = binds
        .map(|bind| (&*bind.key, &bind.pod, &bind.boot))
        .collect();
    check_interfaces(&interfaces)?;
    let mut nodes = command.binds.iter().map(|bind| bind.node);
    let first = nodes.next();
    if nodes.all(|node| Some(node) == first) {
        Ok(Decision::nothing(Outcome::AllBound(Vec::new())))
    } else {
        Err(invalid(
            "interfaces",
            "all interfaces of a pod must be on the same node; request them for one node",
        ))
    }
}

/// Checks that there are 1 to `INTERFACES_MAX` distinct interfaces, and that all belong to the same
/// sandbox.
pub fn check_interfaces(interfaces: &[Interface]) -> Result<(), Refusal> {
    let count = interfaces.len();
    if count == 0 || count > INTERFACES_MAX {
        let reason = format!("must have 1 to {INTERFACES_MAX} entries, but has {count}");
        return Err(invalid("interfaces", reason));
    }
    let (first, first_pod, first_boot) = interfaces[0];
    for (place, (key, pod, boot)) in interfaces.iter().enumerate() {
        let is_beside = key.cluster == first.cluster && key.container == first.container;
        let mut before = interfaces[..place].iter();
        let is_duplicate = before.any(|(other, ..)| other.interface == key.interface);
        let reason = if !is_beside || *pod != first_pod || *boot != first_boot {
            "belongs to a different pod sandbox than the first interface"
        } else if is_duplicate {
            "is listed twice"
        } else {
            continue;
        };
        let reason = format!("{} {reason}", key.interface);
        return Err(invalid("interfaces", reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
