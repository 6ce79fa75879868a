//! Probes other nodes by ARP. We use ARP for two reasons. The other node's kernel answers even if
//! its agent is down. And an IP firewall cannot block ARP inside the tunnel, which would cause a
//! false alarm.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_datapath::NodeId;
use tracing::debug;

use crate::kernel::neighbour::{self, Mac};

/// The number of nodes that are probed in each round, in addition to those whose last probe failed.
const PEERS_PER_ROUND: usize = 3;
/// The maximum number of previously failed nodes that are probed again in one round.
const FAILED_PEERS_PER_ROUND: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub interface: String,
    pub source: Ipv4Addr,
    pub address: Ipv4Addr,
    /// The MAC to send the probe to, or `None` to broadcast it.
    pub mac: Option<Mac>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// A small probe was answered, but one of this size (the pods' MTU) was lost.
    TooLarge(u32),
    Silent,
}

#[derive(Debug, Default)]
pub struct Probes {
    /// Maps each node to its last probe's outcome, and to whether the probe before had the same
    /// outcome.
    pub outcomes: BTreeMap<NodeId, (Outcome, bool)>,
    /// The nodes are probed round-robin, and this is the last one that was probed. The next round
    /// starts after it.
    cursor: Option<NodeId>,
}

impl Probes {
    /// Runs one round of probes, which blocks for at most a second. `mtu` is the largest MTU of any
    /// pod on this node.
    pub fn run(&mut self, targets: &BTreeMap<NodeId, Target>, mtu: Option<u32>) {
        self.outcomes.retain(|node, _| targets.contains_key(node));
        let chosen = self.choose(targets);
        self.probe(chosen, targets, mtu);
    }

    /// Probes every target once, and treats each outcome as confirmed. A target that cannot be
    /// probed counts as not answering.
    pub fn probe_all(targets: &BTreeMap<NodeId, Target>, mtu: u32) -> Self {
        let mut probes = Self::default();
        probes.probe(targets.keys().copied().collect(), targets, Some(mtu));
        for node in targets.keys() {
            let outcome = probes.last(*node).unwrap_or(Outcome::Silent);
            probes.outcomes.insert(*node, (outcome, true));
        }
        probes
    }

    fn probe(&mut self, chosen: Vec<NodeId>, targets: &BTreeMap<NodeId, Target>, mtu: Option<u32>) {
        for ((interface, source), nodes) in by_link(chosen, targets) {
            let asked = probe_addresses(&nodes, targets);
            match probe_link(interface, source, asked, mtu) {
                Ok(outcomes) => nodes
                    .into_iter()
                    .zip(outcomes)
                    .for_each(|(node, outcome)| self.record(node, outcome)),
                Err(reason) => debug!(%reason, interface, "cannot probe the other nodes"),
            }
        }
    }

    pub fn record(&mut self, node: NodeId, outcome: Outcome) {
        let is_repeated = self.last(node) == Some(outcome);
        self.outcomes.insert(node, (outcome, is_repeated));
    }

    pub fn last(&self, node: NodeId) -> Option<Outcome> {
        self.outcomes.get(&node).map(|(outcome, _)| *outcome)
    }

    fn choose(&mut self, targets: &BTreeMap<NodeId, Target>) -> Vec<NodeId> {
        // Start at an arbitrary node, so that the agents do not all probe the same nodes at once.
        let anywhere = || {
            targets
                .keys()
                .nth(std::process::id() as usize % targets.len().max(1))
                .copied()
        };
        let cursor = self.cursor.or_else(anywhere).unwrap_or(0);
        let around = targets
            .range(cursor.saturating_add(1)..)
            .chain(targets.range(..=cursor))
            .map(|(node, _)| *node);
        let mut chosen = Vec::from_iter(around.clone().take(PEERS_PER_ROUND));
        self.cursor = chosen.last().copied();
        let has_failed = |node: &NodeId| {
            self.last(*node)
                .is_some_and(|last| last != Outcome::Answered)
        };
        chosen.extend(
            around
                .skip(PEERS_PER_ROUND)
                .filter(has_failed)
                .take(FAILED_PEERS_PER_ROUND),
        );
        chosen
    }
}

/// Sends one small probe to each target, and returns the MAC that answered, if any. Targets whose
/// probe could not be sent are left out.
pub fn probe_responders(targets: &BTreeMap<NodeId, Target>) -> Vec<(NodeId, Option<Mac>)> {
    let mut found = Vec::new();
    for ((interface, source), nodes) in by_link(targets.keys().copied(), targets) {
        let answers = neighbour::ping(interface, source, &probe_addresses(&nodes, targets), 0);
        found.extend(nodes.into_iter().zip(answers.unwrap_or_default()));
    }
    found
}

fn by_link(
    nodes: impl IntoIterator<Item = NodeId>,
    targets: &BTreeMap<NodeId, Target>,
) -> BTreeMap<(&str, Ipv4Addr), Vec<NodeId>> {
    let mut by_link: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        let target = &targets[&node];
        let link = (target.interface.as_str(), target.source);
        by_link.entry(link).or_default().push(node);
    }
    by_link
}

fn probe_addresses(
    nodes: &[NodeId],
    targets: &BTreeMap<NodeId, Target>,
) -> Vec<(Ipv4Addr, Option<Mac>)> {
    let question = |node| (targets[node].address, targets[node].mac);
    nodes.iter().map(question).collect()
}

fn probe_link(
    interface: &str,
    source: Ipv4Addr,
    asked: Vec<(Ipv4Addr, Option<Mac>)>,
    mtu: Option<u32>,
) -> std::io::Result<Vec<Outcome>> {
    let small = neighbour::ping(interface, source, &asked, 0)?;
    let alive = asked.iter().zip(&small).filter(|(_, mac)| mac.is_some());
    let alive = Vec::from_iter(alive.map(|((address, _), mac)| (*address, *mac)));
    let mut large = mtu
        .map(|mtu| neighbour::ping(interface, source, &alive, mtu as usize))
        .transpose()?
        .into_iter()
        .flatten();
    let outcome = |mac: Option<Mac>| match (mac.map(|_| large.next()), mtu) {
        (None, _) => Outcome::Silent,
        (Some(Some(None)), Some(mtu)) => Outcome::TooLarge(mtu),
        _ => Outcome::Answered,
    };
    Ok(small.into_iter().map(outcome).collect())
}
