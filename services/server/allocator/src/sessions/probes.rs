//! Whether the machines of silent nodes still answer the other nodes' probes.

use super::Sessions;
use berth_domain::id::NodeName;
use std::collections::BTreeMap;

/// The most nodes that are probed, because a renewal has room for no more. With more silent nodes, the overlay moves nothing.
const PROBED_MAX: usize = 250;
/// How long an answer counts. Agents probe every second, so one lost probe proves nothing.
const ANSWER_LASTS_MS: u64 = 3_000;

/// A node whose agent is silent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeTarget {
    pub name: NodeName,
    /// A heard node has its address, so an answer may be that one's.
    pub is_inherited: bool,
}

/// A node that agents are to probe. The times are served times.
#[derive(Clone, Copy, Debug)]
pub(super) struct SilentNode {
    listed_at_ms: u64,
    is_probed: bool,
    answered_at_ms: Option<u64>,
}

impl Sessions {
    /// Names the nodes to probe, and sums up what the heard agents report of them.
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
            if !last.report.probes.is_empty() && state.speaks(*session, now_ms, self.times) {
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
            // Only an unanswered probe ends an answer. The loss of the witnesses does not.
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

    /// Whether a silent node's machine answers some other node.
    pub(crate) fn answers_probes(&self, name: &NodeName) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        let node = self.state().silent_nodes.get(name).copied();
        let answered_at_ms = node.and_then(|node| node.answered_at_ms);
        answered_at_ms.is_some_and(|at_ms| served_ms < at_ms + ANSWER_LASTS_MS)
    }

    /// Whether the first probe of a silent node may still come. Agents get the list with one renewal, and answer by the next.
    pub(crate) fn awaits_probes(&self, name: &NodeName) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        let node = self.state().silent_nodes.get(name).copied();
        node.is_some_and(|node| {
            !node.is_probed && served_ms < node.listed_at_ms + self.times.ttl_ms / 2
        })
    }
}
