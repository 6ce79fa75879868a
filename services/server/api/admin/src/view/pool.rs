//! Converts node pools, ENIs and cloud jobs to API messages.

use super::{Page, page};
use berth_domain::Ledger;
use berth_domain::capacity::NodeMode;
use berth_domain::id::{EniNumber, JobId, NodeId, NodePoolName, VSwitchId, Zone};
use berth_domain::row::{Eni, Job, NodePool};
use berth_proto::v1;
use berthd_allocator::capacity::InstanceTypes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The recommended minimum number of zones for a pool's vSwitches. With fewer, a zone outage takes
/// down too many nodes. Alibaba Cloud's Kubernetes service (ACK) gives the same advice.
const RECOMMENDED_ZONES: usize = 3;

pub(crate) fn pool_named(
    ledger: &Ledger,
    name: &NodePoolName,
    types: &InstanceTypes,
) -> Option<v1::NodePool> {
    let row = ledger.node_pool_named(name)?;
    Some(pool(ledger, row, types))
}

pub(crate) fn pools(ledger: &Ledger, types: &InstanceTypes) -> Vec<v1::NodePool> {
    let rows = ledger.node_pools();
    rows.map(|row| pool(ledger, row, types)).collect()
}

pub(crate) fn enis(
    ledger: &Ledger,
    node: Option<NodeId>,
    after: u64,
    size: usize,
) -> Page<v1::Eni> {
    let rows: Box<dyn Iterator<Item = &Arc<Eni>>> = match node {
        Some(node) => Box::new(ledger.enis_of(node).filter(|row| row.number.0 > after)),
        None => Box::new(ledger.enis_after(EniNumber(after))),
    };
    page(
        ledger,
        rows,
        size,
        |row| row.number.0,
        |row| Some(eni(ledger, row)),
    )
}

pub(crate) fn jobs(
    ledger: &Ledger,
    node: Option<NodeId>,
    after: u64,
    size: usize,
) -> Page<v1::Job> {
    let rows: Box<dyn Iterator<Item = &Arc<Job>>> = match node {
        Some(node) => Box::new(ledger.jobs_of(node).filter(|row| row.id.0 > after)),
        None => Box::new(ledger.jobs_after(JobId(after))),
    };
    page(
        ledger,
        rows,
        size,
        |row| row.id.0,
        |row| Some(job(ledger, row)),
    )
}

fn pool(ledger: &Ledger, row: &NodePool, types: &InstanceTypes) -> v1::NodePool {
    let names = |ids: &[VSwitchId]| ids.iter().map(|id| vswitch_name(ledger, *id)).collect();
    let nodes: Vec<NodeId> = ledger.nodes_of(row.id).map(|node| node.id).collect();
    let count = |count_for_node: &dyn Fn(NodeId) -> usize| {
        nodes.iter().map(|id| count_for_node(*id)).sum::<usize>() as u32
    };
    v1::NodePool {
        id: row.id.0,
        name: row.name.to_string(),
        mode: row.mode.as_str().into(),
        vswitches: names(&row.vswitches),
        draining: names(&row.draining),
        choice: row.choice.name().into(),
        security_groups: texts(&row.security_groups),
        min_idle: row.idle.min,
        max_idle: row.idle.max,
        eni_tags: row
            .eni_tags
            .iter()
            .map(|tag| (tag.key.to_string(), tag.value.to_string()))
            .collect(),
        warm_up: row.idle.warm_up,
        reclaim_after_ms: row.idle.reclaim_after_ms,
        reclaim_batch: row.idle.reclaim_batch,
        reclaim_every_ms: row.idle.reclaim_every_ms,
        acceleration: row.acceleration,
        network_policy: row.network_policy,
        network_policy_exempt: row.network_policy_exempt,
        warnings: warnings(ledger, row, types),
        blocked_enis: texts(&row.blocked),
        nodes: nodes.len() as u32,
        enis: count(&|id| ledger.enis_of(id).count()),
        jobs: count(&|id| ledger.jobs_of(id).count()),
        revision: ledger.revision().0,
    }
}

/// Returns warnings about settings of the pool that are valid but risky.
fn warnings(ledger: &Ledger, row: &NodePool, types: &InstanceTypes) -> Vec<String> {
    let rows = row.vswitches.iter().filter(|id| row.takes_from(**id));
    let zones: BTreeSet<&Zone> = rows
        .filter_map(|id| Some(&ledger.vswitch(*id)?.zone))
        .collect();
    let mut messages = Vec::new();
    if zones.len() < RECOMMENDED_ZONES {
        let names: Vec<&str> = zones.iter().map(|zone| zone.as_str()).collect();
        messages.push(format!(
            "the pool's vSwitches cover only {} of the recommended {RECOMMENDED_ZONES} zones ({}), so a zone outage would take down many of its nodes; \
             add vSwitches in other zones",
            names.len(),
            names.join(", ")
        ));
    }
    let untold = types_with_unknown_trunk_support(ledger, row, types);
    if !untold.is_empty() {
        messages.push(format!(
            "trunk ENI support is unknown for instance type {}, so the pool's nodes of that type have no trunk ENI; check with `berthctl \
             cloud status` that Berth can query the cloud",
            untold.join(", ")
        ));
    }
    messages
}

/// Returns the instance types in a trunk pool for which it is unknown whether they support a trunk
/// ENI. Nodes of these types get none.
fn types_with_unknown_trunk_support<'a>(
    ledger: &'a Ledger,
    row: &NodePool,
    known: &InstanceTypes,
) -> Vec<&'a str> {
    if row.mode != NodeMode::SharedTrunk {
        return Vec::new();
    }
    let types: BTreeSet<_> = ledger
        .nodes_of(row.id)
        .map(|node| &node.instance_type)
        .collect();
    let unknown_types = types.into_iter().filter(|name| known.lacks_limits(name));
    unknown_types.map(|name| name.as_str()).collect()
}

pub(crate) fn eni(ledger: &Ledger, row: &Eni) -> v1::Eni {
    let addresses = ledger.addresses_on(row);
    let bound = addresses.iter().filter(|at| ledger.holder(**at).is_some());
    v1::Eni {
        number: row.number.0,
        id: row
            .id
            .as_ref()
            .map_or_else(String::new, |id| id.to_string()),
        mac: row
            .mac
            .as_ref()
            .map_or_else(String::new, |mac| mac.to_string()),
        node: node_name(ledger, row.node),
        vswitch: vswitch_name(ledger, row.vswitch),
        kind: row.kind.name().into(),
        state: row.state.name().into(),
        primary: row.primary.to_string(),
        security_groups: texts(&row.security_groups),
        bound: bound.count() as u32,
        addresses: texts(&addresses),
        vlan_id: row.vlan.map_or(0, u32::from),
        trouble: None,
    }
}

fn job(ledger: &Ledger, row: &Job) -> v1::Job {
    let now_ms = ledger.ledger_time_ms();
    let id = ledger.eni(row.eni).and_then(|eni| eni.id.as_ref());
    let doubt_until_ms = row.doubt_until_ms.unwrap_or(0);
    v1::Job {
        id: row.id.0,
        node: node_name(ledger, row.node),
        vswitch: vswitch_name(ledger, row.vswitch),
        eni_number: row.eni.0,
        eni: id.map_or_else(String::new, |id| id.to_string()),
        work: row.work.name().into(),
        step: row.step.name().into(),
        addresses: texts(&row.addresses),
        attempt: row.attempt,
        age_ms: now_ms.saturating_sub(row.began_ms),
        step_age_ms: now_ms.saturating_sub(row.step_since_ms),
        trouble: row
            .trouble
            .map_or_else(String::new, |cause| cause.to_string()),
        doubt_ms: doubt_until_ms.saturating_sub(now_ms),
    }
}

fn node_name(ledger: &Ledger, id: NodeId) -> String {
    ledger
        .node(id)
        .map_or_else(String::new, |row| row.name.to_string())
}

fn vswitch_name(ledger: &Ledger, id: VSwitchId) -> String {
    ledger
        .vswitch(id)
        .map_or_else(String::new, |row| row.name.to_string())
}

pub(super) fn texts<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}
