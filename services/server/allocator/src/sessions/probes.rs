//! Tracks whether the machines of nodes with unresponsive agents still answer probes from the other
//! nodes.

use super::Sessions;
use berth_domain::id::NodeName;
use std::collections::BTreeMap;

/// The maximum number of unresponsive nodes that the agents probe. A session renewal has no room
/// for more. If more nodes are unresponsive, no static address fails over in the fencing mode
/// `overlay`.
const PROBED_MAX: usize = 250;
/// How long a node counts as running after it answered a probe. Agents probe every second, so a
/// single lost probe proves nothing.
const ANSWER_LASTS_MS: u64 = 3_000;

/// A node whose agent is unresponsive, and that the other nodes should probe.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeTarget {
    pub name: NodeName,
    /// True if a responsive node now has the same IP address, so that an answer may come from that
    /// node instead.
    pub is_inherited: bool,
}

/// The probe results for one unresponsive node. The times count only this leader's serving time, as
/// [`Sessions::served_ms`] does.
#[derive(Clone, Copy, Debug)]
pub(super) struct SilentNode {
    listed_at_ms: u64,
    is_probed: bool,
    answered_at_ms: Option<u64>,
}

impl Sessions {
    /// Sets the nodes that agents should probe, and updates each node's status from the latest
    /// reports of the responsive agents.
    pub(crate) fn set_silent_nodes(&self, mut targets: Vec<ProbeTarget>) {
        targets.sort();
        targets.truncate(PROBED_MAX);
        let served_ms = self.served_ms().unwrap_or(0);
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        let new = SilentNode {
            listed_at_ms: served_ms,
            is_probed: false,
            answered_at_ms: None,
        };
        let mut answers: BTreeMap<&str, bool> = BTreeMap::new();
        for (session, last) in &state.fences {
            if !last.report.probes.is_empty()
                && state.is_recently_renewed(*session, now_ms, self.times)
            {
                for (name, has_answered) in &last.report.probes {
                    *answers.entry(name).or_default() |= has_answered;
                }
            }
        }
        let mut nodes = BTreeMap::new();
        for ProbeTarget { name, is_inherited } in targets {
            let mut node = state.silent_nodes.get(&name).copied().unwrap_or(new);
            let answer = answers.get(name.as_str());
            node.is_probed |= answer.is_some() || is_inherited;
            // If no agent reports a probe result for this node, keep its previous status. Only an
            // unanswered probe shows that the node is off. A lack of results may just mean that the
            // probing agents are gone.
            let is_recent = |at_ms: u64| served_ms < at_ms + ANSWER_LASTS_MS;
            let is_on = answer
                .copied()
                .unwrap_or(node.answered_at_ms.is_some_and(is_recent));
            if is_on && !is_inherited {
                node.answered_at_ms = Some(served_ms);
            }
            nodes.insert(name, node);
        }
        state.silent_nodes = nodes;
    }

    pub fn silent_nodes(&self) -> Vec<NodeName> {
        self.state().silent_nodes.keys().cloned().collect()
    }

    /// Returns true if the machine of this unresponsive node has recently answered a probe from
    /// another node.
    pub(crate) fn answers_probes(&self, name: &NodeName) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        let node = self.state().silent_nodes.get(name).copied();
        let answered_at_ms = node.and_then(|node| node.answered_at_ms);
        answered_at_ms.is_some_and(|at_ms| served_ms < at_ms + ANSWER_LASTS_MS)
    }

    /// Returns true if the first probe result for this unresponsive node may still arrive. Agents
    /// receive the list of nodes with one renewal, and report the results with the next.
    pub(crate) fn awaits_probes(&self, name: &NodeName) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        let node = self.state().silent_nodes.get(name).copied();
        node.is_some_and(|node| {
            !node.is_probed && served_ms < node.listed_at_ms + self.times.ttl_ms / 2
        })
    }
}
