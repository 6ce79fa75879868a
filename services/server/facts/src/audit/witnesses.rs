//! When each witness last spoke, and what the ledger cannot be compared with.

use berth_domain::Ledger;
use berth_domain::id::{ClusterName, NodeName};
use berth_domain::row::Node;
use std::collections::{BTreeMap, BTreeSet};

/// Two renewals of an agent, or three heartbeats of the operator, and some slack.
const SILENT_AFTER_MS: u64 = 35_000;

/// The source of one Kubernetes cluster's facts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kubernetes {
    /// When its list was last known to be current; none = this leader has no list.
    pub heard_ms: Option<u64>,
    /// It is an operator, or a former leader relied on it. A list that a person has reported may just end.
    pub is_expected: bool,
    /// It is too old to report the pods' addresses.
    pub lacks_addresses: bool,
}

/// Something that the ledger cannot be compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// None = it is not about one node.
    pub node: Option<NodeName>,
    /// "the pods on node worker-1"
    pub what: String,
    /// The cause, and what to do.
    pub why: String,
    /// For how long, as far as this leader knows.
    pub for_ms: u64,
    /// False if the cluster is set up without this witness.
    pub needs_attention: bool,
}

#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The first round.
    pub began_ms: Option<u64>,
    pub session_ttl_ms: u64,
    pub clusters: BTreeMap<ClusterName, Kubernetes>,
    agents: BTreeMap<NodeName, Agent>,
    /// Nodes without an agent that have reported `host-local`'s files.
    plugins: BTreeSet<NodeName>,
}

#[derive(Debug, Default)]
struct Agent {
    heard_ms: u64,
    /// Its last complete scan.
    complete_ms: Option<u64>,
    /// Why its last scan was not complete; empty = it was.
    incomplete: String,
}

impl Witnesses {
    pub fn hear(&mut self, node: &NodeName, incomplete: String, now_ms: u64) {
        let agent = self.agents.entry(node.clone()).or_default();
        if incomplete.is_empty() {
            agent.complete_ms = Some(now_ms);
        }
        (agent.heard_ms, agent.incomplete) = (now_ms, incomplete);
    }

    pub(crate) fn hear_plugin(&mut self, node: &NodeName) {
        self.plugins.insert(node.clone());
    }

    /// Forgets the nodes that the ledger no longer has.
    pub(crate) fn take_removed(&mut self, ledger: &Ledger) -> Vec<NodeName> {
        let names = self.agents.keys().chain(&self.plugins);
        let removed: Vec<NodeName> = names
            .filter(|name| ledger.node_named(name).is_none())
            .cloned()
            .collect();
        for name in &removed {
            self.agents.remove(name);
            self.plugins.remove(name);
        }
        removed
    }

    pub(crate) fn node_heard_ms(&self, node: &NodeName) -> u64 {
        self.agents.get(node).map_or(0, |agent| agent.heard_ms)
    }

    /// When its last complete scan came.
    pub(crate) fn node_scanned_ms(&self, node: &NodeName) -> u64 {
        let agent = self.agents.get(node);
        agent.and_then(|agent| agent.complete_ms).unwrap_or(0)
    }

    pub(crate) fn cluster_heard_ms(&self, cluster: &ClusterName) -> u64 {
        self.clusters
            .get(cluster)
            .map_or(u64::MAX, |source| source.heard_ms.unwrap_or(0))
    }

    /// Whether the node's agent has lately seen all its namespaces.
    pub(crate) fn is_scanned(&self, node: &NodeName, now_ms: u64) -> bool {
        let complete_ms = self.agents.get(node).and_then(|agent| agent.complete_ms);
        complete_ms.is_some_and(|at_ms| now_ms <= at_ms + self.agent_patience_ms())
    }

    /// Whether everybody on whose word a former leader may have withheld an address has reported to this one.
    pub(crate) fn have_all_spoken(&self, ledger: &Ledger, now_ms: u64) -> bool {
        self.age_ms(None, now_ms) > SILENT_AFTER_MS
            && self.kubernetes_gaps(ledger, now_ms).is_empty()
            && self.overdue_node(ledger, now_ms).is_none()
    }

    /// A node that should have reported to this leader by now. One without allocations may still run another IPAM's pods.
    pub(crate) fn overdue_node(&self, ledger: &Ledger, now_ms: u64) -> Option<NodeName> {
        let has_kubernetes = self
            .clusters
            .values()
            .any(|source| source.heard_ms.is_some());
        let has_spoken = |node: &Node| match ledger.last_session(node.id) {
            Some(_) => self
                .agents
                .get(&node.name)
                .is_some_and(|agent| agent.complete_ms.is_some()),
            None => has_kubernetes || self.plugins.contains(&node.name),
        };
        let silent = real_nodes(ledger).find(|node| !has_spoken(node))?;
        (self.age_ms(None, now_ms) > SILENT_AFTER_MS).then(|| silent.name.clone())
    }

    pub fn gaps(&self, ledger: &Ledger, now_ms: u64) -> Vec<Gap> {
        let mut gaps = self.kubernetes_gaps(ledger, now_ms);
        let mut without_agent = Vec::new();
        for node in real_nodes(ledger).filter(|node| has_pods(ledger, node)) {
            match ledger.last_session(node.id) {
                Some(session) => {
                    gaps.extend(self.node_gap(&node.name, session.expired.is_some(), now_ms))
                }
                None => without_agent.push(&node.name),
            }
        }
        gaps.extend(without_agent.split_first().map(|(first, others)| Gap {
            node: None,
            what: match others.len() {
                0 => format!("the pods on node {first}"),
                more => format!("the pods on node {first} and {more} more"),
            },
            why: "no berth-agent runs there; run one to have the pods' interfaces checked".into(),
            for_ms: self.age_ms(None, now_ms),
            needs_attention: false,
        }));
        gaps
    }

    fn node_gap(&self, node: &NodeName, has_expired: bool, now_ms: u64) -> Option<Gap> {
        let agent = self.agents.get(node);
        let for_ms = self.age_ms(agent.and_then(|agent| agent.complete_ms), now_ms);
        if for_ms <= self.agent_patience_ms() && !has_expired {
            return None;
        }
        let why = match agent {
            Some(agent)
                if !agent.incomplete.is_empty()
                    && now_ms <= agent.heard_ms + self.agent_patience_ms() =>
            {
                &agent.incomplete
            }
            _ => {
                "its berth-agent does not report them; check that it runs, reaches the servers, and is not older than they are"
            }
        };
        Some(Gap {
            node: Some(node.clone()),
            what: format!("the pods on node {node}"),
            why: why.to_owned(),
            for_ms,
            needs_attention: true,
        })
    }

    fn kubernetes_gaps(&self, ledger: &Ledger, now_ms: u64) -> Vec<Gap> {
        let gap = |what: String, source: &Kubernetes| {
            let for_ms = self.age_ms(source.heard_ms.filter(|_| !source.lacks_addresses), now_ms);
            let why = match source.lacks_addresses {
                true => "berth-operator is too old to report their addresses; upgrade it",
                false => {
                    "berth-operator does not report; check that it runs, and reaches the API server and Berth's servers"
                }
            };
            (for_ms > SILENT_AFTER_MS).then(|| Gap {
                node: None,
                what,
                why: why.into(),
                for_ms,
                needs_attention: true,
            })
        };
        // A leader that has never heard of the operator knows of Kubernetes by the nodes.
        if self.clusters.is_empty() && ledger.nodes().any(|node| node.joined || node.uid.is_some())
        {
            return Vec::from_iter(gap("Kubernetes' pods".into(), &Kubernetes::default()));
        }
        let expected = self
            .clusters
            .iter()
            .filter(|(_, source)| source.is_expected);
        expected
            .filter_map(|(name, source)| {
                gap(format!("the pods of Kubernetes cluster {name}"), source)
            })
            .collect()
    }

    /// Since then, or else since the first round.
    fn age_ms(&self, at_ms: Option<u64>, now_ms: u64) -> u64 {
        at_ms
            .or(self.began_ms)
            .map_or(0, |at_ms| now_ms.saturating_sub(at_ms))
    }

    fn agent_patience_ms(&self) -> u64 {
        SILENT_AFTER_MS.max(self.session_ttl_ms / 2)
    }
}

fn real_nodes(ledger: &Ledger) -> impl Iterator<Item = &Node> {
    let all = ledger.nodes().map(|node| &**node);
    all.filter(|node| !node.zone.is_load_test())
}

fn has_pods(ledger: &Ledger, node: &Node) -> bool {
    ledger.node_allocations(node.id).next().is_some()
}
