//! Creates or updates a node pool. The name cannot change, and the ENI mode cannot change while the
//! pool has nodes.

use super::{ADDRESSES_MAX, Context, Decided, Decision, invalid, security_groups};
use crate::address::NetworkKind;
use crate::command::SetNodePool;
use crate::id::{EniId, NodePoolId, VSwitchId};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, IdleSettings, NodePool, Tag, VSwitch};
use std::sync::Arc;

/// The maximum number of vSwitches in a pool. It is several times the number of zones in any
/// region.
const VSWITCHES_MAX: usize = 64;
/// The maximum number of ENI tags that a pool can set. The cloud allows 20 tags on an ENI. Berth
/// uses three itself, which leaves one to spare.
const TAGS_MAX: usize = 16;
/// The prefixes that a user's ENI tag keys must not have. The cloud reserves the first three, and
/// Berth reserves the last.
const RESERVED_TAG_PREFIXES: [&str; 4] = ["acs:", "aliyun", "http", "berth-"];
/// The upper limit (one week) for `reclaim_after` and `reclaim_every`, which delay the return of
/// unused addresses. With a longer delay, they would in effect never be returned.
const RECLAIM_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// The maximum number of ENIs that a pool can mark as blocked. To drain more, remove the pool's
/// nodes instead.
const BLOCKED_MAX: usize = 256;
/// The maximum number of nodes that an error message lists.
const NODES_LISTED_MAX: usize = 3;

pub(super) fn decide(context: &Context, command: &SetNodePool) -> Decided {
    let known = context.ledger.node_pool_named(&command.name);
    let id = known.map_or(NodePoolId(context.revision.0), |pool| pool.id);
    check_vswitches(context, command)?;
    check_idle(&command.idle)?;
    check_data_path(command)?;
    let after = NodePool {
        id,
        name: command.name.clone(),
        mode: command.mode,
        vswitches: command.vswitches.clone(),
        draining: command.draining.clone(),
        choice: command.choice,
        security_groups: match command.security_groups.as_slice() {
            [] if !legacy::requires_security_groups(context.ledger) => Vec::new(),
            groups => security_groups::sorted(groups)?,
        },
        idle: command.idle,
        blocked: blocked(&command.blocked)?,
        eni_tags: eni_tags(&command.eni_tags)?,
        acceleration: command.acceleration,
        network_policy: command.network_policy,
        network_policy_exempt: command.network_policy_exempt,
    };
    if let Some(before) = known {
        if **before == after {
            return Ok(Decision::nothing(Outcome::Done));
        }
        check_nodes(context, before, &after)?;
    }
    let change = Change::NodePool {
        id,
        before: known.cloned(),
        after: Some(Arc::new(after)),
    };
    Ok(Decision {
        changes: vec![change],
        outcome: Outcome::Done,
    })
}

/// Checks that the pool's vSwitches are distinct, are in a VPC, and have the same IP families. The
/// draining vSwitches must be among them.
fn check_vswitches(context: &Context, command: &SetNodePool) -> Result<(), Refusal> {
    let count = command.vswitches.len();
    if count == 0 || count > VSWITCHES_MAX {
        let reason = format!("must have 1 to {VSWITCHES_MAX} entries, but has {count}");
        return Err(invalid("vswitches", reason));
    }
    let rows: Vec<&Arc<VSwitch>> = command
        .vswitches
        .iter()
        .map(|id| context.vswitch(*id))
        .map(|entry| entry.map(|entry| &entry.row))
        .collect::<Result<_, _>>()?;
    rows.iter()
        .try_for_each(|row| check_vswitch(row, rows[0]))?;
    if let Some(row) = rows.iter().enumerate().find_map(|(place, row)| {
        let before = &rows[..place];
        before.iter().find(|other| other.id == row.id)
    }) {
        return Err(invalid(
            "vswitches",
            format!("{} is listed twice", row.name),
        ));
    }
    let is_unlisted = |id: &&VSwitchId| !command.vswitches.contains(id);
    match command.draining.iter().find(is_unlisted) {
        None => Ok(()),
        Some(id) => {
            let name = &context.vswitch(*id)?.row.name;
            let reason = format!("{name} is not one of the pool's vSwitches");
            Err(invalid("draining", reason))
        }
    }
}

fn check_vswitch(row: &VSwitch, first: &VSwitch) -> Result<(), Refusal> {
    let name = &row.name;
    if row.kind != NetworkKind::Vpc {
        let reason = format!(
            "{name} is a routed network without ENIs; a node pool needs vSwitches in a VPC"
        );
        return Err(invalid("vswitches", reason));
    }
    if row.ipv4.is_none() {
        let reason = format!("{name} has no IPv4 CIDR, which an ENI needs for its primary address");
        return Err(invalid("vswitches", reason));
    }
    if row.cloud.is_none() {
        let reason = format!(
            "{name} has no cloud id; create it with its id in the VPC (spec.cloudID, or --cloud-id vsw-...)"
        );
        return Err(invalid("vswitches", reason));
    }
    if row.ipv6.is_some() != first.ipv6.is_some() {
        let (dual, single) = if row.ipv6.is_some() {
            (name, &first.name)
        } else {
            (&first.name, name)
        };
        let reason = format!(
            "{dual} has an IPv6 CIDR but {single} does not; either all vSwitches of a pool have one, or none"
        );
        return Err(invalid("vswitches", reason));
    }
    Ok(())
}

fn check_data_path(command: &SetNodePool) -> Result<(), Refusal> {
    if command.acceleration && !command.mode.shares_enis() {
        Err(invalid(
            "acceleration",
            "DataPath V2 and IPVLAN need shared ENIs, but the pool's mode is exclusive; turn acceleration off, or use another mode",
        ))
    } else {
        Ok(())
    }
}

fn check_idle(idle: &IdleSettings) -> Result<(), Refusal> {
    let min = idle.min;
    let max = idle.max;
    if min > max {
        return Err(invalid(
            "min_idle",
            format!("{min} must not be greater than max_idle ({max})"),
        ));
    }
    for (field, count) in [("max_idle", max), ("warm_up", idle.warm_up)] {
        if count as usize > ADDRESSES_MAX {
            return Err(invalid(field, format!("must be at most {ADDRESSES_MAX}")));
        }
    }
    if idle.reclaim_after_ms == 0 && (idle.reclaim_batch > 0 || idle.reclaim_every_ms > 0) {
        let reason = "required when reclaim_batch or reclaim_every is set";
        return Err(invalid("reclaim_after", reason));
    }
    for (field, ms) in [
        ("reclaim_after", idle.reclaim_after_ms),
        ("reclaim_every", idle.reclaim_every_ms),
    ] {
        if ms > RECLAIM_MAX_MS {
            return Err(invalid(field, "must be at most one week"));
        }
    }
    Ok(())
}

fn eni_tags(tags: &[Tag]) -> Result<Vec<Tag>, Refusal> {
    let mut sorted = tags.to_vec();
    sorted.sort();
    if sorted.len() > TAGS_MAX {
        let reason = format!(
            "at most {TAGS_MAX} tags are allowed, because the cloud allows 20 per ENI and Berth adds its own"
        );
        return Err(invalid("eni_tags", reason));
    }
    let reserved = |tag: &&Tag| {
        let key = tag.key.as_str().to_ascii_lowercase();
        RESERVED_TAG_PREFIXES
            .iter()
            .any(|prefix| key.starts_with(prefix))
    };
    if let Some(tag) = sorted.iter().find(reserved) {
        let reason = format!(
            "the key {} is reserved: keys must not start with acs:, aliyun, http or berth-",
            tag.key
        );
        return Err(invalid("eni_tags", reason));
    }
    match sorted.windows(2).find(|pair| pair[0].key == pair[1].key) {
        Some(pair) => Err(invalid(
            "eni_tags",
            format!("{} is listed twice", pair[0].key),
        )),
        None => Ok(sorted),
    }
}

fn blocked(enis: &[EniId]) -> Result<Vec<EniId>, Refusal> {
    let mut sorted = enis.to_vec();
    sorted.sort();
    sorted.dedup();
    if sorted.len() > BLOCKED_MAX {
        Err(invalid(
            "blocked",
            format!("a node pool can list at most {BLOCKED_MAX} blocked ENIs; unblock some first"),
        ))
    } else {
        Ok(sorted)
    }
}

/// Checks that the changed pool still suits its nodes. The mode must stay the same, because the
/// nodes' capacity depends on it. The pool must also keep a vSwitch in each node's zone.
fn check_nodes(context: &Context, before: &NodePool, after: &NodePool) -> Result<(), Refusal> {
    let nodes: Vec<_> = context.ledger.nodes_of(before.id).collect();
    if before.mode != after.mode && !nodes.is_empty() {
        let names: Vec<String> = nodes
            .iter()
            .take(NODES_LISTED_MAX)
            .map(|node| node.name.to_string())
            .collect();
        return Err(Refusal::InUse {
            what: "node pool",
            name: before.name.to_string(),
            by: format!(
                "it has {} node(s) in mode {} ({}), and a node's mode cannot change; create another pool instead",
                nodes.len(),
                before.mode.as_str(),
                names.join(", ")
            ),
        });
    }
    let zones = super::register_node::zones(context, after);
    match nodes.iter().find(|node| !zones.contains(&node.zone)) {
        None => Ok(()),
        Some(node) => Err(invalid(
            "vswitches",
            format!(
                "the pool would have no vSwitch in zone {}, which node {} needs; keep one there and mark it as draining instead",
                node.zone, node.name
            ),
        )),
    }
}

#[cfg(test)]
mod tests;
