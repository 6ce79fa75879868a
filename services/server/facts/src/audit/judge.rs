//! Compares the reports about one address with the ledger.
//!
//! Reports always lag behind the ledger. So a mismatch that might be caused by this delay only
//! counts once the node or Kubernetes has reported it again.

mod ranks;

use super::findings::{self, Finding};
use super::index::{Credit, Index, Pod, Scans, Source, Use};
use super::reports::{Kind, Sighting};
use super::witnesses::Witnesses;
use berth_domain::Ledger;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::{AddressState, Allocation};
use std::net::IpAddr;

/// The longest time by which a node's report can lag behind the ledger. An interface exists for at
/// most two seconds after its DEL, and a node's scan is up to 2.5 s old.
const NODE_LAG_MS: u64 = 5_000;
/// The longest time by which a pod's status is expected to lag behind the ledger. The kubelet
/// updates the status within seconds after the pod's sandbox ends.
const KUBERNETES_LAG_MS: u64 = 15_000;
/// How long a mismatch must last before it is reported as a problem. Within this time, every node
/// renews its session and so sends a new report.
const REPORTED_AFTER_MS: u64 = 17_000;

/// The result of comparing the reports about one address with the ledger.
#[derive(Default)]
pub(super) struct Judged {
    /// The reports of uses that the ledger has no record of. Pod statuses come first, because they
    /// name a pod, followed by node scans and then by annotations.
    pub users: Vec<Source>,
    pub findings: Vec<Finding>,
    /// True if a mismatch is too recent to decide on, so the address must be compared again in the
    /// next round.
    pub is_undecided: bool,
}

struct Case<'a> {
    ledger: &'a Ledger,
    witnesses: &'a Witnesses,
    scans: &'a Scans,
    address: IpAddr,
    holder: Option<&'a Allocation>,
    now_ms: u64,
}

pub(super) fn address(
    ledger: &Ledger,
    witnesses: &Witnesses,
    address: IpAddr,
    index: &mut Index,
    now_ms: u64,
) -> Judged {
    let (uses, scans) = index.uses_mut(address);
    let holder = ledger.holder(address).map(|row| &**row);
    if holder.is_none()
        && ledger
            .vswitch_containing(address)
            .is_none_or(|row| row.excludes(address))
    {
        return Judged::default();
    }
    if ledger.is_recovering() {
        // During a recovery, the ledger lacks pods that their nodes have not reported yet. So only
        // count uses that the agent has no record of assigning, since those are certainly not
        // Berth's.
        let mut sources = uses.iter().map(|one| &one.source);
        let user = sources
            .find(|one| matches!(one.kind(), Some(Kind::Foreign | Kind::Host)))
            .cloned();
        return Judged {
            users: Vec::from_iter(user),
            ..Judged::default()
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
        let one = &mut uses[at];
        one.was_recorded |= agrees;
        one.differs_since_ms = (!agrees).then(|| one.differs_since_ms.unwrap_or(now_ms));
        if holder.is_some() {
            one.is_last_holder = one.source.pod().map(|pod| case.is_holder(pod));
        }
    }
    for at in 0..uses.len() {
        uses[at].credit = case.credit(&uses[at], uses);
    }
    if uses.iter().all(|one| one.differs_since_ms.is_none()) {
        return Judged::default();
    }
    case.judge(uses)
}

impl Case<'_> {
    fn agrees(&self, one: &Use, all: &[Use]) -> bool {
        match &one.source {
            Source::Node(seen) => self.sandbox_agrees(&seen.node, &seen.sighting, all),
            Source::Status(pod) | Source::Annotation(pod) => {
                self.is_holder(pod) || one.was_recorded && pod.report.is_terminating
            }
        }
    }

    /// Returns true if the ledger has assigned the address to `pod`. Pods are compared by name
    /// rather than UID, because the UID of a kubelet static pod comes from an annotation that a pod
    /// can forge.
    fn is_holder(&self, pod: &Pod) -> bool {
        self.holder
            .is_some_and(|row| match row.pod.name.as_str().is_empty() {
                true => self.is_node(row.node, &pod.report.node),
                false => {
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
                // Agents that share a kernel see each other's pods. If another agent has a record
                // of this sandbox, rely on that agent's report instead.
                let is_known =
                    |other: &Sighting| other.sandbox == seen.sandbox && other.kind != Kind::Foreign;
                let mut others = all.iter().filter_map(|one| one.source.sighting());
                seen.kind == Kind::Foreign && others.any(is_known)
                    || self.is_holders_sandbox(node, seen, all)
            }
        }
    }

    /// Returns true if the ledger's allocation explains an address that was found on the node
    /// itself. This is the case if the allocation is for an attachment without a pod, or if this
    /// node runs as a pod of another node in the same kernel.
    fn is_holders_host(&self, node: &NodeName, seen: &Sighting, all: &[Use]) -> bool {
        let Some(holder) = self.holder else {
            return false;
        };
        let own = all
            .iter()
            .filter(|one| self.is_node(holder.node, one.source.node()))
            .filter_map(|one| one.source.sighting())
            .find(|one| one.kind <= Kind::Released);
        // A sandbox ID of 0 comes from a report made after a restore, which does not say where on
        // the node the address is. Accept it.
        seen.sandbox == 0
            || match own {
                Some(own) => own.sandbox == seen.sandbox,
                None => holder.pod.name.as_str().is_empty() && self.is_node(holder.node, node),
            }
    }

    /// Returns true if `seen` is taken to be the sandbox that the ledger assigned the address to.
    /// An agent has no record of a sandbox that was imported or was set up without the agent. So
    /// exactly one sandbox on the allocation's node is accepted as the legitimate user.
    fn is_holders_sandbox(&self, node: &NodeName, seen: &Sighting, all: &[Use]) -> bool {
        let Some(holder) = self.holder else {
            return false;
        };
        let there = all
            .iter()
            .filter(|one| self.is_node(holder.node, one.source.node()));
        let there = there
            .filter_map(|one| one.source.sighting())
            .filter(|one| one.kind <= Kind::Released);
        match there.min_by_key(|one| (one.kind, one.sandbox)) {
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

    fn judge(&self, uses: &[Use]) -> Judged {
        let state = self.ledger.address_state(self.address);
        let is_cooling = matches!(state, Some(AddressState::Cooling { .. }));
        let differing = || uses.iter().filter(|one| one.differs_since_ms.is_some());
        let counts = |one: &&Use| {
            let may_be_late = one.was_recorded || is_cooling;
            let is_leaving = one
                .source
                .pod()
                .is_some_and(|pod| pod.report.is_terminating);
            state == Some(AddressState::Foreign)
                || !may_be_late
                || self.is_repeated(one) && !is_leaving
        };
        let is_young = |one: &Use| {
            one.differs_since_ms
                .is_some_and(|since_ms| self.now_ms < since_ms + 2 * REPORTED_AFTER_MS)
        };
        let lasting =
            differing().filter(|one| self.has_lasted(one) && self.may_be_second_user(one));
        let mut users: Vec<Source> = differing()
            .filter(|one| one.credit != Credit::Refuted)
            .filter(counts)
            .map(|one| one.source.clone())
            .collect();
        users.sort_by_key(|one| (one.is_annotation(), one.pod().is_none()));
        Judged {
            users,
            findings: self.findings(&lasting.collect::<Vec<_>>(), uses),
            is_undecided: state != Some(AddressState::Foreign) && uses.iter().any(is_young),
        }
    }

    fn is_repeated(&self, one: &Use) -> bool {
        let Some(since_ms) = one.differs_since_ms else {
            return false;
        };
        match one.source.pod() {
            Some(pod) => {
                self.now_ms >= since_ms + KUBERNETES_LAG_MS
                    && self.witnesses.cluster_heard_ms(&pod.key.cluster) >= since_ms + NODE_LAG_MS
            }
            None => self.witnesses.node_heard_ms(one.source.node()) >= since_ms + NODE_LAG_MS,
        }
    }

    fn has_lasted(&self, one: &Use) -> bool {
        self.is_repeated(one)
            && one
                .differs_since_ms
                .is_some_and(|since_ms| self.now_ms >= since_ms + REPORTED_AFTER_MS)
    }

    fn may_be_second_user(&self, one: &Use) -> bool {
        let Some(pod) = one.source.pod() else {
            return one.source.kind() != Some(Kind::Lease);
        };
        let claim = self
            .ledger
            .claim_with(self.address)
            .filter(|claim| claim.name.namespace == pod.key.namespace);
        // While a virtual machine migrates, both of its pods show its address, so that is not a
        // duplicate.
        if pod.report.is_terminating
            || claim.is_some_and(|claim| claim.name.has_owner() || claim.migration.is_some())
        {
            return false;
        }
        // Kubernetes keeps showing the address on a previous pod that was fenced or whose node has
        // died. If the node has an agent, only that agent can confirm that the old pod still uses
        // the address.
        let has_no_agent = self
            .ledger
            .node_named(&pod.report.node)
            .is_some_and(|row| self.ledger.last_session(row.id).is_none());
        has_no_agent || !one.was_recorded && claim.is_none()
    }

    fn findings(&self, lasting: &[&Use], all: &[Use]) -> Vec<Finding> {
        let believed: Vec<&Source> = lasting
            .iter()
            .filter(|one| one.credit == Credit::Believed)
            .map(|one| &one.source)
            .collect();
        let users = distinct_users(&believed);
        if users.len() + usize::from(self.holder.is_some()) > 1 {
            return findings::duplicate(self.ledger, self.address, self.holder, &users);
        }
        if self.holder.is_some() {
            let wrong = lasting.iter().find(|one| one.source.is_annotation());
            return Vec::from_iter(
                wrong.map(|one| findings::wrong_annotation(self.address, &one.source)),
            );
        }
        // Report nothing if a stray (a pod found during a recovery that has no allocation) uses the
        // address. The ledger already tracks that pod, and it has a route.
        if self.ledger.is_contested(self.address) {
            return Vec::new();
        }
        let is_ours = believed
            .iter()
            .any(|one| matches!(one.kind(), Some(Kind::Assigned | Kind::Released)));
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
            |one: &Use| one.source.is_pod_of(&claim.name) && one.source.node() == user.node();
        if !user.is_host() && all.iter().any(is_claims_pod) {
            return Vec::new();
        }
        findings::claim_in_use(self.ledger, self.address, claim, user)
    }
}

/// Removes reports that refer to the same user of an address. A pod and a sandbox on its node count
/// as one user, represented by the pod. All nodes that have the address themselves also count as
/// one user, because they may share it as a gateway address.
fn distinct_users<'a>(sources: &[&'a Source]) -> Vec<&'a Source> {
    let others = sources.iter().copied().filter(|one| !one.is_host());
    let (mut users, seen): (Vec<&Source>, Vec<&Source>) =
        others.partition(|one| one.pod().is_some());
    let sandbox = |one: &Source| one.sighting().map(|seen| seen.sandbox);
    let mut sandboxes = seen.clone();
    users.sort_by_key(|one| one.is_annotation());
    users.retain(|pod| {
        let is_near = |one: &&Source| one.node() == pod.node();
        let own = sandboxes.iter().copied().find(is_near).and_then(sandbox);
        sandboxes.retain(|one| sandbox(one) != own);
        // Drop a pod that is known only from its annotation if all sandboxes that its node's agent
        // reported already belong to other pods.
        own.is_some() || !pod.is_annotation() || !seen.iter().any(is_near)
    });
    sandboxes.sort_by_key(|one| sandbox(one));
    sandboxes.dedup_by_key(|one| sandbox(one));
    users.extend(sandboxes);
    users.extend(
        sources
            .iter()
            .copied()
            .find(|one| one.is_host() && sandbox(one) != Some(0)),
    );
    users
}
