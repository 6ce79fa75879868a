//! Compares the reports about one address with the ledger.
//!
//! Reports always lag behind the ledger, so a mismatch may only mean that a report is out of date.
//! In that case, it counts only once a later report from the node or from Kubernetes still shows
//! it.

mod ranks;

use super::findings::{self, Finding};
use super::index::{Credibility, Index, Pod, Scans, Source, Use};
use super::reports::{Kind, Sighting};
use super::witnesses::Reporters;
use berth_domain::Ledger;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::{AddressState, Allocation};
use std::net::IpAddr;

/// The longest time by which a node's report can lag behind the ledger. An interface exists for at
/// most two seconds after its DEL. The scan that a node reports can itself be up to 2.5 s old.
const NODE_LAG_MS: u64 = 5_000;
/// The longest time by which a pod's status is expected to lag behind the ledger. The kubelet
/// updates the status within seconds after the pod's sandbox ends.
const KUBERNETES_LAG_MS: u64 = 15_000;
/// How long a mismatch must last before it is reported as a problem. Within this time, every node
/// renews its session and so sends a new report.
const REPORTED_AFTER_MS: u64 = 17_000;

/// The result of comparing the reports about one address with the ledger.
#[derive(Default)]
pub(super) struct AddressComparison {
    /// The reports that show the address in use, although the ledger has no record of that use. Pod
    /// statuses come first, because they name a pod. Node scans come next, and annotations last.
    pub users: Vec<Source>,
    pub findings: Vec<Finding>,
    /// True if a mismatch is too recent to decide on, so the address must be compared again in the
    /// next round.
    pub is_undecided: bool,
    /// True if the address does not need to be compared with the ledger periodically. That is the
    /// case if only these events can change the result of the comparison:
    /// - A report about the address changes.
    /// - The address's allocation or vSwitch changes.
    /// - The address's node is renamed.
    pub is_settled: bool,
}

struct Case<'a> {
    ledger: &'a Ledger,
    witnesses: &'a Reporters,
    scans: &'a Scans,
    address: IpAddr,
    holder: Option<&'a Allocation>,
    now_ms: u64,
}

pub(super) fn compare_address(
    ledger: &Ledger,
    witnesses: &Reporters,
    address: IpAddr,
    index: &mut Index,
    now_ms: u64,
) -> AddressComparison {
    let (uses, scans) = index.uses_mut(address);
    let holder = ledger.holder(address).map(|row| &**row);
    if holder.is_none()
        && ledger
            .vswitch_containing(address)
            .is_none_or(|row| row.excludes(address))
    {
        return AddressComparison {
            is_settled: true,
            ..AddressComparison::default()
        };
    }
    if ledger.is_recovering() {
        // During a disaster recovery, the ledger lacks some pods, because their nodes have not
        // reported them yet. A use that is missing from the ledger may therefore be legitimate.
        // Count a use only if the node's agent has no record of it either, because Berth then
        // certainly did not assign it.
        let mut sources = uses.iter().map(|usage| &usage.source);
        let user = sources
            .find(|source| matches!(source.kind(), Some(Kind::Foreign | Kind::Host)))
            .cloned();
        return AddressComparison {
            users: Vec::from_iter(user),
            ..AddressComparison::default()
        };
    }
    let case = Case {
        ledger,
        witnesses,
        scans,
        address,
        holder,
        now_ms,
    };
    for at in 0..uses.len() {
        let agrees = case.agrees(&uses[at], uses);
        let usage = &mut uses[at];
        usage.was_recorded |= agrees;
        usage.differs_since_ms = (!agrees).then(|| usage.differs_since_ms.unwrap_or(now_ms));
        if holder.is_some() {
            usage.is_last_holder = usage.source.pod().map(|pod| case.is_holder(pod));
        }
    }
    for at in 0..uses.len() {
        uses[at].credibility = case.credibility_of(&uses[at], uses);
    }
    if uses.iter().all(|usage| usage.differs_since_ms.is_none()) {
        // Periodic comparisons may skip the address only if every report of its use comes from the
        // allocation's node. A report from another node may agree with the ledger only temporarily,
        // for example while a virtual machine migrates.
        let is_on_holders_node =
            |usage: &Use| holder.is_some_and(|row| case.is_node(row.node, usage.source.node()));
        return AddressComparison {
            is_settled: uses.iter().all(is_on_holders_node),
            ..AddressComparison::default()
        };
    }
    case.evaluate_mismatches(uses)
}

impl Case<'_> {
    fn agrees(&self, usage: &Use, all: &[Use]) -> bool {
        match &usage.source {
            Source::Node(seen) => self.sandbox_agrees(&seen.node, &seen.sighting, all),
            Source::Status(pod) | Source::Annotation(pod) => {
                self.is_holder(pod) || usage.was_recorded && pod.fact.is_terminating
            }
        }
    }

    /// Returns true if the ledger has assigned the address to `pod`.
    ///
    /// Pods are compared by name, not by UID. For a static pod of the kubelet, the UID is taken
    /// from an annotation, and any pod could forge that annotation.
    fn is_holder(&self, pod: &Pod) -> bool {
        self.holder.is_some_and(|row| {
            if row.pod.name.as_str().is_empty() {
                self.is_node(row.node, &pod.node)
            } else {
                row.pod.name == pod.key.name
                    && row.pod.namespace == pod.key.namespace
                    && row.key.cluster == pod.key.cluster
            }
        })
    }

    fn sandbox_agrees(&self, node: &NodeName, seen: &Sighting, all: &[Use]) -> bool {
        match seen.kind {
            Kind::Silent => true,
            Kind::Lease => self.holder.is_some(),
            Kind::Host => self.is_holders_host(node, seen, all),
            Kind::Assigned => {
                self.holder.is_some_and(|row| self.is_node(row.node, node)) || self.is_standby(node)
            }
            Kind::Foreign | Kind::Released => {
                // Agents that run on the same kernel see each other's pods. So if this agent does
                // not know the sandbox but another agent does, rely on the other agent's report.
                let is_known =
                    |other: &Sighting| other.sandbox == seen.sandbox && other.kind != Kind::Foreign;
                let mut others = all.iter().filter_map(|usage| usage.source.sighting());
                seen.kind == Kind::Foreign && others.any(is_known)
                    || self.is_holders_sandbox(node, seen, all)
            }
        }
    }

    /// Called for an address that was found on the node itself, not in a sandbox. Returns true if
    /// the ledger's allocation explains that. There are two such cases:
    /// - The allocation is for an attachment that has no pod.
    /// - This node itself runs as a pod on another node, and shares that node's kernel.
    fn is_holders_host(&self, node: &NodeName, seen: &Sighting, all: &[Use]) -> bool {
        let Some(holder) = self.holder else {
            return false;
        };
        let own = all
            .iter()
            .filter(|usage| self.is_node(holder.node, usage.source.node()))
            .filter_map(|usage| usage.source.sighting())
            .find(|sighting| sighting.kind <= Kind::Released);
        // The sandbox ID is 0 in a report that was made after a restore. Such a report does not say
        // where on the node the address is, so assume that it matches the ledger.
        seen.sandbox == 0
            || match own {
                Some(own) => own.sandbox == seen.sandbox,
                None => holder.pod.name.as_str().is_empty() && self.is_node(holder.node, node),
            }
    }

    /// Returns true if we assume that `seen` is the sandbox to which the ledger assigned the
    /// address.
    ///
    /// The agent cannot always tell. It has no record of a sandbox that was imported, or that was
    /// set up without the agent. So we accept exactly one sandbox on the allocation's node as the
    /// legitimate user.
    fn is_holders_sandbox(&self, node: &NodeName, seen: &Sighting, all: &[Use]) -> bool {
        let Some(holder) = self.holder else {
            return false;
        };
        let there = all
            .iter()
            .filter(|usage| self.is_node(holder.node, usage.source.node()))
            .filter_map(|usage| usage.source.sighting())
            .filter(|sighting| sighting.kind <= Kind::Released);
        match there.min_by_key(|sighting| (sighting.kind, sighting.sandbox)) {
            Some(own) => own.sandbox == seen.sandbox,
            None => {
                let session = self
                    .ledger
                    .node_named(node)
                    .and_then(|row| self.ledger.last_session(row.id));
                let is_scanned = self
                    .ledger
                    .node(holder.node)
                    .is_some_and(|row| self.witnesses.is_scanned(&row.name, self.now_ms));
                !is_scanned && session.is_some_and(|row| row.boot == holder.boot)
            }
        }
    }

    fn is_standby(&self, node: &NodeName) -> bool {
        let key = self
            .ledger
            .claim_with(self.address)
            .and_then(|claim| claim.migration.as_ref()?.standby.as_ref());
        key.and_then(|key| self.ledger.allocation(key))
            .is_some_and(|row| self.is_node(row.node, node))
    }

    fn is_node(&self, id: NodeId, name: &NodeName) -> bool {
        self.ledger.node(id).is_some_and(|row| row.name == *name)
    }

    fn evaluate_mismatches(&self, uses: &[Use]) -> AddressComparison {
        let state = self.ledger.address_state(self.address);
        let is_cooling = matches!(state, Some(AddressState::Cooling { .. }));
        let differing = || uses.iter().filter(|usage| usage.differs_since_ms.is_some());
        let counts = |usage: &&Use| {
            let may_be_late = usage.was_recorded || is_cooling;
            let is_leaving = usage
                .source
                .pod()
                .is_some_and(|pod| pod.fact.is_terminating);
            state == Some(AddressState::Foreign)
                || !may_be_late
                || self.is_repeated(usage) && !is_leaving
        };
        let is_young = |usage: &Use| {
            usage
                .differs_since_ms
                .is_some_and(|since_ms| self.now_ms < since_ms + 2 * REPORTED_AFTER_MS)
        };
        let lasting =
            differing().filter(|usage| self.has_lasted(usage) && self.may_be_second_user(usage));
        let mut users: Vec<Source> = differing()
            .filter(|usage| usage.credibility != Credibility::Refuted)
            .filter(counts)
            .map(|usage| usage.source.clone())
            .collect();
        users.sort_by_key(|user| (user.is_annotation(), user.pod().is_none()));
        AddressComparison {
            users,
            findings: self.findings(&lasting.collect::<Vec<_>>(), uses),
            is_undecided: state != Some(AddressState::Foreign) && uses.iter().any(is_young),
            is_settled: false,
        }
    }

    fn is_repeated(&self, usage: &Use) -> bool {
        let Some(since_ms) = usage.differs_since_ms else {
            return false;
        };
        match usage.source.pod() {
            Some(pod) => {
                self.now_ms >= since_ms + KUBERNETES_LAG_MS
                    && self.witnesses.cluster_last_report_ms(&pod.key.cluster)
                        >= since_ms + NODE_LAG_MS
            }
            None => {
                self.witnesses.node_last_report_ms(usage.source.node()) >= since_ms + NODE_LAG_MS
            }
        }
    }

    fn has_lasted(&self, usage: &Use) -> bool {
        self.is_repeated(usage)
            && usage
                .differs_since_ms
                .is_some_and(|since_ms| self.now_ms >= since_ms + REPORTED_AFTER_MS)
    }

    fn may_be_second_user(&self, usage: &Use) -> bool {
        let Some(pod) = usage.source.pod() else {
            return usage.source.kind() != Some(Kind::Lease);
        };
        let claim = self
            .ledger
            .claim_with(self.address)
            .filter(|claim| claim.name.namespace == pod.key.namespace);
        // While a virtual machine migrates, both of its pods show its address, so that is not a
        // duplicate.
        if pod.fact.is_terminating
            || claim.is_some_and(|claim| claim.name.has_owner() || claim.migration.is_some())
        {
            return false;
        }
        // Kubernetes keeps showing the address on its previous pod if that pod was cut off from the
        // network, or if its node has died. That is not a second user. So if the node has an agent,
        // leave it to the agent to report whether the old pod still uses the address.
        let has_no_agent = self
            .ledger
            .node_named(&pod.node)
            .is_some_and(|row| self.ledger.last_session(row.id).is_none());
        has_no_agent || !usage.was_recorded && claim.is_none()
    }

    fn findings(&self, lasting: &[&Use], all: &[Use]) -> Vec<Finding> {
        let believed: Vec<&Source> = lasting
            .iter()
            .filter(|usage| usage.credibility == Credibility::Believed)
            .map(|usage| &usage.source)
            .collect();
        let users = distinct_users(&believed);
        if users.len() + usize::from(self.holder.is_some()) > 1 {
            return findings::duplicate(self.ledger, self.address, self.holder, &users);
        }
        if self.holder.is_some() {
            let wrong = lasting.iter().find(|usage| usage.source.is_annotation());
            return Vec::from_iter(
                wrong.map(|usage| findings::wrong_annotation(self.address, &usage.source)),
            );
        }
        // Report nothing if the address is used by a pod that was found during a disaster recovery
        // and has no allocation. The ledger already tracks such pods, and they have a route.
        if self.ledger.is_contested(self.address) {
            return Vec::new();
        }
        let is_ours = believed
            .iter()
            .any(|source| matches!(source.kind(), Some(Kind::Assigned | Kind::Released)));
        let Some(user) = users.first() else {
            return Vec::new();
        };
        if is_ours {
            return vec![findings::unrecorded(self.address, user)];
        }
        let Some(claim) = self.ledger.claim_with(self.address) else {
            return Vec::new();
        };
        let is_claims_pod =
            |usage: &Use| usage.source.is_pod_of(&claim.name) && usage.source.node() == user.node();
        if !user.is_host() && all.iter().any(is_claims_pod) {
            return Vec::new();
        }
        findings::claim_in_use(self.ledger, self.address, claim, user)
    }
}

/// Returns one report for each distinct user of an address.
///
/// A pod and a sandbox on the pod's node count as one user, which is represented by the pod. If
/// several nodes have the address on their own interfaces, they also count as one user. They may
/// legitimately share it as a gateway address.
fn distinct_users<'a>(sources: &[&'a Source]) -> Vec<&'a Source> {
    let others = sources.iter().copied().filter(|source| !source.is_host());
    let (mut users, seen): (Vec<&Source>, Vec<&Source>) =
        others.partition(|source| source.pod().is_some());
    let sandbox = |source: &Source| source.sighting().map(|seen| seen.sandbox);
    let mut sandboxes = seen.clone();
    users.sort_by_key(|user| user.is_annotation());
    users.retain(|pod| {
        let is_near = |source: &&Source| source.node() == pod.node();
        let own = sandboxes.iter().copied().find(is_near).and_then(sandbox);
        sandboxes.retain(|source| sandbox(source) != own);
        // Drop this pod if only its annotation claims the address, and its node's scan does not
        // back that up. That is the case if the scan found the address in some sandboxes, but those
        // all belong to other pods.
        own.is_some() || !pod.is_annotation() || !seen.iter().any(is_near)
    });
    sandboxes.sort_by_key(|source| sandbox(source));
    sandboxes.dedup_by_key(|source| sandbox(source));
    users.extend(sandboxes);
    users.extend(
        sources
            .iter()
            .copied()
            .find(|source| source.is_host() && sandbox(source) != Some(0)),
    );
    users
}
