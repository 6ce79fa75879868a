//! Computes the plan for all egress claims from the ledger, the Kubernetes state and the nodes'
//! reports. The plan contains each node's egress configuration, whether each waiting ADD may
//! complete, and the commands to propose next. This module does no I/O.

use super::claim::ClaimPlanner;
use super::node_networks::NodeNetworks;
use berth_domain::Ledger;
use berth_domain::command::SetEgress;
use berth_domain::id::{ClaimName, Generation, NodeId, NodeName, Revision, Zone};
use berth_domain::row::{Allocation, EgressSpec, Node};
use berth_proto::v1::{EgressAssignment, EgressPod, NodeEgress, PortBlock, SyncEgressRequest};
use berthd_facts::{Lookup, NamespaceLookup};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node counts as connected for this long after its last report. Agents report at least every
/// five seconds.
pub(super) const CONNECTED_FOR_MS: u64 = 8_000;

/// A node's most recent `SyncEgress` request, and the time it arrived.
#[derive(Clone, Debug)]
pub struct Report {
    pub request: Arc<SyncEgressRequest>,
    pub received_at_ms: u64,
}

/// All the data from which an egress plan is computed.
pub struct Input<'a> {
    pub ledger: &'a Ledger,
    pub reports: &'a BTreeMap<NodeId, Report>,
    /// The time at which this leader began to accept the nodes' reports.
    pub began_ms: u64,
    pub now_ms: u64,
    /// The current ledger time. It can be later than the time of the ledger's last entry.
    pub ledger_ms: u64,
    /// Looks up the Kubernetes pod that an allocation belongs to.
    pub pod: &'a dyn Fn(&Allocation) -> Lookup,
    /// Looks up a claim's namespace in Kubernetes, by name.
    pub namespace: &'a dyn Fn(&ClaimName) -> NamespaceLookup,
    /// Returns true if the operator has confirmed its reports since the allocation was made.
    pub is_reported_since_bind: &'a dyn Fn(&Allocation) -> bool,
    /// Returns true if an administrator has marked the node as out of service.
    pub is_out_of_service: &'a dyn Fn(&Node) -> bool,
    /// Returns the zone in the labels of the node's Node object.
    pub zone: &'a dyn Fn(&Node) -> Option<Zone>,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub revision: Revision,
    pub commands: Vec<SetEgress>,
    pub claims: BTreeMap<ClaimName, ClaimStatus>,
    /// The egress claims that a recovery failed to restore in the ledger, although pods that they
    /// selected are still running.
    pub lost: BTreeSet<String>,
    pub node_networks: NodeNetworks,
    /// For each egress claim, the configuration that is sent to the nodes. The oldest claim comes
    /// first.
    pub(super) assignments: Vec<Assignment>,
    /// Each node's configuration for the egress claims that were lost in a recovery. This
    /// configuration blocks the outgoing connections of the pods that those claims selected.
    lost_assignments: BTreeMap<NodeId, Vec<EgressAssignment>>,
    pub(super) verdicts: BTreeMap<Generation, Verdict>,
    /// True while a recovery is in progress. The ledger may then be older than the nodes' state, so
    /// the nodes keep their current configuration.
    is_recovering: bool,
    nodes: BTreeSet<NodeId>,
}

/// The configuration that the nodes get for one egress claim, without the list of selected pods.
#[derive(Debug)]
pub(super) struct Assignment {
    pub name: ClaimName,
    /// The part that is the same on all nodes.
    pub shared: EgressAssignment,
    /// For each node, the blocks of source ports that it must not use for new connections.
    pub closed_blocks: BTreeMap<NodeId, Vec<PortBlock>>,
}

/// Says whether a pod's egress claims allow its ADD to complete. Each message completes the
/// sentence "the pod waits, because ...".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Start,
    Wait(String),
    /// The pod cannot start, and waiting would not help.
    Refuse(String),
}

/// The status of one egress claim, as shown to users.
#[derive(Clone, Debug, Default)]
pub struct ClaimStatus {
    pub spec: EgressSpec,
    /// The ledger revision from which this status was computed.
    pub revision: Revision,
    /// The pods that the claim selects, grouped by node.
    pub pods: BTreeMap<NodeId, Vec<EgressPod>>,
    pub announcing: Vec<NodeName>,
    /// The nodes that have a block of the claim's source ports, or are chosen to announce its
    /// address.
    pub holders: Vec<NodeName>,
    /// The reason why selected pods cannot use the claim's address for outgoing connections, with
    /// advice for the user.
    pub fault: Option<String>,
    /// Describes a change that not all nodes have applied yet.
    pub pending: Option<String>,
    /// Explains that few ports are left for new nodes, with advice for the user.
    pub shortage: Option<String>,
}

impl Report {
    pub(super) fn assignment(&self, claim: &str) -> Option<&EgressAssignment> {
        self.claims().iter().find(|known| known.claim == claim)
    }

    fn claims(&self) -> &[EgressAssignment] {
        self.request
            .applied
            .as_ref()
            .map_or(&[], |applied| &applied.claims)
    }

    /// Returns true if both reports have the same content. Ignores the ledger revision, which
    /// changes whenever any pod in the cluster starts or stops.
    pub(super) fn has_same_content(&self, other: &Self) -> bool {
        let content = |report: &Self| {
            let mut request = (*report.request).clone();
            request.applied.get_or_insert_default().revision = 0;
            request
        };
        content(self) == content(other)
    }
}

impl Plan {
    pub fn new(input: &Input) -> Self {
        let ledger = input.ledger;
        let mut plan = Self {
            revision: ledger.revision(),
            node_networks: NodeNetworks::new(input),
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

    /// Handles egress claims that were lost from the ledger in a recovery, but that nodes still
    /// apply.
    ///
    /// The pods of such a claim must not fall back to their node's address. Their outgoing
    /// connections therefore stay blocked until the claim is created again.
    fn keep_lost_claims(&mut self, input: &Input) {
        let ledger = input.ledger;
        for (node, report) in input.reports {
            for known in report.claims() {
                let is_listed = self
                    .assignments
                    .iter()
                    .any(|own| own.shared.claim == known.claim);
                if is_listed || known.recovered_revision == recovered_revision(ledger) {
                    continue;
                }
                let mut kept = EgressAssignment {
                    blocks: Vec::new(),
                    announcers: Vec::new(),
                    closed_blocks: Vec::new(),
                    ..known.clone()
                };
                kept.pods.retain(|pod| {
                    let mut running = ledger.node_allocations(*node);
                    running.any(|row| row.key.container.as_str() == pod.container_id)
                        || is_stray(ledger, *node, pod)
                });
                if !kept.pods.is_empty() {
                    self.lost.insert(kept.claim.clone());
                    self.lost_assignments.entry(*node).or_default().push(kept);
                }
            }
        }
    }

    /// Returns the egress configuration that the node should apply. Returns `None` during a
    /// recovery, when the node should keep its current one.
    pub fn node_config(&self, node: NodeId) -> Option<NodeEgress> {
        let own = self.assignments.iter().map(|assignment| {
            let pods = self.claims[&assignment.name].pods.get(&node);
            EgressAssignment {
                pods: pods.cloned().unwrap_or_default(),
                closed_blocks: assignment
                    .closed_blocks
                    .get(&node)
                    .cloned()
                    .unwrap_or_default(),
                ..assignment.shared.clone()
            }
        });
        let kept = self
            .lost_assignments
            .get(&node)
            .into_iter()
            .flatten()
            .cloned();
        let mut config = NodeEgress {
            revision: self.revision.0,
            claims: own.chain(kept).collect(),
            node_addresses: Vec::new(),
        };
        // Send the list of all nodes' addresses only to a node that has pods selected by an egress
        // claim. The list can be long, and other nodes do not need it.
        if config.claims.iter().any(|claim| !claim.pods.is_empty()) {
            config.node_addresses = self.node_networks.addresses();
        }
        (!self.is_recovering).then_some(config)
    }

    pub fn verdict(&self, bind: Generation) -> Verdict {
        self.verdicts.get(&bind).cloned().unwrap_or(Verdict::Start)
    }

    /// Returns true if the node's report must be kept for later plans: either it is recent, or
    /// there are egress claims and the node still exists.
    pub(super) fn needs_report(&self, node: NodeId, report: &Report, now_ms: u64) -> bool {
        now_ms < report.received_at_ms + CONNECTED_FOR_MS
            || !self.claims.is_empty() && self.nodes.contains(&node)
    }
}

pub(super) fn recovered_revision(ledger: &Ledger) -> u64 {
    ledger.recovery().map_or(0, |row| row.began.0)
}

/// Returns true if the pod is running on this node, but a recovery could not add its allocation to
/// the ledger. Such a pod is called a stray.
pub(super) fn is_stray(ledger: &Ledger, node: NodeId, pod: &EgressPod) -> bool {
    let mut strays = ledger.node_strays(node);
    strays.any(|row| row.key.container.as_str() == pod.container_id)
}
