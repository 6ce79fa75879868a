//! Tracks an automatic rebuild of the raft cluster, from the moment the operator orders it until
//! the new cluster serves requests.

use berth_disks::Summary;

use crate::data::Inventory;
use crate::decision::Step;
use crate::facts::{Facts, Leader};
use crate::finding::{Finding, Fix};
use crate::obstacles::{self, STARTED_WITHIN, silent_nodes};
use crate::record::Record;
use crate::recording;

/// Before a rebuild has created the new cluster, the operator needs a placeholder for that
/// cluster's revision. It uses the old cluster's revision plus this amount. The rebuild raises the
/// revision by at least 2^40, and this amount is half of that. So the placeholder lies between the
/// old revision and the new one.
const HALF_A_JUMP: u64 = 1 << 39;

/// Returns a step that announces an ordered rebuild, by recording the future cluster as the newest
/// one. This happens before any server is told to rebuild. From then on, servers refuse to run on
/// the data of older clusters.
///
/// If the rebuild is no longer allowed or its order is out of date, the step cancels the order
/// instead.
pub fn record_order(facts: &Facts, inventory: &Inventory) -> Option<Step> {
    let order = facts.order()?;
    let newest = inventory.newest.filter(|_| facts.settings.may_rebuild);
    if newest.is_some_and(|own| own.cluster_id == order.cluster) {
        return None;
    }
    let mut servers = facts.servers.iter();
    let builder = servers.find(|own| own.claim_uid() == order.builder.claim_uid.as_ref());
    let Some((old, builder)) = newest
        .filter(|own| own.cluster_id == order.replaces)
        .zip(builder)
    else {
        return Some(Step::Unlock);
    };
    let known = [Some(old), facts.copy.as_ref().map(|own| &own.summary)];
    let restored_wall_ms = known
        .iter()
        .filter_map(|own| own.as_ref()?.restored_wall_ms)
        .max();
    let cluster = Summary {
        cluster_id: order.cluster.clone(),
        first_cluster_id: old.first_cluster_id.clone(),
        founded_wall_ms: old.founded_wall_ms,
        restored_wall_ms: Some(restored_wall_ms.unwrap_or_default().saturating_add(1)),
        changed_wall_ms: facts.now_wall_ms,
        revision: old.revision.saturating_add(HALF_A_JUMP),
        ..Summary::default()
    };
    let record = Record {
        cluster: Some(cluster),
        voters: [builder.name.clone()].into(),
        hosts: [(builder.name.clone(), order.builder.clone())].into(),
        ..Record::default()
    };
    Some(recording::store(facts, record))
}

/// Returns the next step to finish a rebuild whose new cluster already has a leader. If the rebuild
/// is still waiting for something, this also returns an explanation.
///
/// Every node must report its pods to the new cluster, but the servers do not know which nodes
/// exist. So the operator checks that every Node with an agent has reported, and then confirms this
/// to the servers.
pub fn finish(facts: &Facts, leader: &Leader) -> (Option<Step>, Option<Finding>) {
    if facts
        .order()
        .is_some_and(|order| order.cluster != leader.cluster_id)
    {
        return (Some(Step::Unlock), None);
    }
    let Some(recovery) = &leader.recovery else {
        return (facts.order().map(|_| Step::Unlock), None);
    };
    if recovery.is_closed {
        return (facts.order().map(|_| Step::FinishRebuild), None);
    }
    let with_agents = facts.nodes.iter().filter(|(_, node)| node.has_agent);
    let unknown = with_agents
        .map(|(name, _)| name)
        .filter(|name| !recovery.registered.contains(*name));
    let mut missing = recovery.waiting.iter().chain(unknown);
    let Some(first) = missing.clone().next() else {
        let cause = "all nodes have reported their pods, and the rebuild is about to end";
        return (Some(Step::ConfirmNodes), Some(Finding::new(cause, [])));
    };
    let is_late = |name: &&String| {
        let node = facts.nodes.get(*name);
        node.is_some_and(|own| !own.is_silent() && own.age.min(facts.cluster_age) > STARTED_WITHIN)
    };
    let late = missing
        .find(is_late)
        .map(|name| Fix::InspectAgent(name.clone()));
    let server = facts.servers.iter().find(|own| own.is_ready());
    let server = server.map_or("a server".to_owned(), obstacles::place);
    let cause =
        format!("{server} has rebuilt the cluster, but node {first} has not reported its pods yet");
    (
        None,
        Some(Finding::new(cause, silent_nodes(facts).chain(late))),
    )
}
