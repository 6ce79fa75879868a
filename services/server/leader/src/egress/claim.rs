//! Plans a single egress claim: which pods it selects, which nodes get which source ports, and
//! which nodes announce its address. This module does no I/O.

mod announcers;
mod namespace;
mod ports;

use super::plan::{
    Assignment, CONNECTED_FOR_MS, ClaimStatus, Input, Plan, Report, Verdict, is_stray,
    recovered_revision,
};
use berth_domain::command::{EgressChange, SetEgress};
use berth_domain::id::{NodeId, NodeName, Revision, SessionEpoch};
use berth_domain::row::{Allocation, Claim, Egress, Node};
use berth_proto::v1::{EgressAssignment, EgressPod};
use berthd_facts::{Lookup, NamespaceLookup};
use std::collections::BTreeSet;

pub(super) struct ClaimPlanner<'a> {
    input: &'a Input<'a>,
    claim: &'a Claim,
    egress: &'a Egress,
    namespace: NamespaceLookup,
    /// The part of the claim's configuration that is the same for all nodes. Its list of pods is
    /// empty.
    shared: EgressAssignment,
    status: ClaimStatus,
    /// The nodes that run a pod whose labels are not known yet. We cannot tell whether the claim
    /// selects such a pod.
    nodes_with_unknown_pods: BTreeSet<NodeId>,
}

impl<'a> ClaimPlanner<'a> {
    pub fn new(input: &'a Input<'a>, claim: &'a Claim, egress: &'a Egress) -> Self {
        let shared = EgressAssignment {
            claim: claim.name.to_string(),
            recovered_revision: recovered_revision(input.ledger),
            addresses: texts(&claim.addresses),
            destinations: texts(&egress.spec.destinations),
            blocks: ports::list(input.ledger, egress),
            announcers: announcers::list(input, egress),
            pods: Vec::new(),
            except: texts(&egress.spec.except),
            closed_blocks: Vec::new(),
        };
        Self {
            input,
            claim,
            egress,
            namespace: (input.namespace)(&claim.name),
            shared,
            status: ClaimStatus {
                spec: egress.spec.clone(),
                revision: input.ledger.revision(),
                ..ClaimStatus::default()
            },
            nodes_with_unknown_pods: BTreeSet::new(),
        }
    }

    /// Plans this claim and adds the result to `plan`. `pods` must be the allocations in the
    /// claim's namespace.
    pub fn add_to(mut self, plan: &mut Plan, pods: &[&Allocation]) {
        if !self.egress.is_ending {
            if !self.is_suspended() {
                for row in pods {
                    let verdict = self.select(row);
                    if verdict > plan.verdict(row.generation) {
                        plan.verdicts.insert(row.generation, verdict);
                    }
                }
                self.keep_strays();
            }
            self.check_former_pods();
            self.check_announcement();
        }
        let claim = self.claim.id;
        let mut changes = self.release_confirmations();
        changes.extend(self.namespace_change());
        changes.extend(self.port_changes());
        changes.extend(self.announcers());
        plan.commands.extend(
            changes
                .into_iter()
                .map(|change| SetEgress { claim, change }),
        );
        let holders = BTreeSet::from_iter(self.egress.holders());
        self.status.holders = holders
            .into_iter()
            .filter_map(|node| self.name(node))
            .collect();
        self.status.shortage = self.shortage();
        plan.assignments.push(Assignment {
            name: self.claim.name.clone(),
            closed_blocks: self.closed_blocks(),
            shared: self.shared,
        });
        plan.claims.insert(self.claim.name.clone(), self.status);
    }

    /// Adds the pod to its node's egress configuration if the claim selects the pod. Returns
    /// whether the pod's ADD may complete.
    ///
    /// A pod with unknown labels counts as selected if its node already applies the claim to it.
    fn select(&mut self, row: &Allocation) -> Verdict {
        let Some(node) = self.input.ledger.node(row.node) else {
            return Verdict::Start;
        };
        let pod = EgressPod {
            name: row.pod.name.to_string(),
            node: node.name.to_string(),
            container_id: row.key.container.to_string(),
            addresses: texts(&row.addresses),
        };
        let selector = &self.egress.spec.selector;
        let lookup = (self.input.pod)(row);
        let is_selected = match &lookup {
            _ if selector.requirements.is_empty() && self.is_in_own_namespace(row, &lookup) => true,
            Lookup::Known(fact, _) if is_same_pod(row, &fact.uid) => {
                selector.mismatch(&**fact).is_none()
            }
            _ if self
                .applied(node.id)
                .is_some_and(|own| own.pods.contains(&pod)) =>
            {
                true
            }
            Lookup::NoSource if self.input.ledger.is_operator_dismissed(&row.key.cluster) => false,
            _ => {
                let why = format!(
                    "egress claim {} selects pods by their namespace and labels, and berth-operator has not reported those of pod {}; \
                     check that berth-operator is running. If it cannot return, `berthctl operator dismiss --cluster {}` lets pods start \
                     without the claim",
                    self.claim.name, pod.name, row.key.cluster
                );
                if matches!(lookup, Lookup::NoSource | Lookup::Missing(_)) {
                    self.status.pending = Some(why.clone());
                }
                self.nodes_with_unknown_pods.insert(node.id);
                return Verdict::Wait(why);
            }
        };
        if !is_selected {
            return Verdict::Start;
        }
        let verdict = self.readiness(node, &pod);
        self.status.pods.entry(node.id).or_default().push(pod);
        verdict
    }

    /// Decides whether a pod that the claim selects may start. The pod must wait until its outgoing
    /// packets would get the claim's address as their source, and replies would reach the pod.
    fn readiness(&mut self, node: &Node, pod: &EgressPod) -> Verdict {
        let claim = &self.claim.name;
        let name = &node.name;
        if let Some(obstacle) = self.obstacle(node) {
            let why = format!(
                "egress claim {claim} selects pod {} on node {name}, but {obstacle}",
                pod.name
            );
            self.status.fault = Some(why.clone());
            return Verdict::Refuse(why);
        }
        if self.egress.block_of(node.id).is_none() {
            let why = if let Some(silent) = self.input.ledger.unreported_nodes().next() {
                format!(
                    "node {} has not reported its ports of egress claim {claim} since the recovery; see `berthctl recover status`",
                    silent.name
                )
            } else if self.is_exhausted() {
                format!(
                    "all ports of egress claim {claim} are held, and node {name} needs some; {}",
                    self.shortage_remedy()
                )
            } else {
                return self.wait(format!("node {name} is waiting for ports of egress claim {claim}; another node may have to release some first"));
            };
            self.status.fault = Some(why.clone());
            return Verdict::Wait(why);
        }
        let own = self.applied(node.id);
        let has_pod = own.is_some_and(|own| {
            own.pods.contains(pod)
                && own.destinations == self.shared.destinations
                && own.except == self.shared.except
        });
        let late = if has_pod {
            self.node_without_ports_of(node.id)
        } else {
            Some(node.id)
        };
        if let Some(late) = late.and_then(|late| self.name(late)) {
            return self.wait_for_node(&late);
        }
        if let Some(conflict) = self.conflict()
            && self.active_announcers().is_empty()
        {
            return Verdict::Wait(conflict);
        }
        let mut announcers = self.egress.announcers.iter();
        if announcers.all(|announcer| self.can_announce(announcer.node) == Some(false)) {
            return Verdict::Wait(self.no_announcer_message());
        }
        Verdict::Start
    }

    fn wait_for_node(&mut self, node: &NodeName) -> Verdict {
        self.wait(format!(
            "node {node} has not confirmed its rules for egress claim {}; if this lasts, see `berthctl session list` and its agent's log",
            self.claim.name
        ))
    }

    fn wait(&mut self, why: String) -> Verdict {
        self.status.pending = Some(why.clone());
        Verdict::Wait(why)
    }

    /// Returns why the node cannot apply source NAT for this claim's pods, with advice for the
    /// user. Returns `None` if it can.
    fn obstacle(&self, node: &Node) -> Option<String> {
        let session = self.input.ledger.last_session(node.id);
        let lacks_overlay = node
            .endpoint
            .as_ref()
            .is_some_and(|own| own.vxlan_port == 0);
        if session.is_none() || lacks_overlay || node.pool.is_some() {
            return Some("that node has no overlay of Berth's to pass answers on; run the pod elsewhere, or give it a static address of its own".into());
        }
        let error = &self.report(node.id)?.request.error;
        (!error.is_empty()).then(|| format!("that node has failed to apply it: {error}"))
    }

    /// Keeps "stray" pods in their nodes' egress configuration. These are running pods that a
    /// recovery could not add to the ledger. The normal selection misses them, because it only
    /// looks at the ledger's allocations.
    fn keep_strays(&mut self) {
        let ledger = self.input.ledger;
        for node in BTreeSet::from_iter(ledger.strays().map(|row| row.node)) {
            let pods = self.applied(node).into_iter().flat_map(|own| &own.pods);
            for pod in pods.filter(|pod| is_stray(ledger, node, pod)) {
                self.status.pods.entry(node).or_default().push(pod.clone());
            }
        }
    }

    /// Marks the claim as pending while a connected node still applies source NAT for a pod that is
    /// no longer selected.
    fn check_former_pods(&mut self) {
        let has_former_pod = |node: &&NodeId| {
            let selected = self.status.pods.get(node).map_or(&[][..], Vec::as_slice);
            let mut applied = self.applied(**node).into_iter().flat_map(|own| &own.pods);
            self.silent_ms(**node) < CONNECTED_FOR_MS && applied.any(|pod| !selected.contains(pod))
        };
        let late = self.input.reports.keys().find(has_former_pod);
        if let Some(late) = late.and_then(|node| self.name(*node)) {
            self.wait_for_node(&late);
        }
    }

    /// Returns the changes that free a node's port block, or end its role of announcing the egress
    /// address. This needs proof that the node has stopped using them. Either the node has
    /// confirmed it, or the node is removed or out of service.
    fn release_confirmations(&self) -> Vec<EgressChange> {
        let ledger = self.input.ledger;
        let proof = |node: NodeId| {
            let is_dead = ledger.node(node).is_none_or(|row| {
                ledger.open_session(node).is_none() && (self.input.is_out_of_service)(row)
            });
            if is_dead {
                return Some(EgressChange::NodeDead(node));
            }
            let request = &self.report(node)?.request;
            let seen = Revision(request.applied.as_ref()?.revision);
            let session = SessionEpoch(request.epoch);
            let is_open = ledger.open_session(node)?.epoch == session;
            (is_open
                && self.egress.awaits_confirmation_from(node)
                && seen >= self.egress.revoked_at)
                .then_some(EgressChange::Confirm {
                    node,
                    session,
                    seen,
                })
        };
        let holders = BTreeSet::from_iter(self.egress.holders());
        holders.into_iter().filter_map(proof).collect()
    }

    fn report(&self, node: NodeId) -> Option<&'a Report> {
        self.input.reports.get(&node)
    }

    fn applied(&self, node: NodeId) -> Option<&'a EgressAssignment> {
        self.report(node)?.assignment(&self.shared.claim)
    }

    /// Returns the time since this leader last received a report from the node. If the node has
    /// never reported, returns the time since this leader began to accept reports.
    fn silent_ms(&self, node: NodeId) -> u64 {
        let heard_at_ms = self
            .report(node)
            .map_or(self.input.began_ms, |report| report.received_at_ms);
        self.input.now_ms.saturating_sub(heard_at_ms)
    }

    /// Returns true if the node has reported to this leader recently.
    fn is_connected(&self, node: NodeId) -> bool {
        self.report(node).is_some() && self.silent_ms(node) < CONNECTED_FOR_MS
    }

    fn name(&self, node: NodeId) -> Option<NodeName> {
        Some(self.input.ledger.node(node)?.name.clone())
    }
}

/// Returns true if the allocation may belong to the pod with this UID.
///
/// The allocation of a static pod always matches. The kubelet gives such a pod a hash as its UID,
/// while the API server reports the UID of the mirror pod.
fn is_same_pod(row: &Allocation, uid: &str) -> bool {
    let allocation_uid = row.pod.uid.as_str();
    allocation_uid == uid
        || allocation_uid.is_empty()
        || allocation_uid.len() == 32 && !allocation_uid.contains('-')
}

fn texts(all: &[impl ToString]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}
