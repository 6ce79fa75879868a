//! Says whether the holder of an address is gone although no DEL has arrived. It only reads; the router acts on its verdicts.
//!
//! | proof | how long it has to last |
//! |---|---|
//! | the node's agent has blocked the sandbox, as it is told to once Kubernetes has given the pod up | |
//! | the node's runtime asks only in another boot | ten seconds |
//! | a ready kubelet reports another boot | a minute |
//! | the node is out of service, or it and the pod are deleted | half a minute, unless a pod waits |
//! | the pod had ended before it was deleted, and its kubelet is ready | a minute and a half |
//! | while a pod waits: the cloud, an expired lease, or [the overlay](overlay) | |
//!
//! An open session vetoes all that Kubernetes says, because a Node can be deleted or tainted while its pods run. Sessions are in the
//! ledger, so the veto also binds a new leader that has not heard the agent yet. A machine that [still answers](liveness) has a veto too.

mod failover;
mod liveness;
mod overlay;
mod rows;
#[cfg(test)]
mod tests;
mod witnesses;

pub use overlay::failover_warning;
pub use rows::Rows;

use crate::machine::{Machine, Relation, Sighting};
use crate::sessions::Sessions;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClaimName, MachineId, NodeName};
use berth_domain::lending::VM_POD_PREFIX;
use berth_domain::row::{Allocation, ClaimState, Fencing, Node};
use berth_proto::v1::NodeFact;
use berthd_facts::{Facts, Kubelet, Lookup, NodeGone};
use berthd_replica::planted::{self, Planted};
use std::cell::{LazyCell, OnceCell};
use std::sync::Arc;

/// Longer than two machines of one name are silent while both work, and short enough for pods that wait for their own node's addresses.
const REBOOTED_FOR_MS: u64 = 10_000;
/// A kubelet that has just started says its boot after some seconds.
const OTHER_BOOT_FOR_MS: u64 = 60_000;
/// No list, cache or restart under way explains a node's absence for so long.
const NODE_GONE_FOR_MS: u64 = 30_000;
/// By then Kubernetes has deleted the pods of a node that it has not got.
pub(crate) const NODE_GONE_ALONE_MS: u64 = 100_000;
/// Longer than Kubernetes takes to notice that a kubelet is silent (50 s), and than a kubelet takes to end a pod that was deleted by force.
const POD_GONE_FOR_MS: u64 = 90_000;

/// Judges holders by one state of the ledger.
pub struct Judge<'a> {
    rows: &'a dyn Rows,
    facts: &'a Facts,
    sessions: &'a Sessions,
    /// Finding the witnesses reads all nodes, so it happens once at most.
    witnesses: OnceCell<witnesses::Witnesses<'a>>,
}

/// An allocation, with what the caller knows about it.
#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub row: &'a Allocation,
    pub node: &'a Node,
    pub kubelet: &'a Kubelet,
    /// The node's allocations, if the caller has them.
    pub neighbours: &'a [&'a Arc<Allocation>],
    /// Another pod waits for the addresses. Only then is anything cut off.
    pub is_awaited: bool,
    /// The cloud reports the node's machine as stopped or released since the bind.
    pub is_machine_off: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing shows that the holder is gone.
    Stays,
    /// The holder stays, because this condition of fencing `overlay` is not met.
    Unmet(String),
    /// The proof counts once the node's agent has blocked the sandbox, or has lost its session and its machine is off.
    Vetoed(Proof),
    /// The node's agent is to block the sandbox. Only its confirmation counts, not the end of its session.
    Block(Proof),
    /// The other nodes are to drop the holder's packets.
    Drop(Proof),
    /// The next pod may have the cloud take the addresses off the holder's ENI.
    Detach,
    /// The holder's lease has expired, so the next bind ends it.
    Silenced,
    Gone(Proof),
}

/// A condition of an automatic move that is not met.
struct Obstacle {
    cause: String,
    remedy: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The proof in words, for the history.
    pub reason: String,
    /// The facts that it rests on, if any.
    pub facts: Option<FactsVersion>,
    /// Kubernetes has no pod of the holder's name.
    pub pod_gone: bool,
    /// How long the proof has to last before it counts.
    pub lasts_ms: u64,
}

/// What Kubernetes says of the pod that has an allocation's uid.
#[derive(Clone, Copy)]
enum Pod {
    MayRun,
    Terminating(FactsVersion),
    /// The pod is still terminating after its grace period.
    Overdue(FactsVersion),
    /// The pod has completed, or another one has its name.
    Ended(FactsVersion),
    Deleted(FactsVersion),
}

impl Pod {
    fn gone_at(self) -> Option<FactsVersion> {
        match self {
            Self::Ended(version) | Self::Deleted(version) => Some(version),
            Self::MayRun | Self::Terminating(_) | Self::Overdue(_) => None,
        }
    }
}

impl Obstacle {
    fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            remedy: remedy.into(),
        }
    }
}

impl Proof {
    fn at_once(reason: String, facts: Option<FactsVersion>) -> Self {
        Self {
            reason,
            facts,
            pod_gone: false,
            lasts_ms: 0,
        }
    }
}

impl<'a> Judge<'a> {
    pub fn new(rows: &'a dyn Rows, facts: &'a Facts, sessions: &'a Sessions) -> Self {
        Self {
            rows,
            facts,
            sessions,
            witnesses: OnceCell::new(),
        }
    }

    /// Whether the holder is gone, for every kind of claim and of fencing, and for dynamic addresses.
    pub(crate) fn verdict(&self, case: Case<'_>) -> Verdict {
        let by_fence = if case.is_awaited {
            self.by_fence(case)
        } else {
            Verdict::Stays
        };
        if !matches!(by_fence, Verdict::Stays | Verdict::Unmet(_)) {
            return by_fence;
        }
        let has_veto = match self.rows.session(case.node.id) {
            Some(session) => session.expired.is_none(),
            None => self.sessions.is_just_recovered(),
        };
        let has_veto = has_veto && !planted::has(Planted::AgentOverruled);
        let proof = if case.is_awaited {
            self.by_node_object(case)
        } else {
            self.by_time(case, has_veto)
        };
        match proof {
            Some(proof) if has_veto || self.may_still_send(case) => Verdict::Vetoed(proof),
            Some(proof) => Verdict::Gone(proof),
            None if !case.is_awaited => by_fence,
            None if self.can_detach(case) => Verdict::Detach,
            None => self.by_agent(case).map_or(by_fence, Verdict::Block),
        }
    }

    /// The verdict on a static holder that another pod waits for.
    pub(crate) fn awaited(&self, row: &Allocation, is_machine_off: bool) -> Verdict {
        let Some(node) = self.rows.node(row.node) else {
            return Verdict::Stays;
        };
        self.verdict(Case {
            row,
            node,
            kubelet: &Kubelet::Unsaid,
            neighbours: &[],
            is_awaited: true,
            is_machine_off,
        })
    }

    /// Whether the claim's holder is fenced, or on a node that Kubernetes or the servers do not hear.
    pub(crate) fn is_in_doubt(&self, claim: &ClaimName) -> bool {
        let Some(ClaimState::Bound {
            node, generation, ..
        }) = self.rows.claim(claim).map(|row| &row.state)
        else {
            return false;
        };
        self.rows.node(*node).is_some_and(|node| {
            node.fences.of(*generation).is_some()
                || self.is_agent_silent(node)
                || self.is_kubelet_silent(node)
        })
    }

    /// The proofs that hold even if the old pod still runs.
    fn by_fence(&self, case: Case<'_>) -> Verdict {
        let Case { row, node, .. } = case;
        let name = &node.name;
        let session = self.rows.session(node.id);
        let report = session.and_then(|session| self.sessions.fence_report(session.epoch));
        if report.is_some_and(|report| report.blocked.contains(&row.generation)) {
            let reason = format!("the agent of node {name} has blocked the pod");
            return Verdict::Gone(Proof::at_once(reason, None));
        }
        if case.is_machine_off {
            let reason = format!(
                "the cloud reports that the instance of node {name} is stopped or released"
            );
            return Verdict::Gone(Proof::at_once(reason, None));
        }
        let Some((vswitch, claim)) = self.rows.vswitch(row.vswitch).zip(row.claim) else {
            return Verdict::Stays;
        };
        if session.is_some_and(|session| session.silences(row.generation, claim, vswitch)) {
            Verdict::Silenced
        } else if vswitch.fencing() == Fencing::Overlay {
            self.by_overlay(case, vswitch)
                .unwrap_or_else(Verdict::Unmet)
        } else {
            Verdict::Stays
        }
    }

    /// The reason for a living agent to block a pod that its hung kubelet cannot end.
    fn by_agent(&self, case: Case<'_>) -> Option<Proof> {
        let Case { row, node, .. } = case;
        let epoch = self.rows.session(node.id)?.epoch;
        if self.rows.vswitch(row.vswitch)?.fencing() == Fencing::Manual
            || self.is_virtual_machine(row)
            || self.is_agent_silent(node)
            || self.sessions.fence_report(epoch)?.is_too_old
        {
            return None;
        }
        let version = self.given_up_at(case)?;
        let reason = format!(
            "Kubernetes does not hear node {}, and has given the pod up",
            node.name
        );
        Some(Proof::at_once(reason, Some(version)))
    }

    /// The facts by which the Node is `Unknown` and the pod has no grace period left. Facts that lag also lack a pod that has just started.
    fn given_up_at(&self, case: Case<'_>) -> Option<FactsVersion> {
        let Case { row, node, .. } = case;
        if !has_uid(row)
            || !self.facts.is_unreachable(node.name.small().as_str())
            || !self.facts.are_current(&row.key.cluster, row.bound_wall_ms)
        {
            return None;
        }
        match self.pod(case) {
            Pod::Overdue(version) => Some(version),
            pod => pod.gone_at(),
        }
    }

    /// A deleted Node counts only once its pod is gone too: a node that was deleted by mistake comes back with its pods.
    fn by_node_object(&self, case: Case<'_>) -> Option<Proof> {
        let name = &case.node.name;
        let said = self
            .facts
            .node(&case.row.key.cluster, name.small().as_str(), |name| {
                self.is_ours(name)
            });
        let (what, source, version) = match said? {
            NodeGone::OutOfService(source, version) => ("is out of service", source, version),
            NodeGone::Gone(source, _) => ("was deleted", source, self.pod(case).gone_at()?),
        };
        let reason = format!("{source} reports that node {name} {what}");
        Some(Proof::at_once(reason, Some(version)))
    }

    fn by_time(&self, case: Case<'_>, has_veto: bool) -> Option<Proof> {
        let Case {
            row, node, kubelet, ..
        } = case;
        // Nearly every row is cleared without the pod's facts, which take the lock that ADDs need.
        let pod = LazyCell::new(|| {
            if row.pod.uid.as_str().is_empty() {
                Pod::MayRun
            } else {
                self.pod(case)
            }
        });
        let name = &node.name;
        let is_same_boot =
            matches!(kubelet, Kubelet::There { boot, .. } if *boot == *row.boot.as_str());
        let (lasts_ms, reason) = match kubelet {
            Kubelet::Unsaid | Kubelet::There { .. } if has_veto => return None,
            Kubelet::There { .. } if !is_same_boot && self.has_namesake(node) => return None,
            Kubelet::Gone if has_uid(row) && self.is_runtime_silent(node) => {
                let lasts_ms = pod
                    .gone_at()
                    .map_or(NODE_GONE_ALONE_MS, |_| NODE_GONE_FOR_MS);
                (lasts_ms, format!("node {name} was deleted from Kubernetes"))
            }
            Kubelet::There {
                is_ready: true,
                boot,
            } if !is_same_boot && !boot.is_empty() && !row.boot.as_str().is_empty() => {
                (OTHER_BOOT_FOR_MS, self.by_other_boot(case)?)
            }
            _ if !is_same_boot && self.has_rebooted(row) => {
                (0, format!("node {name} has rebooted"))
            }
            Kubelet::There { is_ready: true, .. }
                if pod.gone_at().is_some() && self.facts.has_ended(&row.key.cluster, &row.pod) =>
            {
                (
                    POD_GONE_FOR_MS,
                    format!(
                        "the pod had terminated when Kubernetes deleted it, and node {name} is Ready"
                    ),
                )
            }
            _ => return None,
        };
        Some(Proof {
            reason,
            facts: pod.gone_at(),
            pod_gone: matches!(*pod, Pod::Deleted(_)),
            lasts_ms,
        })
    }

    /// The proof's reason when a ready kubelet has another boot. Another machine ends nothing while the bind's own machine still calls.
    fn by_other_boot(&self, case: Case<'_>) -> Option<String> {
        let Case { row, node, .. } = case;
        let name = &node.name;
        let holder = Machine::seen_once(Sighting {
            machine: row.machine.as_ref().map_or("", MachineId::as_str),
            boot: row.boot.as_str(),
        });
        if !self.kubelet_matches(node, holder, |relation| relation == Relation::OtherMachine) {
            return Some(format!("node {name} has rebooted"));
        }
        let heard = self.sessions.boot_heard_ms_ago(node.id, &row.boot);
        let is_silent = heard.is_none_or(|ms_ago| ms_ago >= REBOOTED_FOR_MS);
        is_silent.then(|| format!("another machine has become node {name}"))
    }

    /// The node must be silent, because facts that lag also lack a pod that has just started.
    fn can_detach(&self, case: Case<'_>) -> bool {
        case.node.pool.is_some()
            && has_uid(case.row)
            && !self.is_virtual_machine(case.row)
            && self.is_agent_silent(case.node)
            && self.is_kubelet_silent(case.node)
            && self.pod(case).gone_at().is_some()
    }

    fn pod(&self, case: Case<'_>) -> Pod {
        let pod = &case.row.pod;
        if pod.name.as_str().is_empty() {
            return Pod::MayRun;
        }
        let (fact, version) = match self
            .facts
            .pod(&case.row.key.cluster, &pod.namespace, &pod.name)
        {
            Lookup::Known(fact, version) => (fact, version),
            Lookup::Gone(version) => return Pod::Deleted(version),
            Lookup::NoSource | Lookup::Missing(_) => return Pod::MayRun,
        };
        if fact.uid.is_empty() || fact.uid != pod.uid.as_str() {
            // A pod from a file on its node has two uids. So on the same node, only its own sandbox shows a successor.
            let has_sandbox = case
                .neighbours
                .iter()
                .any(|other| other.pod.uid.as_str() == fact.uid);
            if has_sandbox || !case.node.name.is_said(&fact.node) {
                return Pod::Ended(version);
            }
        } else if fact.no_address {
            // The pod had an address, so it is not on its host's network.
            return Pod::Ended(version);
        }
        if self.facts.is_past_grace_period(&fact) && fact.uid == pod.uid.as_str() {
            Pod::Overdue(version)
        } else if fact.is_terminating {
            Pod::Terminating(version)
        } else {
            Pod::MayRun
        }
    }

    fn is_virtual_machine(&self, row: &Allocation) -> bool {
        let claim = row.claim.and_then(|id| self.rows.claim_by_id(id));
        claim.is_some_and(|claim| claim.name.has_owner())
            || row.pod.name.as_str().starts_with(VM_POD_PREFIX)
    }

    fn has_rebooted(&self, row: &Allocation) -> bool {
        let over_for = || self.sessions.over_for(row.node, &row.boot);
        !row.boot.as_str().is_empty() && over_for().is_some_and(|ms| ms >= REBOOTED_FOR_MS)
    }

    pub(crate) fn is_runtime_silent(&self, node: &Node) -> bool {
        let heard = self.sessions.runtime_heard_ms_ago(node.id);
        heard.is_none_or(|ms_ago| ms_ago >= NODE_GONE_FOR_MS)
            && !self.sessions.is_locked_out(node.id)
    }

    /// Whether the agent has missed a renewal that this leader would have accepted.
    pub(crate) fn is_agent_silent(&self, node: &Node) -> bool {
        let open = self
            .rows
            .session(node.id)
            .filter(|row| row.expired.is_none());
        open.is_none_or(|row| self.sessions.is_overdue(row.epoch))
            && !self.sessions.is_locked_out(node.id)
    }

    /// Whether Kubernetes no longer hears the machine and boot that the agent spoke for. A replacement may have the node's name.
    fn is_kubelet_silent(&self, node: &Node) -> bool {
        self.facts.is_unreachable(node.name.small().as_str())
            || self.has_other_kubelet(node)
            || self.is_deleted(node)
    }

    /// Whether the Node's kubelet is in another boot than the node's last agent.
    fn has_other_kubelet(&self, node: &Node) -> bool {
        self.rows.session(node.id).is_some_and(|session| {
            let known = Machine::of_node(node, Some(session));
            self.kubelet_matches(node, known, Relation::is_other_boot)
        })
    }

    /// Whether another machine's kubelet has taken over the Node, which nobody has deleted. Its boot is no reboot of this node.
    fn has_namesake(&self, node: &Node) -> bool {
        let Some(session) = self.rows.session(node.id) else {
            return false;
        };
        let known = Machine::of_node(node, Some(session));
        let is_namesake = |fact: &NodeFact| {
            let relation = known.compare(Sighting::of_kubelet(fact));
            matches!(
                relation,
                Relation::OtherMachine
                    | Relation::SharesKernel
                    | Relation::Namesake
                    | Relation::Superseded
            ) && node.uid.as_ref().is_none_or(|uid| uid.as_str() == fact.uid)
        };
        self.facts
            .node_matches(node.name.small().as_str(), is_namesake)
    }

    fn kubelet_matches(
        &self,
        node: &Node,
        known: Machine<'_>,
        condition: impl Fn(Relation) -> bool,
    ) -> bool {
        let is_met = |fact: &NodeFact| condition(known.compare(Sighting::of_kubelet(fact)));
        self.facts.node_matches(node.name.small().as_str(), is_met)
    }

    /// Whether Kubernetes has no Node of this name any more.
    pub(crate) fn is_deleted(&self, node: &Node) -> bool {
        self.facts
            .has_lost_node(node.name.small().as_str(), |name| self.is_ours(name))
    }

    /// Whether a node that Kubernetes names is registered.
    pub(crate) fn is_ours(&self, name: &str) -> bool {
        NodeName::said(name).is_ok_and(|name| self.rows.has_node(&name))
    }
}

/// A pod from a file on its node has a hash in place of a uid, and lives on without its object.
pub(crate) fn has_uid(row: &Allocation) -> bool {
    let uid = row.pod.uid.as_bytes();
    let is_hash = uid.len() == 32 && uid.iter().all(u8::is_ascii_hexdigit);
    !uid.is_empty() && !is_hash
}
