//! Tracks when each node and each Kubernetes cluster last reported to the audit. From that, it
//! determines which parts of the cluster cannot be compared with the ledger, because their reports
//! are missing.

use berth_domain::Ledger;
use berth_domain::id::{ClusterName, NodeName};
use berth_domain::row::Node;
use std::collections::{BTreeMap, BTreeSet};

/// An agent or operator counts as unresponsive if it has not reported for this long. That is a
/// little more than two of an agent's session renewals, or three of the operator's heartbeats.
const UNRESPONSIVE_AFTER_MS: u64 = 35_000;

/// The status of the reporter (usually the operator) that sends one Kubernetes cluster's state to
/// the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReporterStatus {
    /// The time at which the reporter's list of objects was last known to be up to date. `None` if
    /// this leader has not received a list.
    pub heard_ms: Option<u64>,
    /// True if it is a problem when the reports stop. That is the case if an operator sends them,
    /// or if a previous leader relied on them. Reports that a user sends manually may simply stop.
    pub is_expected: bool,
}

/// A part of the cluster that the audit cannot compare with the ledger, because reports about it
/// are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The affected node, or `None` if the gap is not about a single node.
    pub node: Option<NodeName>,
    /// A description of what cannot be compared, such as "the pods on node worker-1".
    pub what: String,
    /// An explanation of why the reports are missing and how to fix that.
    pub why: String,
    /// How long the reports have been missing, as far as this leader can tell.
    pub for_ms: u64,
    /// False if the missing reports are normal, because the cluster was set up without the
    /// component that would send them.
    pub needs_attention: bool,
}

/// Tracks when each source of the audit's reports (an agent, a CNI plugin or an operator) last
/// reported.
#[derive(Debug, Default)]
pub(super) struct Reporters {
    /// The time of the first audit round.
    pub began_ms: Option<u64>,
    pub session_ttl_ms: u64,
    pub clusters: BTreeMap<ClusterName, ReporterStatus>,
    agents: BTreeMap<NodeName, Agent>,
    /// The nodes that have no agent, but have reported the lease files of the `host-local` plugin.
    plugins: BTreeSet<NodeName>,
}

#[derive(Debug, Default)]
struct Agent {
    last_report_ms: u64,
    /// The time of the agent's last complete scan of its node.
    complete_ms: Option<u64>,
    /// The reason why the agent's last scan was incomplete. Empty if the scan was complete.
    incomplete: String,
}

impl Reporters {
    pub fn record_agent_report(&mut self, node: &NodeName, incomplete: String, now_ms: u64) {
        let agent = self.agents.entry(node.clone()).or_default();
        if incomplete.is_empty() {
            agent.complete_ms = Some(now_ms);
        }
        agent.last_report_ms = now_ms;
        agent.incomplete = incomplete;
    }

    pub(crate) fn record_plugin_report(&mut self, node: &NodeName) {
        self.plugins.insert(node.clone());
    }

    /// Forgets the nodes that have been removed from the ledger, and returns their names.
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

    pub(crate) fn node_last_report_ms(&self, node: &NodeName) -> u64 {
        self.agents
            .get(node)
            .map_or(0, |agent| agent.last_report_ms)
    }

    /// Returns the time at which the node's last complete scan arrived, or 0 if there was none.
    pub(crate) fn node_scanned_ms(&self, node: &NodeName) -> u64 {
        let agent = self.agents.get(node);
        agent.and_then(|agent| agent.complete_ms).unwrap_or(0)
    }

    pub(crate) fn cluster_last_report_ms(&self, cluster: &ClusterName) -> u64 {
        self.clusters
            .get(cluster)
            .map_or(u64::MAX, |source| source.heard_ms.unwrap_or(0))
    }

    /// Returns true if the node's agent has recently completed a scan of all network namespaces.
    pub(crate) fn is_scanned(&self, node: &NodeName, now_ms: u64) -> bool {
        let complete_ms = self.agents.get(node).and_then(|agent| agent.complete_ms);
        complete_ms.is_some_and(|at_ms| now_ms <= at_ms + self.agent_timeout_ms())
    }

    /// Returns true if all nodes and Kubernetes clusters have reported to this leader. Until then,
    /// the addresses that a previous leader blocked must stay blocked, because this leader may not
    /// have heard of their users yet.
    pub(crate) fn have_all_reported(&self, ledger: &Ledger, now_ms: u64) -> bool {
        self.age_ms(None, now_ms) > UNRESPONSIVE_AFTER_MS
            && self.kubernetes_gaps(ledger, now_ms).is_empty()
            && self.overdue_node(ledger, now_ms).is_none()
    }

    /// Returns a node that should have reported to this leader by now, but has not. This includes
    /// nodes without allocations, because they may run pods whose addresses come from another IP
    /// address manager.
    pub(crate) fn overdue_node(&self, ledger: &Ledger, now_ms: u64) -> Option<NodeName> {
        let has_kubernetes = self
            .clusters
            .values()
            .any(|source| source.heard_ms.is_some());
        let has_reported = |node: &Node| match ledger.last_session(node.id) {
            Some(_) => self
                .agents
                .get(&node.name)
                .is_some_and(|agent| agent.complete_ms.is_some()),
            None => has_kubernetes || self.plugins.contains(&node.name),
        };
        let silent = real_nodes(ledger).find(|node| !has_reported(node))?;
        (self.age_ms(None, now_ms) > UNRESPONSIVE_AFTER_MS).then(|| silent.name.clone())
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
        if for_ms <= self.agent_timeout_ms() && !has_expired {
            return None;
        }
        let why = match agent {
            Some(agent)
                if !agent.incomplete.is_empty()
                    && now_ms <= agent.last_report_ms + self.agent_timeout_ms() =>
            {
                &agent.incomplete
            }
            _ => "its berth-agent does not report them; check that it runs and reaches the servers",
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
        let gap = |what: String, source: &ReporterStatus| {
            let for_ms = self.age_ms(source.heard_ms, now_ms);
            let why = "berth-operator does not report; check that it runs, and reaches the API server and Berth's servers";
            (for_ms > UNRESPONSIVE_AFTER_MS).then(|| Gap {
                node: None,
                what,
                why: why.into(),
                for_ms,
                needs_attention: true,
            })
        };
        // No operator has reported to this leader. If the ledger's node records show that the
        // cluster runs on Kubernetes, those reports are missing.
        if self.clusters.is_empty() && ledger.nodes().any(|node| node.joined || node.uid.is_some())
        {
            return Vec::from_iter(gap("Kubernetes' pods".into(), &ReporterStatus::default()));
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

    /// Returns the time elapsed since `at_ms`, or since the first audit round if `at_ms` is `None`.
    fn age_ms(&self, at_ms: Option<u64>, now_ms: u64) -> u64 {
        at_ms
            .or(self.began_ms)
            .map_or(0, |at_ms| now_ms.saturating_sub(at_ms))
    }

    fn agent_timeout_ms(&self) -> u64 {
        UNRESPONSIVE_AFTER_MS.max(self.session_ttl_ms / 2)
    }
}

fn real_nodes(ledger: &Ledger) -> impl Iterator<Item = &Node> {
    let all = ledger.nodes().map(|node| &**node);
    all.filter(|node| !node.zone.is_load_test())
}

fn has_pods(ledger: &Ledger, node: &Node) -> bool {
    ledger.node_allocations(node.id).next().is_some()
}
