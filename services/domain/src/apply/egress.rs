//! Changes an egress claim, which is an address that pods share for outgoing connections. Each node
//! uses its own blocks of source ports on that address. A block is freed only after its node has
//! confirmed that it no longer uses the block, or is known to be dead.

mod blocks;

use super::{Context, Decided, Decision, delete_claim, ending, extend_claim, invalid, recovering};
use crate::address::NetworkKind;
use crate::command::{Command, EgressChange, SetEgress};
use crate::id::NodeId;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    Announcer, BlockState, BlocksChange, Change, Claim, EGRESS_PORTS, Egress, EgressSpec,
    PORTS_PER_NODE_MIN, Policy, VSwitch,
};
use std::sync::Arc;

/// The maximum number of nodes that announce one egress address. Only the leader can appoint new
/// ones. With three, the address stays reachable even if two of them fail while there is no leader.
pub const ANNOUNCERS_MAX: usize = 3;
/// The maximum number of destinations of an egress claim. It keeps the row small, because every
/// change of its announcers stores the whole row twice in the history.
const DESTINATIONS_MAX: usize = 256;
/// The longest time that other nodes must wait before they can get a drained block of source ports.
/// A short wait is safe, because the block's conntrack entries have already expired. A longer wait
/// would only delay the node that needs the ports.
const DRAINED_COOLING_MS: u64 = 2_000;

pub(super) fn decide(context: &Context, command: &SetEgress) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
    let is_spec = matches!(command.change, EgressChange::Configure(_));
    if !claim.name.is_egress() || claim.egress.is_none() && !is_spec {
        let reason = format!(
            "{} is no egress claim; name one like shop/egress=partner",
            claim.name
        );
        return Err(invalid("claim", reason));
    }
    let mut egress = claim.egress.as_deref().cloned().unwrap_or_default();
    let cooling_ms = context.vswitch(claim.vswitch)?.row.cooling_ms;
    let cooling = BlockState::Cooling(context.now_ms.saturating_add(cooling_ms));
    match &command.change {
        EgressChange::Configure(spec) => {
            check_egress_spec(spec)?;
            egress.spec = spec.clone();
            egress.is_ending = false;
        }
        EgressChange::SetNamespace(uid) => {
            egress.namespace_uid.clone_from(uid);
            egress.is_suspended = false;
        }
        EgressChange::Suspend(uid) => {
            egress.is_suspended |= egress.namespace_uid.as_ref() == Some(uid);
        }
        EgressChange::Grant(node) => blocks::legacy::grant(context, claim, &mut egress, *node)?,
        EgressChange::Revoke(node) => {
            for block in &mut egress.blocks {
                if block.node == *node && block.is_in_use() {
                    block.state = BlockState::Revoked;
                    egress.revoked_at = context.revision;
                }
            }
        }
        EgressChange::Announce(nodes) => announce(context, &mut egress, nodes)?,
        EgressChange::Confirm {
            node,
            session,
            seen,
        } => {
            let open = context.ledger.open_session(*node);
            if open.is_some_and(|row| row.epoch == *session) && *seen >= egress.revoked_at {
                free_revoked(&mut egress, *node, context.now_ms, cooling_ms);
            }
        }
        EgressChange::NodeDead(node) => {
            if context.ledger.open_session(*node).is_none() {
                let own = egress.blocks.iter_mut().filter(|block| block.node == *node);
                for block in own.filter(|block| block.is_held()) {
                    block.state = cooling;
                }
                egress
                    .announcers
                    .retain(|announcer| announcer.node != *node);
                egress.former_announcers.retain(|former| former != node);
            }
        }
        EgressChange::Reported { node, ports } => {
            blocks::legacy::adopt_single(context, &mut egress, *node, *ports)?
        }
        EgressChange::ReportedAll { node, blocks } => {
            blocks::adopt(context, &mut egress, *node, blocks)?
        }
        EgressChange::Add { node, ports } => {
            blocks::add(context, claim, &mut egress, *node, *ports)?
        }
        EgressChange::Drain { node, ports } => blocks::drain(context, &mut egress, *node, *ports)?,
        EgressChange::Return { node, ports, seen } => {
            blocks::take_back(context, &mut egress, *node, *ports, *seen)?
        }
    }
    Ok(store(context, claim, egress))
}

/// Marks an egress claim as deleted. Its row is removed once no node has a port block or announces
/// the address.
pub(super) fn end(context: &Context, claim: &Arc<Claim>) -> Decision {
    let mut egress = claim.egress.as_deref().cloned().unwrap_or_default();
    egress.is_ending = true;
    store(context, claim, egress)
}

fn store(context: &Context, claim: &Arc<Claim>, egress: Egress) -> Decision {
    let mut changes = Vec::new();
    // After a recovery, a node may use a port block that the ledger does not know about. So the row
    // of a deleted claim must stay until all nodes have reported.
    if egress.is_ending && egress.holders().next().is_none() && check_all_reported(context).is_ok()
    {
        delete_claim::cool(context, &mut changes, claim);
        changes.push(ending::claim_removal(claim));
    } else if claim.egress.as_deref() != Some(&egress) {
        changes.push(smallest_change(context, claim, egress));
    }
    Decision {
        changes,
        outcome: Outcome::Done,
    }
}

/// Returns the ledger change that sets the claim's egress state to `egress`. If only port blocks
/// differ, the change lists just those blocks instead of the whole claim.
fn smallest_change(context: &Context, claim: &Arc<Claim>, egress: Egress) -> Change {
    if !legacy::stores_whole_egress_claims(context.ledger)
        && let Some(change) = BlocksChange::between(claim, &egress)
    {
        return Change::PortBlocks(Arc::new(change));
    }
    let after = Claim {
        egress: Some(Arc::new(egress)),
        ..(**claim).clone()
    };
    ending::claim_change(claim, after)
}

fn check_all_reported(context: &Context) -> Result<(), Refusal> {
    match context.ledger.unreported_nodes().next() {
        Some(silent) => recovering::check_node_reported(context, silent.id),
        None => recovering::check_not_recovering(context),
    }
}

fn announce(context: &Context, egress: &mut Egress, nodes: &[NodeId]) -> Result<(), Refusal> {
    if nodes.len() > ANNOUNCERS_MAX {
        return Err(invalid(
            "announcers",
            format!("must be at most {ANNOUNCERS_MAX}"),
        ));
    }
    let mut handover = egress.announcers.last().map_or(0, |last| last.handover);
    let is_replaced = |announcer: &mut Announcer| !nodes.contains(&announcer.node);
    for replaced in egress.announcers.extract_if(.., is_replaced) {
        egress.former_announcers.push(replaced.node);
        egress.revoked_at = context.revision;
    }
    for &node in nodes {
        context.node(node)?;
        if !egress.is_ending && egress.announcers.iter().all(|known| known.node != node) {
            handover = context.ledger.next_announcer(handover, context.wall_ms);
            egress.announcers.push(Announcer { node, handover });
            egress.former_announcers.retain(|former| *former != node);
        }
    }
    Ok(())
}

fn free_revoked(egress: &mut Egress, node: NodeId, now_ms: u64, cooling_ms: u64) {
    for block in egress.blocks.iter_mut().filter(|block| block.node == node) {
        let cooling_ms = match block.state {
            BlockState::Revoked => cooling_ms,
            BlockState::Drained => cooling_ms.min(DRAINED_COOLING_MS),
            _ => continue,
        };
        block.state = BlockState::Cooling(now_ms.saturating_add(cooling_ms));
    }
    egress.former_announcers.retain(|former| *former != node);
}

/// Validates an egress claim's settings. Callers can use this to reject invalid settings before
/// they create the claim.
pub fn check_egress_spec(spec: &EgressSpec) -> Result<(), Refusal> {
    if !(PORTS_PER_NODE_MIN..=EGRESS_PORTS).contains(&spec.ports_per_node) {
        let reason = format!("must be from {PORTS_PER_NODE_MIN} to {EGRESS_PORTS}");
        return Err(invalid("ports_per_node", reason));
    }
    if spec.destinations.len() > DESTINATIONS_MAX {
        let reason =
            format!("must be at most {DESTINATIONS_MAX}; use wider ranges, or leave the list out");
        return Err(invalid("destinations", reason));
    }
    if spec.except.len() > DESTINATIONS_MAX {
        let reason = format!("must be at most {DESTINATIONS_MAX}; use wider ranges");
        return Err(invalid("except", reason));
    }
    Ok(())
}

/// Refuses changes that are invalid for an egress claim: a new name or address, a release policy
/// other than `Never`, or an unsuitable vSwitch. It runs for every command, so a new command cannot
/// bypass it.
pub(super) fn check(
    context: &Context,
    command: &Command,
    changes: &[Change],
) -> Result<(), Refusal> {
    for change in changes {
        let Change::Claim {
            before,
            after: Some(after),
            ..
        } = change
        else {
            continue;
        };
        let Some(egress) = before
            .iter()
            .chain([after])
            .find(|row| row.name.is_egress())
        else {
            continue;
        };
        // An egress claim must keep its name and all of its addresses. Gaining an address is
        // allowed, because the claim's vSwitch can get a second IP family.
        let is_moved = before.as_ref().is_some_and(|row| {
            row.name != after.name || row.addresses.iter().any(|at| !after.addresses.contains(at))
        });
        if is_moved || after.policy != Policy::Never {
            let reason = format!(
                "{} is an egress claim, which keeps its name and address until it is deleted; create another claim instead",
                egress.name
            );
            return Err(invalid("claim", reason));
        }
        if before.is_none() && !matches!(command, Command::ConfirmNode(_)) {
            check_vswitch(&context.vswitch(after.vswitch)?.row)?;
        }
    }
    Ok(())
}

fn check_vswitch(vswitch: &VSwitch) -> Result<(), Refusal> {
    let name = &vswitch.name;
    let reason = if vswitch.kind != NetworkKind::Routed {
        format!(
            "vSwitch {name} is in a VPC, which accepts an address from only one node; give the pods a vSwitch of their own, and add an \
             SNAT entry for it to the VPC's NAT gateway"
        )
    } else if !vswitch.outside.is_announced() {
        format!(
            "vSwitch {name} is not announced, so no answer would return; choose a vSwitch with `announce: link` or `announce: bgp`"
        )
    } else {
        return Ok(());
    };
    Err(invalid("egress", reason))
}

#[cfg(test)]
mod tests;
