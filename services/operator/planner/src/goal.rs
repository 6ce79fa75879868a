//! Chooses the operator's next step while the servers have no raft leader. The input is a [`Goal`].
//! It names the node and volume that each server needs, and the message that administrators see in
//! the meantime.

use std::time::Duration;

use berth_disks::State;

use crate::decision::{Decision, Step};
use crate::facts::{Facts, Node, Server};
use crate::finding::Finding;
use crate::obstacles::{self, can_build};
use crate::volumes::{self, Placement, discard, restart};
use crate::{rollout, upkeep};

/// How long the operator waits for each node to report the server data on its disk. No PVC is
/// deleted during that time.
pub const REPORTED_WITHIN: Duration = Duration::from_secs(20);

/// Where the servers must run, and what to do once they are there.
pub struct Goal<'a> {
    pub placements: Vec<Placement<'a>>,
    pub finding: Finding,
    pub step: Option<Step>,
}

impl Goal<'_> {
    pub fn waiting(finding: Finding) -> Self {
        Self {
            placements: Vec::new(),
            finding,
            step: None,
        }
    }

    pub fn with(self, step: Option<Step>) -> Self {
        Self { step, ..self }
    }
}

/// Returns the next step towards the goal. If the goal needs no step right now, this can return a
/// maintenance step instead, such as scaling the StatefulSet or replacing an outdated pod.
pub fn pursue(facts: &Facts, goal: Goal) -> Decision {
    let placements = &goal.placements;
    let size = upkeep::size(facts, placements);
    let have_reported = !facts.has_begun || facts.cluster_age >= REPORTED_WITHIN;
    let step = upkeep::mark(facts, None)
        .or(goal.step)
        .or_else(|| volumes::clear(facts, placements).filter(|_| have_reported))
        .or_else(|| volumes::unblock(facts))
        .or_else(|| volumes::provision_placed(facts, placements))
        .or_else(|| volumes::provision_empty(facts, placements, size).filter(|_| have_reported))
        .or((size != facts.settings.size).then_some(Step::ScaleServers(size)))
        .or_else(|| upkeep::adjust_operators(facts, None))
        .or_else(|| rollout::next_step(facts));
    Decision {
        step,
        finding: Some(goal.finding),
        is_outage: true,
        is_cut_off: false,
    }
}

/// Returns a goal that gets at least one server running, on any data. Reaching the goal can require
/// deleting a PVC.
///
/// If the operator did not provision a PVC's volume, deleting the PVC can destroy the data. Such a
/// PVC is deleted only if `may_delete` is true.
pub fn start_any_server(facts: &Facts, may_delete: bool) -> Goal<'static> {
    let is_on_its_way = |own: &&Server| {
        let is_placed = own
            .node()
            .is_none_or(|_| facts.node_of(own).is_some_and(|node| node.is_usable()));
        let is_blocked = !facts.has_begun && own.disk.is_some() && !own.has_state(State::Empty);
        !is_blocked && (can_build(facts, own) || is_placed && facts.silent_node_of(own).is_none())
    };
    let candidates = facts.active_servers().filter(is_on_its_way);
    let fixes = |own: &Server| {
        if can_build(facts, own) {
            Vec::new()
        } else {
            obstacles::fixes_for_server(facts, own, own.node())
        }
    };
    if let Some(server) = candidates.min_by_key(|own| fixes(own).len()) {
        return Goal::waiting(Finding::new(obstacles::describe(server), fixes(server)));
    }
    let Some(server) = facts
        .servers
        .iter()
        .min_by_key(|own| obstacles::fixes_for_pod_name(facts, own).len())
    else {
        return Goal::waiting(Finding::default());
    };
    let mut fixes = obstacles::fixes_for_pod_name(facts, server);
    let has_usable_node = facts.nodes.values().any(Node::is_usable);
    if !has_usable_node {
        fixes.extend(obstacles::before_a_command(facts, std::iter::empty()));
    }
    let step = if server.volume().is_some_and(|volume| volume.node.is_some()) {
        discard(server, "it starts on a usable node")
            .filter(|_| may_delete || facts.settings.makes_volumes)
    } else {
        restart(server)
    };
    let step = step.filter(|_| has_usable_node && facts.silent_node_of(server).is_none());
    Goal::waiting(Finding::new(obstacles::describe(server), fixes)).with(step)
}
