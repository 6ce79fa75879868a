//! What follows from the ledger, the facts and the nodes' reports: each node's orders, each ADD's verdict, and the next commands. Pure.

use super::claim::ClaimPlanner;
use berth_domain::Ledger;
use berth_domain::command::SetEgress;
use berth_domain::id::{ClaimName, Generation, NodeId, NodeName, Revision, SessionEpoch};
use berth_domain::row::{Allocation, EgressSpec, Node};
use berth_proto::v1::{EgressAssignment, EgressPod, NodeEgress, SyncEgressRequest};
use berthd_facts::Lookup;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An agent calls at least every five seconds.
pub(super) const CONNECTED_FOR_MS: u64 = 8_000;

/// A node's last call.
#[derive(Clone, Debug)]
pub struct Report {
    pub said: Arc<SyncEgressRequest>,
    pub heard_at_ms: u64,
}

/// All that a plan depends on.
pub struct Input<'a> {
    pub ledger: &'a Ledger,
    pub reports: &'a BTreeMap<NodeId, Report>,
    /// When this leader began to take reports.
    pub began_ms: u64,
    pub now_ms: u64,
    /// What Kubernetes says of an allocation's pod.
    pub pod: &'a dyn Fn(&Allocation) -> Lookup,
    /// Whether an administrator has taken the node out of service.
    pub is_off: &'a dyn Fn(&Node) -> bool,
    /// Whether the session's agent is too old for egress claims.
    pub is_outdated: &'a dyn Fn(SessionEpoch) -> bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub revision: Revision,
    pub commands: Vec<SetEgress>,
    pub claims: BTreeMap<ClaimName, ClaimStatus>,
    /// The claims that a recovery has lost, although nodes still have their pods.
    pub lost: BTreeSet<String>,
    /// The part of the orders that all nodes share, in the order of the claims' creation.
    pub(super) assignments: Vec<(ClaimName, EgressAssignment)>,
    /// The orders for lost claims, which keep their pods from calling out.
    kept: BTreeMap<NodeId, Vec<EgressAssignment>>,
    pub(super) verdicts: BTreeMap<Generation, Verdict>,
    /// Until a recovery closes, the nodes know better than the ledger.
    is_recovering: bool,
    nodes: BTreeSet<NodeId>,
}

/// Whether an ADD may be answered. Each text continues "the pod waits, because".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Start,
    Wait(String),
    /// Waiting would not help.
    Refuse(String),
}

/// One claim, as people want to know it.
#[derive(Clone, Debug, Default)]
pub struct ClaimStatus {
    pub spec: EgressSpec,
    /// The selected pods of each node.
    pub pods: BTreeMap<NodeId, Vec<EgressPod>>,
    pub announcing: Vec<NodeName>,
    /// The nodes that hold a block or a role.
    pub holders: Vec<NodeName>,
    /// Why selected pods cannot call from the address, and what to do.
    pub fault: Option<String>,
    /// A change that has not reached all nodes yet.
    pub pending: Option<String>,
}

impl Report {
    pub(super) fn assignment(&self, claim: &str) -> Option<&EgressAssignment> {
        self.claims().iter().find(|known| known.claim == claim)
    }

    fn claims(&self) -> &[EgressAssignment] {
        self.said
            .applied
            .as_ref()
            .map_or(&[], |applied| &applied.claims)
    }

    /// The revision is left out, because it changes with every pod in the cluster.
    pub(super) fn says_the_same(&self, other: &Self) -> bool {
        self.claims() == other.claims()
            && self.said.epoch == other.said.epoch
            && self.said.error == other.said.error
            && self.said.can_announce == other.said.can_announce
            && self.said.announcing == other.said.announcing
    }
}

impl Plan {
    pub fn new(input: &Input) -> Self {
        let ledger = input.ledger;
        let mut plan = Self {
            revision: ledger.revision(),
            is_recovering: ledger.is_recovering(),
            nodes: ledger.nodes().map(|node| node.id).collect(),
            ..Self::default()
        };
        let mut namespaces = BTreeMap::<_, Vec<&Allocation>>::new();
        for (claim, _) in ledger.egress_claims() {
            namespaces.insert((&claim.name.cluster, &claim.name.namespace), Vec::new());
        }
        for row in ledger.allocations_unordered() {
            if let Some(pods) = namespaces.get_mut(&(&row.key.cluster, &row.pod.namespace))
                && row.key.is_of_cluster_network()
            {
                pods.push(row);
            }
        }
        for pods in namespaces.values_mut() {
            pods.sort_by_key(|row| row.generation);
        }
        for (claim, egress) in ledger.egress_claims() {
            let pods = &namespaces[&(&claim.name.cluster, &claim.name.namespace)];
            ClaimPlanner::new(input, claim, egress).add_to(&mut plan, pods);
        }
        plan.keep_lost_claims(input);
        if plan.is_recovering {
            plan.commands.clear();
        }
        plan
    }

    /// A lost claim's pods must not fall back to their node's address. They call nobody outside until it is declared again.
    fn keep_lost_claims(&mut self, input: &Input) {
        let ledger = input.ledger;
        for (node, report) in input.reports {
            for known in report.claims() {
                let is_listed = self
                    .assignments
                    .iter()
                    .any(|(_, own)| own.claim == known.claim);
                if is_listed || known.recovered_revision == recovered_revision(ledger) {
                    continue;
                }
                let mut kept = EgressAssignment {
                    blocks: Vec::new(),
                    announcers: Vec::new(),
                    ..known.clone()
                };
                kept.pods.retain(|pod| {
                    let mut running = ledger.node_allocations(*node);
                    running.any(|row| row.key.container.as_str() == pod.container_id)
                        || is_stray(ledger, *node, pod)
                });
                if !kept.pods.is_empty() {
                    self.lost.insert(kept.claim.clone());
                    self.kept.entry(*node).or_default().push(kept);
                }
            }
        }
    }

    /// What the node should do. None = it keeps what it has.
    pub fn orders(&self, node: NodeId) -> Option<NodeEgress> {
        let own = self
            .assignments
            .iter()
            .map(|(name, shared)| EgressAssignment {
                pods: self.claims[name]
                    .pods
                    .get(&node)
                    .cloned()
                    .unwrap_or_default(),
                ..shared.clone()
            });
        let kept = self.kept.get(&node).into_iter().flatten().cloned();
        (!self.is_recovering).then(|| NodeEgress {
            revision: self.revision.0,
            claims: own.chain(kept).collect(),
        })
    }

    pub fn verdict(&self, bind: Generation) -> Verdict {
        self.verdicts.get(&bind).cloned().unwrap_or(Verdict::Start)
    }

    /// Whether a later plan may still need this report.
    pub(super) fn needs(&self, node: NodeId, report: &Report, now_ms: u64) -> bool {
        now_ms < report.heard_at_ms + CONNECTED_FOR_MS
            || !self.claims.is_empty() && self.nodes.contains(&node)
    }
}

pub(super) fn recovered_revision(ledger: &Ledger) -> u64 {
    ledger.recovery().map_or(0, |row| row.began.0)
}

/// Whether the pod runs on the node, although a recovery could not adopt it.
pub(super) fn is_stray(ledger: &Ledger, node: NodeId, pod: &EgressPod) -> bool {
    let mut strays = ledger.node_strays(node);
    strays.any(|row| row.key.container.as_str() == pod.container_id)
}
