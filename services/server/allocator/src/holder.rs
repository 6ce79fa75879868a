//! Decides whether the pod that holds an address (the holder) is gone, although no DEL has arrived
//! for it. This module only reads state and returns a [`Verdict`]. The router acts on it.
//!
//! | Proof that the pod is gone | How long it must hold |
//! |---|---|
//! | The node's agent has blocked the sandbox. It is asked to once Kubernetes has given up on the pod. | at once |
//! | The node's runtime makes calls only with a different boot ID, from the old IP address. | 10 s |
//! | A ready kubelet reports a different boot ID at the old IP address. Another machine's kubelet also counts if the Node and the pod were deleted. | 60 s |
//! | The node is out of service, or both the node and the pod are deleted. | 30 s, unless a pod is waiting |
//! | The pod had terminated before it was deleted, and its kubelet is ready. | 90 s |
//! | Only if a pod is waiting: the cloud reports the instance as off, a lease has expired, or [the overlay](overlay) drops the pod's packets. | at once |
//!
//! Evidence from Kubernetes does not count while the node's agent has an open session, because a
//! Node can be deleted or tainted while its pods still run. Sessions are stored in the ledger, so
//! even a new leader knows about them before the agent contacts it. That evidence also does not
//! count while the machine [still answers probes](liveness).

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
use berth_domain::workload::WorkloadKind;
use berth_proto::v1::NodeFact;
use berthd_facts::{Facts, Kubelet, Lookup, NodeGone};
use berthd_replica::planted::{self, Planted};
use std::cell::{LazyCell, OnceCell};
use std::net::IpAddr;
use std::sync::Arc;

/// A node's old boot counts as ended once all of the node's calls have had a new boot ID for this
/// long. The delay guards against two running machines that share a node name, because neither
/// would be quiet for this long. It is kept short, because after a reboot, new pods may be waiting
/// for the node's old addresses.
const REBOOTED_FOR_MS: u64 = 10_000;
/// How long a ready kubelet must report a different boot ID before the old boot counts as ended. A
/// kubelet that has just started needs some seconds to report its boot ID.
const OTHER_BOOT_FOR_MS: u64 = 60_000;
/// How long a Node must be missing from Kubernetes before that counts as proof that its pods are
/// gone. An incomplete listing, a stale cache or a restart cannot explain such a long absence.
const NODE_GONE_FOR_MS: u64 = 30_000;
/// How long a Node must be missing from Kubernetes before its pod counts as gone, even if the pod
/// is still listed. Within this time, Kubernetes normally deletes the pods of a missing Node.
pub(crate) const NODE_GONE_ALONE_MS: u64 = 100_000;
/// How long Berth waits after a terminated pod was deleted before it releases the pod's address.
/// Kubernetes takes 50 s to notice an unresponsive kubelet, and this delay is longer. It is also
/// longer than a kubelet takes to stop a force-deleted pod.
const POD_GONE_FOR_MS: u64 = 90_000;

/// Decides whether the pods that hold addresses are gone, based on one state of the ledger.
pub struct Judge<'a> {
    rows: &'a dyn Rows,
    facts: &'a Facts,
    sessions: &'a Sessions,
    /// The nodes, grouped by whether they can be relied on to drop an old pod's packets during a
    /// failover. This is computed at most once, because it requires reading all nodes.
    witnesses: OnceCell<witnesses::Witnesses<'a>>,
}

/// An allocation whose pod may be gone, together with what the caller knows about it.
#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub row: &'a Allocation,
    pub node: &'a Node,
    pub kubelet: &'a Kubelet,
    /// All allocations of the same node, or an empty list if the caller does not have them.
    pub neighbours: &'a [&'a Arc<Allocation>],
    /// True if another pod is waiting for the addresses. Only then may the old pod be forcibly cut
    /// off.
    pub is_awaited: bool,
    /// True if the cloud has reported the node's instance as stopped or released since the
    /// allocation was made.
    pub is_machine_off: bool,
}

/// The conclusion about whether the pod that holds an address is gone, and what to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// There is no evidence that the pod is gone.
    Stays,
    /// The pod keeps the address. Its vSwitch uses the fencing mode `overlay`, in which the other
    /// nodes drop the pod's packets. However, a condition for that is not met, and the string says
    /// which.
    Unmet(String),
    /// There is proof that the pod is gone, but its node still shows signs of life, so the address
    /// is not released yet. It is released once the agent has blocked the sandbox, or once the
    /// agent has lost its session and its machine is off.
    Vetoed(Proof),
    /// The node's agent should be asked to block the sandbox's traffic. The address is released
    /// only when the agent confirms the block. The mere end of the agent's session is not enough.
    Block(Proof),
    /// The other nodes should be asked to drop the pod's packets.
    Drop(Proof),
    /// The address may be taken from the old pod by force. The ADD of the waiting pod may ask the
    /// cloud to unassign the addresses from the old pod's ENI.
    Detach,
    /// The lease on the address has expired, so the old node has blocked it. The next allocation of
    /// the claim replaces the old one.
    Silenced,
    Gone(Proof),
}

/// An unmet condition that keeps an address from failing over automatically, with its remedy.
struct Obstacle {
    cause: String,
    remedy: String,
}

/// Evidence that the pod which holds an address is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// A description of the proof, which is recorded in the history.
    pub reason: String,
    /// The version of the reported Kubernetes state that the proof is based on, if any.
    pub facts: Option<FactsVersion>,
    /// True if Kubernetes has no pod with the old pod's name.
    pub pod_gone: bool,
    /// How long the proof must hold continuously before the address is released.
    pub lasts_ms: u64,
}

/// The state in Kubernetes of the pod that an allocation belongs to.
#[derive(Clone, Copy)]
enum Pod {
    MayRun,
    Terminating(FactsVersion),
    /// The pod is still terminating after its grace period.
    Overdue(FactsVersion),
    /// The pod has completed, or has been replaced by another pod with the same name.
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

    /// Decides whether the pod that holds an allocation is gone. This covers dynamic addresses, and
    /// static ones with any kind of claim and fencing.
    pub(crate) fn verdict(&self, case: Case<'_>) -> Verdict {
        // If a machine at another IP address has taken over the node's session, that machine's
        // agent cannot block the old machine's pod.
        let session = self.rows.session(case.node.id);
        let can_fence = session.is_none_or(|row| !case.node.has_lost_session(&case.row.boot, row));
        let by_fence = if case.is_awaited && can_fence {
            self.by_fence(case)
        } else {
            Verdict::Stays
        };
        if !matches!(by_fence, Verdict::Stays | Verdict::Unmet(_)) {
            return by_fence;
        }
        let has_veto = match session {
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
            None if !case.is_awaited || !can_fence => by_fence,
            None if self.can_detach(case) => Verdict::Detach,
            None => self.by_agent(case).map_or(by_fence, Verdict::Block),
        }
    }

    /// Returns the verdict on a pod whose static address another pod is waiting for.
    pub(crate) fn verdict_for_awaited(&self, row: &Allocation, is_machine_off: bool) -> Verdict {
        let Some(node) = self.rows.node(row.node) else {
            return Verdict::Stays;
        };
        self.verdict(Case {
            row,
            node,
            kubelet: &Kubelet::Unknown,
            neighbours: &[],
            is_awaited: true,
            is_machine_off,
        })
    }

    /// Returns true if the pod that holds the claim may be dead. That is the case if the pod is
    /// being cut off from the network, or if its node's agent or kubelet has stopped reporting.
    pub(crate) fn is_in_doubt(&self, claim: &ClaimName) -> bool {
        let Some(ClaimState::Bound {
            node, generation, ..
        }) = self.rows.claim(claim).map(|row| &row.state)
        else {
            return false;
        };
        self.rows.node(*node).is_some_and(|node| {
            node.fences.find(*generation).is_some()
                || self.is_agent_silent(node)
                || self.is_kubelet_silent(node)
        })
    }

    /// Looks for proof that the old pod is cut off from the network (fenced). With such a proof,
    /// the address can move even if the pod is still running.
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
        if session.is_some_and(|session| session.proves_fenced(row.generation, claim, vswitch)) {
            Verdict::Silenced
        } else if vswitch.fencing() == Fencing::Overlay {
            self.by_overlay(case, vswitch)
                .unwrap_or_else(Verdict::Unmet)
        } else {
            Verdict::Stays
        }
    }

    /// Decides whether to ask the node's agent to block the pod's traffic, and if so returns the
    /// reason. This is for a node whose agent is alive, but whose kubelet is hung and cannot stop
    /// the pod.
    fn by_agent(&self, case: Case<'_>) -> Option<Proof> {
        let Case { row, node, .. } = case;
        let epoch = self.rows.session(node.id)?.epoch;
        if self.rows.vswitch(row.vswitch)?.fencing() == Fencing::Manual
            || self.is_virtual_machine(row)
            || self.is_agent_silent(node)
            || self.sessions.fence_report(epoch).is_none()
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

    /// Checks whether Kubernetes has given up on the pod: the Node's status is `Unknown`, and the
    /// pod is gone or past its grace period. If so, returns the version of the Kubernetes state
    /// that shows this.
    ///
    /// That state must be up to date. In an older state, a pod that has just started would look as
    /// if it were gone.
    fn given_up_at(&self, case: Case<'_>) -> Option<FactsVersion> {
        let Case { row, node, .. } = case;
        if !has_uid(row)
            || !self.facts.is_unreachable(node.name.to_lowercase().as_str())
            || !self
                .facts
                .is_current_since(&row.key.cluster, row.bound_wall_ms)
        {
            return None;
        }
        match self.pod(case) {
            Pod::Overdue(version) => Some(version),
            pod => pod.gone_at(),
        }
    }

    /// Returns a proof that the pod is gone if its Node is marked out of service, or if both the
    /// Node and the pod are deleted. A deleted Node alone is not enough. If it was deleted by
    /// mistake, it comes back with its pods still running.
    fn by_node_object(&self, case: Case<'_>) -> Option<Proof> {
        let name = &case.node.name;
        let reported = self.facts.node_gone_evidence(
            &case.row.key.cluster,
            name.to_lowercase().as_str(),
            |name| self.is_ours(name),
        );
        let (what, source, version) = match reported? {
            NodeGone::OutOfService(source, version) => ("is out of service", source, version),
            NodeGone::Gone(source, _) => ("was deleted", source, self.pod(case).gone_at()?),
        };
        let reason = format!("{source} reports that node {name} {what}");
        Some(Proof::at_once(reason, Some(version)))
    }

    /// Looks for a proof that the pod is gone, among those that must hold for some time before they
    /// count. These proofs are used when no other pod is waiting for the address.
    fn by_time(&self, case: Case<'_>, has_veto: bool) -> Option<Proof> {
        let Case {
            row, node, kubelet, ..
        } = case;
        // Look up the pod lazily. Almost all allocations can be judged without it, and the lookup
        // takes a lock that ADDs need too.
        let pod = LazyCell::new(|| {
            if row.pod.uid.as_str().is_empty() {
                Pod::MayRun
            } else {
                self.pod(case)
            }
        });
        let name = &node.name;
        let is_same_boot =
            matches!(kubelet, Kubelet::Present { boot, .. } if *boot == *row.boot.as_str());
        let (lasts_ms, reason) = match kubelet {
            Kubelet::Unknown | Kubelet::Present { .. } if has_veto => return None,
            Kubelet::Present { .. } if !is_same_boot && self.has_other_machine_as_kubelet(node) => {
                return None;
            }
            Kubelet::Gone if has_uid(row) && self.is_runtime_silent(node) => {
                let lasts_ms = pod
                    .gone_at()
                    .map_or(NODE_GONE_ALONE_MS, |_| NODE_GONE_FOR_MS);
                (lasts_ms, format!("node {name} was deleted from Kubernetes"))
            }
            Kubelet::Present {
                is_ready: true,
                boot,
            } if !is_same_boot && !boot.is_empty() && !row.boot.as_str().is_empty() => {
                (OTHER_BOOT_FOR_MS, self.by_other_boot(case, boot)?)
            }
            _ if !is_same_boot && self.has_rebooted(row) => {
                (0, format!("node {name} has rebooted"))
            }
            Kubelet::Present { is_ready: true, .. }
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

    /// Handles a ready kubelet whose boot ID differs from the one recorded in the allocation. This
    /// normally proves that the pod is gone, and the function returns a description of that proof.
    /// It returns `None` if the kubelet is on another machine, and the pod's own machine may still
    /// be running.
    fn by_other_boot(&self, case: Case<'_>, kubelet_boot: &str) -> Option<String> {
        let Case { row, node, .. } = case;
        let name = &node.name;
        let holder = Machine::seen_once(Sighting {
            machine: row.machine.as_ref().map_or("", MachineId::as_str),
            boot: row.boot.as_str(),
        });
        if !self.kubelet_matches(node, holder, |relation| relation == Relation::OtherMachine) {
            // A clone has the same machine ID, so the IP address must be the same too.
            let old = node.addresses_of_boot(&row.boot);
            let calls_from_old_address = node.boots.iter().any(|known| {
                known.boot.as_str() == kubelet_boot
                    && !node.may_run_side_by_side(&row.boot, &known.boot)
            });
            let is_reboot = old.is_empty() || calls_from_old_address || self.node_lists(node, old);
            return is_reboot.then(|| format!("node {name} has rebooted"));
        }
        let last_call_ms_ago = self.sessions.boot_heard_ms_ago(node.id, &row.boot);
        let is_silent = last_call_ms_ago.is_none_or(|ms_ago| ms_ago >= REBOOTED_FOR_MS);
        let has_old_address = self.node_lists(node, node.addresses_of_boot(&row.boot));
        (is_silent && (has_old_address || self.is_replaced(row, node)))
            .then(|| format!("another machine has become node {name}"))
    }

    /// Returns true if the node's Kubernetes Node lists one of these IP addresses.
    fn node_lists(&self, node: &Node, addresses: &[IpAddr]) -> bool {
        let listed = self.facts.node_addresses(&node.name.to_lowercase());
        addresses.iter().any(|at| listed.contains(at))
    }

    /// Returns true if the allocation's machine has been replaced by the machine that the Node now
    /// shows. An equal name does not prove that, because two running machines can share a name. So
    /// this uses the same rule as when the agent of a re-imaged machine registers:
    /// - If the Node object is still the same, it must list an IP address of the old machine.
    /// - If the Node was deleted and created again, the pod must [have left](has_left).
    fn is_replaced(&self, row: &Allocation, node: &Node) -> bool {
        let name = node.name.to_lowercase();
        let old = self.sessions.home(node.id);
        let Some((old, new)) = old.zip(self.facts.node_registration_details(&name)) else {
            return false;
        };
        if old.uid.zip(new.uid).is_some_and(|(old, new)| old != new) {
            return has_left(self.facts, row);
        }
        self.node_lists(node, &old.addresses)
    }

    /// Returns true if the address may be unassigned from the old pod's ENI. The pod must be gone
    /// from Kubernetes, but that is not enough, because a lagging report also lacks pods that have
    /// just started. So the node's agent and kubelet must both be unresponsive too.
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
            // The reported pod has the same name but a different UID. That alone does not prove
            // that our pod was replaced, because a kubelet's static pod has two UIDs. So also
            // require that the reported pod has its own sandbox, or is on another node.
            let has_sandbox = case
                .neighbours
                .iter()
                .any(|other| other.pod.uid.as_str() == fact.uid);
            if has_sandbox || !case.node.name.matches_lenient(&fact.node) {
                return Pod::Ended(version);
            }
        } else if fact.no_address {
            // The pod is reported as needing no address. It had one before, so it cannot be a
            // host-network pod. It must therefore have terminated.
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
        let over_for = || {
            self.sessions
                .rebooted_ms_ago(self.rows.node(row.node)?, &row.boot)
        };
        !row.boot.as_str().is_empty() && over_for().is_some_and(|ms| ms >= REBOOTED_FOR_MS)
    }

    pub(crate) fn is_runtime_silent(&self, node: &Node) -> bool {
        let last_call_ms_ago = self.sessions.runtime_heard_ms_ago(node.id);
        last_call_ms_ago.is_none_or(|ms_ago| ms_ago >= NODE_GONE_FOR_MS)
            && !self.sessions.is_locked_out(node.id)
    }

    /// Returns true if the node's agent has no open session, or has missed a renewal. An agent
    /// whose certificate the servers reject does not count, because it is still running.
    pub(crate) fn is_agent_silent(&self, node: &Node) -> bool {
        let open = self
            .rows
            .session(node.id)
            .filter(|row| row.expired.is_none());
        open.is_none_or(|row| self.sessions.is_overdue(row.epoch))
            && !self.sessions.is_locked_out(node.id)
    }

    /// Returns true if the kubelet on the agent's machine no longer reports to Kubernetes. This is
    /// also true if the Node now belongs to a replacement machine, or to a new boot of the same
    /// machine.
    fn is_kubelet_silent(&self, node: &Node) -> bool {
        self.facts.is_unreachable(node.name.to_lowercase().as_str())
            || self.has_other_kubelet(node)
            || self.is_deleted(node)
    }

    /// Returns true if the Node's kubelet reports a different boot ID than the node's last agent
    /// session.
    fn has_other_kubelet(&self, node: &Node) -> bool {
        self.rows.session(node.id).is_some_and(|session| {
            let known = Machine::of_node(node, Some(session));
            self.kubelet_matches(node, known, Relation::is_other_boot)
        })
    }

    /// Returns true if the kubelet of another machine has taken over this node's Node object. That
    /// kubelet reports a different boot ID, which must not be mistaken for a reboot of this node.
    fn has_other_machine_as_kubelet(&self, node: &Node) -> bool {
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
            .node_matches(node.name.to_lowercase().as_str(), is_namesake)
    }

    fn kubelet_matches(
        &self,
        node: &Node,
        known: Machine<'_>,
        condition: impl Fn(Relation) -> bool,
    ) -> bool {
        let is_met = |fact: &NodeFact| condition(known.compare(Sighting::of_kubelet(fact)));
        self.facts
            .node_matches(node.name.to_lowercase().as_str(), is_met)
    }

    /// Returns true if Kubernetes no longer has a Node with this name.
    pub(crate) fn is_deleted(&self, node: &Node) -> bool {
        self.facts
            .has_lost_node(node.name.to_lowercase().as_str(), |name| self.is_ours(name))
    }

    /// Returns true if the Kubernetes node with this name is registered in the ledger.
    pub(crate) fn is_ours(&self, name: &str) -> bool {
        NodeName::parse_lenient(name).is_ok_and(|name| self.rows.has_node(&name))
    }
}

/// Returns true if the allocation's pod can be treated as gone after its Node was deleted. A new
/// machine is then allowed to take over the Node's name. A pod counts as gone if it is deleted or
/// has finished. A DaemonSet pod with a dynamic address also counts as gone.
///
/// Waiting for a DaemonSet pod could take forever. A drain does not evict it, and Kubernetes keeps
/// it if the Node is re-created within a minute.
pub fn has_left(facts: &Facts, row: &Allocation) -> bool {
    let pod = &row.pod;
    let is_pod = !pod.name.as_str().is_empty() && !pod.uid.as_str().is_empty();
    match facts.pod(&row.key.cluster, &pod.namespace, &pod.name) {
        Lookup::Gone(_) => is_pod,
        Lookup::Known(fact, _) => {
            is_pod && (fact.uid != pod.uid.as_str() || fact.no_address)
                || WorkloadKind::of(&fact.owner) == Some(WorkloadKind::DaemonSet)
                    && row.claim.is_none()
        }
        Lookup::NoSource | Lookup::Missing(_) => false,
    }
}

/// Returns true if the allocation's pod has a real Kubernetes UID. A kubelet's static pod has a
/// hash instead, and keeps running even if its object is deleted.
pub(crate) fn has_uid(row: &Allocation) -> bool {
    let uid = row.pod.uid.as_bytes();
    let is_hash = uid.len() == 32 && uid.iter().all(u8::is_ascii_hexdigit);
    !uid.is_empty() && !is_hash
}
