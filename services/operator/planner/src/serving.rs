//! Chooses the operator's next step while the raft cluster has a leader.

use std::time::Duration;

use berth_disks::State;

use crate::data::Inventory;
use crate::decision::{Decision, Step};
use crate::facts::{Facts, Leader, Server};
use crate::finding::{Finding, Fix};
use crate::record::Record;
use crate::volumes::{self, discard};
use crate::votes::Votes;
use crate::{obstacles, order, recording, rollout, upkeep};

/// How long the operator waits for a new server to start copying the cluster's data. After that,
/// the server's node is considered broken.
const JOINED_WITHIN: Duration = Duration::from_secs(120);

pub fn plan(facts: &Facts, inventory: &Inventory, leader: &Leader) -> Decision {
    let votes = Votes::of(facts, leader);
    let placements = &volumes::recorded_placements(facts);
    let size = upkeep::size(facts, placements);
    let change = votes.next_step();
    let leaving = match &change {
        Some(Step::Remove { server, .. }) => facts.server(server),
        _ => None,
    };
    let (finish, unfinished) = order::finish(facts, leader);
    let mut servers = facts.servers.iter();
    // Update the record and the pods' labels before changing any member or volume. In the opposite
    // order, a crash or an eviction right after the change would find the record and labels stale.
    let step = (!facts.has_begun)
        .then_some(Step::Begin)
        .or_else(|| recording::record_members(facts, leader, leaving))
        .or_else(|| upkeep::mark(facts, Some(&votes)))
        .or_else(|| servers.find_map(|own| discard_outdated(facts, inventory, leader, own)))
        .or(finish)
        .or_else(|| volumes::clear(facts, placements))
        .or(change)
        .or_else(|| volumes::unblock(facts))
        .or_else(|| volumes::provision_empty(facts, placements, size))
        .or_else(|| move_stuck_server(facts))
        .or((size != facts.settings.size).then_some(Step::ScaleServers(size)))
        .or_else(|| upkeep::adjust_operators(facts, Some(&votes)))
        .or_else(|| rollout::next_step(facts));
    Decision {
        step: step.filter(|own| !would_lose_data(facts, leader, own)),
        is_outage: unfinished.is_some(),
        finding: unfinished.or_else(|| facts.active_servers().find_map(|own| explain(facts, own))),
        is_cut_off: false,
    }
}

/// Returns true if the step could destroy data that is newer than the leader's data. A server can
/// be ahead of the leader if the leader's disk was restored to an earlier state.
fn would_lose_data(facts: &Facts, leader: &Leader, step: &Step) -> bool {
    let Step::Discard { server, .. } = step else {
        return false;
    };
    let own = facts.server(server).and_then(Server::summary);
    let summaries = own.zip(recording::summary_of(facts, leader));
    let is_ahead = summaries
        .is_some_and(|(own, led)| own.cluster_id == led.cluster_id && own.revision > led.revision);
    is_ahead && !facts.settings.makes_volumes
}

/// Returns a step that deletes the server's PVC and pod if the server's data is outdated. The data
/// is outdated in two cases:
/// * It belongs to an old raft cluster that has been replaced.
/// * It belongs to an old raft member, and a new member now has the same name.
fn discard_outdated(
    facts: &Facts,
    inventory: &Inventory,
    leader: &Leader,
    server: &Server,
) -> Option<Step> {
    let own = server.summary()?;
    let members = &leader.members;
    let has_successor = server.has_state(State::Retired)
        && members.iter().any(|member| member.name == server.name)
        && members.iter().all(|member| member.id != own.member_id);
    // A StorageClass other than Berth's might delete the data together with the PVC. With such a
    // class, keep the PVC if it holds the data of another Berth installation.
    let is_dispensable = facts.settings.makes_volumes || inventory.is_ours(own);
    let reason = "its data are outdated, so it copies those of the other servers";
    discard(server, reason)
        .filter(|_| is_dispensable && (has_successor || inventory.is_replaced(own)))
}

/// Returns a step that helps a server which has never managed to join the cluster from its node.
/// Moving that server takes two steps. The first records the node as one to avoid, because the
/// scheduler would otherwise choose it again. The second deletes the server's PVC and pod.
fn move_stuck_server(facts: &Facts) -> Option<Step> {
    let server = facts.active_servers().find(|server| {
        let host = facts.record.hosts.get(&server.name);
        let has_worked = host.is_some_and(|host| host.claim_uid.as_ref() == server.claim_uid());
        let is_stuck =
            server.pod_node().is_some() && !server.is_ready() && server.age > JOINED_WITHIN;
        let is_reachable = facts.node_of(server).is_some_and(|node| !node.is_silent());
        is_stuck && is_reachable && !has_worked && server.summary().is_none()
    })?;
    let has_ready_node = facts.free_nodes().any(|(_, node)| node.is_ready);
    let node = server
        .node()
        .filter(|_| has_ready_node && facts.settings.makes_volumes)?;
    // Move the server only off the node that was recorded. If it gets stuck on a second node too,
    // the nodes are not the cause, and another move would not help.
    if let Some(avoided) = &facts.record.avoided_node {
        let reason = "it could not join from its node. Repair that node, or cordon it";
        return discard(server, reason).filter(|_| avoided == node);
    }
    let record = Record {
        avoided_node: Some(node.to_owned()),
        ..facts.record.clone()
    };
    Some(recording::store(facts, record))
}

/// Returns a message for administrators if the server has a lasting problem. Either the server has
/// not worked for a while, or its pod cannot be updated to the new template.
///
/// In a small cluster, it is normal for a spare server to have no node and not to be a raft member.
/// Such a server is not reported.
fn explain(facts: &Facts, server: &Server) -> Option<Finding> {
    let is_spare = server.node().is_none() && !facts.record.has_member(&server.name);
    if is_spare || server.age < obstacles::STARTED_WITHIN {
        return None;
    }
    if server.claim.iter().any(|claim| claim.is_deleting) && !facts.settings.makes_volumes {
        let cause = format!(
            "the PersistentVolumeClaim of {} is being deleted, so its data may go with its pod. Save a backup with `kubectl berth snapshot save`",
            obstacles::place(server)
        );
        return Some(Finding::new(cause, [Fix::Rejoin(server.name.clone())]));
    }
    if server.is_ready() {
        let node = server.node()?;
        let fixes = obstacles::fixes_for_node(facts, node);
        let name = &server.name;
        let cause = format!(
            "{name} keeps its old settings, because a new pod could not return to its data on node {node}"
        );
        return (rollout::is_outdated(server) && !fixes.is_empty())
            .then(|| Finding::new(cause, fixes));
    }
    let node = server.node().filter(|name| facts.nodes.contains_key(*name));
    let mut fixes = obstacles::fixes_for_server(facts, server, node);
    if server.has_state(State::Retired) || server.has_state(State::Unreadable) {
        fixes.push(Fix::Rejoin(server.name.clone()));
    } else if fixes.is_empty() {
        fixes.push(Fix::InspectServer(server.name.clone()));
    }
    Some(Finding::new(obstacles::describe(server), fixes))
}
