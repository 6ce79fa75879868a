//! Plans for a cluster that has a leader.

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

/// How long a new server may take to start copying the cluster's data. After that, its node is
/// considered broken.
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
    // Update the record and the pods' labels before changing any member or volume. Otherwise they
    // would be out of date if a crash or an eviction came right after the change.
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

/// Returns true if the step could destroy data that are newer than the leader's. A server can have
/// such data after the leader's disk was restored to an earlier state.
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

/// Returns a step that deletes the server's PVC and pod if its data are outdated. The data are
/// outdated if a newer cluster has replaced their cluster, or if a newer raft member with the same
/// name has replaced their member.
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
    // A StorageClass other than Berth's may delete the data together with the PVC. So with such a
    // class, keep a PVC whose data belong to another installation.
    let is_dispensable = facts.settings.makes_volumes || inventory.is_ours(own);
    let reason = "its data are outdated, so it copies those of the other servers";
    discard(server, reason)
        .filter(|_| is_dispensable && (has_successor || inventory.is_replaced(own)))
}

/// Returns a step that moves a server to another node if it has never managed to join from its
/// present node. The first step records the present node as one to avoid, because the scheduler
/// would otherwise choose it again.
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
    // If the server is stuck on a second node too, the nodes are not the cause.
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

/// Returns a finding that explains why a server has not worked for a while, or why its pod cannot
/// be updated to the new pod template. A server that is not a raft member and has no node gets no
/// finding, because that is normal in a small cluster.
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
