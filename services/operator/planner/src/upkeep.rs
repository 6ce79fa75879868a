//! Computes the labels and annotations of the servers' pods, the replica counts, and the operators'
//! disruption budget. All of these are derived from the raft members and the nodes.

use crate::decision::{Eviction, Marks, Step};
use crate::facts::{Facts, Server};
use crate::record::replicas_for;
use crate::volumes::Placement;
use crate::votes::Votes;

/// Returns a step that corrects the labels and annotations of a server's pod.
pub fn mark(facts: &Facts, votes: Option<&Votes>) -> Option<Step> {
    facts.servers.iter().find_map(|server| {
        let marks = marks(facts, server, votes);
        (server.live_pod()?.marks != marks).then(|| Step::Mark {
            server: server.name.clone(),
            marks,
        })
    })
}

fn marks(facts: &Facts, server: &Server, votes: Option<&Votes>) -> Marks {
    let record = &facts.record;
    let is_own = |uid: &Option<String>| uid.is_some() && uid.as_ref() == server.claim_uid();
    let order = facts.pending_order();
    // The first server creates the cluster. The other servers are told to join only after the
    // ConfigMap `berth-cluster` exists (`has_begun`). Until then the first server is the only
    // member. So if it has to start over, no other server is left running the abandoned cluster.
    let start = match order.filter(|order| is_own(&order.builder.claim_uid)) {
        Some(order) => Some(order.text()),
        None if facts.has_begun => Some("existing".to_owned()),
        None => is_own(&record.bootstrap_claim).then(|| "new".to_owned()),
    };
    // Once enough servers are scheduled, the leader adds voters by itself. That can happen before
    // the operator's next check, so protect the pods from eviction in advance.
    let may_grow = scheduled(facts) >= facts.settings.min_voters.max(3);
    let has_one_voter = record.voters.len() == 1;
    let present = server.pod.as_ref().map(|pod| pod.marks.eviction);
    let must_stay = votes.map_or(present == Some(Eviction::Held), |own| own.must_stay(server));
    let eviction = if must_stay {
        Eviction::Held
    } else if has_one_voter && !may_grow {
        Eviction::Free
    } else {
        Eviction::OneAtATime
    };
    Marks {
        start,
        eviction,
        is_pinned: has_one_voter && record.voters.contains(&server.name),
    }
}

fn scheduled(facts: &Facts) -> usize {
    facts.servers.iter().filter_map(Server::pod_node).count()
}

/// Returns the number of nodes that either run a server or are able to run one.
fn server_nodes(facts: &Facts) -> usize {
    let usable = facts.nodes.values().filter(|node| node.is_usable()).count();
    usable.max(scheduled(facts) + facts.free_nodes().count())
}

/// Returns the replica count that the servers' StatefulSet should have.
///
/// If the operator manages the count, the count follows the number of usable nodes. An extra pod
/// could not be scheduled, and would block every rollout and `helm --wait`. If an administrator has
/// scaled the StatefulSet to zero, the count stays at zero.
pub fn size(facts: &Facts, placements: &[Placement]) -> usize {
    let settings = &facts.settings;
    if !settings.follows_nodes || settings.size == 0 {
        return settings.size;
    }
    let with_node = facts.active_servers().filter(|own| own.node().is_some());
    let needed = with_node.chain(placements.iter().map(|own| own.server));
    let needed = replicas_for(needed.map(|server| server.name.as_str()));
    let size = server_nodes(facts).max(needed).min(settings.wanted);
    size.max(facts.record.min_replicas())
}

/// Returns a step that adjusts the operators' Deployment or their disruption budget.
pub fn adjust_operators(facts: &Facts, votes: Option<&Votes>) -> Option<Step> {
    let operators = &facts.operators;
    // Add the second operator only after a second server was scheduled, which proves that a second
    // node accepts Berth's pods. Count only reachable nodes: unlike a server, an operator is
    // evicted from an unreachable node, and then needs another node.
    let reachable = facts
        .nodes
        .values()
        .filter(|node| !node.is_silent())
        .count();
    let most = server_nodes(facts)
        .min(reachable)
        .min(facts.settings.wanted);
    let size = operators.size.max(scheduled(facts)).min(most).clamp(1, 2);
    if operators.size > 0 && size != operators.size {
        return Some(Step::ScaleOperators(size));
    }
    // Sometimes a server's eviction is blocked until an operator has changed the raft voters.
    // Whenever such a block could occur, a disruption budget must keep one operator running.
    // Otherwise a drain of all nodes could evict the operators first, and then wait forever to
    // evict the server.
    let mut servers = facts.servers.iter();
    let may_hold = facts.record.voters.len() > 1
        || votes.is_some_and(|votes| servers.any(|own| votes.must_stay(own)));
    let is_needed = may_hold && operators.may_have_budget;
    (is_needed != operators.has_budget).then_some(Step::SetBudget(is_needed))
}
