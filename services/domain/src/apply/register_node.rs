//! Registers a node under its machine identity, or updates its attributes. A name can belong to
//! only one node at a time.

use super::{Context, Decided, Decision, invalid, recovering};
use crate::command::RegisterNode;
use crate::id::{NodeId, Zone};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Node, NodePool};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of warm (pre-allocated) addresses that a node may keep, so that one command
/// can allocate them all.
const WARM_TARGET_MAX: u32 = super::ADDRESSES_MAX as u32;

pub(super) fn decide(context: &Context, command: &RegisterNode) -> Decided {
    let ledger = context.ledger;
    if command.warm_target > WARM_TARGET_MAX {
        return Err(invalid(
            "warm_target",
            format!("must be at most {WARM_TARGET_MAX}"),
        ));
    }
    // Require an exact name match, because older releases treated names that differ in letter case
    // as different nodes.
    let named = ledger
        .node_named(&command.name)
        .filter(|other| other.name == command.name);
    let known = ledger
        .node_identified(&command.identity)
        .or_else(|| named.filter(|other| may_gain_identity(context, other)));
    if let Some(other) = named
        && known.is_none_or(|known| known.id != other.id)
    {
        let name = format!(
            "{0} cannot be registered for machine {2} until you run `berthctl node remove {0}`: a node with that name, registered by \
             machine {1},",
            other.name, other.identity, command.identity
        );
        return Err(Refusal::AlreadyExists { what: "node", name });
    }
    let id = known.map_or(NodeId(context.revision.0), |node| node.id);
    let after = Node {
        id,
        name: command.name.clone(),
        identity: command.identity.clone(),
        zone: command.zone.clone(),
        instance_type: command.instance_type.clone(),
        eni_slots: command.eni_slots,
        addresses_per_eni: command.addresses_per_eni,
        warm_target: command.warm_target,
        pool: command.pool,
        joined: command.joined,
        reported_in: known.and_then(|node| node.reported_in),
        usable: known.and_then(|node| node.usable),
        boots: known.map_or_else(Vec::new, |node| node.boots.clone()),
        fences: known.map(|node| node.fences.clone()).unwrap_or_default(),
        endpoint: known.and_then(|node| node.endpoint.clone()),
        uid: known.and_then(|node| node.uid.clone()),
        security_groups: known.map_or_else(Vec::new, |node| node.security_groups.clone()),
    };
    check_pool(context, known.map(|node| &**node), &after)?;
    if known.is_some_and(|before| **before == after) {
        return Ok(Decision::nothing(Outcome::Node(id)));
    }
    let change = Change::Node {
        id,
        before: known.cloned(),
        after: Some(Arc::new(after)),
    };
    let mut changes = vec![change];
    if known.is_none() {
        recovering::require_report(context, &mut changes, id);
    }
    Ok(Decision {
        changes,
        outcome: Outcome::Node(id),
    })
}

/// Returns true if the node was registered by name only, and can now get a machine identity while
/// remaining the same node.
fn may_gain_identity(context: &Context, node: &Node) -> bool {
    node.is_known_by_name() && !legacy::replaces_node_to_add_identity(context.ledger)
}

/// Returns the zones in which the pool has vSwitches.
pub(super) fn zones(context: &Context, pool: &NodePool) -> BTreeSet<Zone> {
    let rows = pool
        .vswitches
        .iter()
        .filter_map(|id| context.ledger.vswitch(*id));
    rows.map(|row| row.zone.clone()).collect()
}

/// Checks that the node's settings suit its pool. While the node has ENIs or pods, its pool, zone
/// and ENI capacity cannot change.
fn check_pool(context: &Context, before: Option<&Node>, after: &Node) -> Result<(), Refusal> {
    if let Some(before) = before.filter(|before| before.pool.is_some() || after.pool.is_some()) {
        let place = |node: &Node| (node.pool, node.zone.clone());
        let room = |node: &Node| (node.eni_slots, node.addresses_per_eni);
        let is_unchanged = place(before) == place(after) && room(before) == room(after);
        check_empty(context, before)
            .or_else(|refusal| if is_unchanged { Ok(()) } else { Err(refusal) })?;
    }
    check_mode(context, before, after)?;
    let Some(id) = after.pool else {
        return Ok(());
    };
    let missing = || Refusal::NotFound {
        what: "node pool",
        name: id.to_string(),
    };
    let pool = context.ledger.node_pool(id).ok_or_else(missing)?;
    if after.eni_slots == 0 || after.addresses_per_eni == 0 {
        let reason = "required for a node in a pool, because it determines how many ENIs and addresses the node can have";
        return Err(invalid("instance_type", reason));
    }
    if after.warm_target > 0 {
        let reason = format!(
            "cannot be set for a node in pool {}; set the pool's minIdle (--min-idle) instead",
            pool.name
        );
        return Err(invalid("warm_target", reason));
    }
    let zones = zones(context, pool);
    if zones.contains(&after.zone) {
        Ok(())
    } else {
        let zones: Vec<&str> = zones.iter().map(Zone::as_str).collect();
        let reason = format!(
            "pool {} has no vSwitch in zone {:?}, only in {}; add one, because an ENI cannot be attached across zones",
            pool.name,
            after.zone.as_str(),
            zones.join(", ")
        );
        Err(invalid("zone", reason))
    }
}

/// Refuses to change the ENI mode of a node in a pool, because everything on the node was set up
/// for that mode.
fn check_mode(context: &Context, before: Option<&Node>, after: &Node) -> Result<(), Refusal> {
    let pool = |node: &Node| context.ledger.node_pool(node.pool?);
    let Some(had) = before.and_then(pool) else {
        return Ok(());
    };
    match pool(after) {
        Some(has) if has.mode == had.mode => Ok(()),
        _ => Err(invalid(
            "pool",
            format!(
                "a node of pool {} cannot leave ENI mode {}; remove node {} and register a replacement",
                had.name,
                had.mode.as_str(),
                after.name
            ),
        )),
    }
}

fn check_empty(context: &Context, node: &Node) -> Result<(), Refusal> {
    let enis = context.ledger.enis_of(node.id).count();
    let pods = context
        .ledger
        .usage(node.id)
        .map_or(0, |usage| usage.allocations);
    if enis == 0 && pods == 0 {
        Ok(())
    } else {
        Err(Refusal::InUse {
            what: "node",
            name: node.name.to_string(),
            by: format!(
                "it has {enis} ENI(s) and {pods} allocation(s), so its pool, zone and instance type cannot change; keep the old values, \
                 or drain and remove the node, then register it again"
            ),
        })
    }
}

#[cfg(test)]
mod tests;
