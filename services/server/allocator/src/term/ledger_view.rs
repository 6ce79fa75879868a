//! The leader's view of the ledger: the nodes, vSwitches, claims and other rows that its actors
//! look up. The view is updated with every applied change.
//!
//! The view omits individual addresses and dynamic allocations. It only counts how many pods each
//! network has in each vSwitch. Each `IpAllocator` keeps its own copy of its addresses, and each
//! `EniManager` its own copy of its allocations.

mod migrations;
mod places;
mod promises;
mod uses;

pub(crate) use promises::Promised;

use berth_domain::Ledger;
use berth_domain::address::Subnet;
use berth_domain::id::*;
use berth_domain::ledger::{CloudGate, Earmarks};
use berth_domain::lending::VM_POD_PREFIX;
use berth_domain::outcome::Refusal;
use berth_domain::row::{
    Allocation, Change, Claim, ClaimState, ClaimTemplate, Eni, Job, Node, NodePool, OnEni,
    PodNetworking, Policy, Recovery, Reporter, Session, VSwitch,
};
use berth_domain::version::ClusterVersion;
use berthd_facts::annotations;
use places::Places;
use promises::SlotPromises;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
pub(crate) use uses::Uses;

type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// A copy of the ledger rows that all of the leader's actors share, with indexes for their lookups.
#[derive(Clone, Debug, Default)]
pub struct LedgerView {
    nodes: HashMap<NodeId, Arc<Node>>,
    node_names: HashMap<NodeName, NodeId>,
    /// The nodes that an older release registered with upper-case letters, keyed by their
    /// lower-case names.
    small_names: HashMap<NodeName, NodeId>,
    vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    vswitch_names: HashMap<VSwitchName, VSwitchId>,
    pools: BTreeMap<NodePoolId, Arc<NodePool>>,
    pod_networkings: BTreeMap<PodNetworkingId, Arc<PodNetworking>>,
    enis: BTreeMap<EniNumber, Arc<Eni>>,
    jobs: BTreeMap<JobId, Arc<Job>>,
    sessions: BTreeMap<NodeId, Arc<Session>>,
    reporters: BTreeMap<ClusterName, Arc<Reporter>>,
    /// The nodes that had a session when this term began, including sessions from before a
    /// recovery.
    had_agent: BTreeSet<NodeId>,
    claims: HashMap<ClaimId, Arc<Claim>>,
    /// Maps each claim to the ledger time at which its current or last pod got its address.
    bound_at_ms: HashMap<ClaimId, u64>,
    claim_templates: BTreeMap<ClaimTemplateName, Arc<ClaimTemplate>>,
    /// Reservations of claim template slots. Each slot was chosen for an ADD whose allocation is
    /// not in the ledger yet.
    promises: SlotPromises,
    claim_names: HashMap<ClaimName, ClaimId>,
    /// The claims that no pod holds any more, and that their release policy may delete.
    expiring: BTreeSet<ClaimId>,
    /// The claims that a pod currently holds.
    bound: BTreeSet<ClaimId>,
    /// The allocations that use a claim's addresses, by attachment.
    static_sandboxes: HashMap<Arc<AttachmentKey>, Arc<Allocation>>,
    /// The allocations of imported virtual machine pods that have no claim.
    imported_launchers: BTreeMap<Arc<AttachmentKey>, Arc<Allocation>>,
    /// An index of the claims for secondary interfaces. Each entry starts with the name of the main
    /// claim of the same pod.
    secondary_claims: BTreeSet<(ClaimName, ClaimId)>,
    /// An index for looking up claims by key, ignoring letter case. Each entry has the claim's name
    /// with its key in lower case.
    key_claims: BTreeSet<(ClaimName, ClaimId)>,
    claim_addresses: BTreeSet<(IpAddr, ClaimId)>,
    /// The claims that have two sandboxes, because a virtual machine is being live-migrated.
    migrating: BTreeSet<ClaimId>,
    /// The claims whose TTL is running, ordered by the ledger time at which it ends.
    deadlines: BTreeSet<(u64, ClaimId)>,
    places: Places,
    earmarks: Earmarks,
    uses: Uses,
    may_have_lost_claims: bool,
    /// The recovery that is in progress, if any.
    recovery: Option<Arc<Recovery>>,
    cloud_gate: CloudGate,
    /// The IDs that this cluster had before it was restored from backups. They never change while a
    /// server is running.
    formers: Vec<ClusterId>,
    cluster: berth_domain::row::Cluster,
    revision: Revision,
}

/// Where a claim's address is in the cloud while no pod is using it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimLocation {
    On(OnEni),
    /// This cloud job is assigning the address to an ENI, or unassigning it.
    Moves(JobId),
    /// The address is on no ENI. This is always the case on a routed network.
    Nowhere,
}

// === impl LedgerView ===

impl LedgerView {
    /// Builds the view from the current ledger.
    pub fn of(ledger: &Ledger) -> Self {
        let mut view = Self::default();
        for row in ledger.nodes() {
            view.observe_node(row.id, None, Some(row));
        }
        for row in ledger.vswitches() {
            view.observe_vswitch(row.id, None, Some(row));
        }
        let pools = ledger.node_pools();
        view.pools = pools.map(|row| (row.id, Arc::clone(row))).collect();
        let rules = ledger.pod_networkings();
        view.pod_networkings = rules.map(|row| (row.id, Arc::clone(row))).collect();
        let enis = ledger.enis();
        view.enis = enis.map(|row| (row.number, Arc::clone(row))).collect();
        let jobs = ledger.jobs();
        view.jobs = jobs.map(|row| (row.id, Arc::clone(row))).collect();
        // Load only the sessions opened since the last recovery, because older ones are void. After
        // another recovery, the view is built again.
        let nodes = ledger.nodes();
        let sessions = nodes.filter_map(|node| Some((node.id, ledger.session(node.id)?)));
        view.sessions = sessions.map(|(id, row)| (id, Arc::clone(row))).collect();
        view.had_agent = ledger
            .sessions_from(NodeId(0))
            .map(|row| row.node)
            .collect();
        let templates = ledger.claim_templates();
        view.claim_templates = templates
            .map(|row| (row.name.clone(), Arc::clone(row)))
            .collect();
        for row in ledger.claims() {
            view.observe_claim(row.id, None, Some(row));
        }
        let rows = ledger.allocations_unordered();
        for row in rows.filter(|row| ledger.node(row.node).is_some()) {
            view.observe_bind(row);
            view.uses.add(row);
        }
        view.places = Places::of(ledger);
        view.earmarks = ledger.earmarks().clone();
        view.cloud_gate = CloudGate::of(ledger);
        view.recovery = ledger.recovery().filter(|row| row.is_open()).cloned();
        view.may_have_lost_claims = ledger.last_loss().is_some();
        let formers = ledger
            .recovery()
            .into_iter()
            .flat_map(|row| row.former_cluster_ids());
        view.formers = formers.cloned().collect();
        view.cluster = ledger.cluster_row();
        view.reporters.clone_from(ledger.reporters());
        view.set_revision(ledger.revision());
        view
    }

    /// Returns the recorded reporter of each Kubernetes cluster that has one.
    pub fn reporters(&self) -> &BTreeMap<ClusterName, Arc<Reporter>> {
        &self.reporters
    }

    /// Returns the cluster version, which determines the commands that may be written to the log.
    pub fn version(&self) -> ClusterVersion {
        self.cluster.version
    }

    pub(crate) fn cloud_gate(&self) -> &CloudGate {
        &self.cloud_gate
    }

    pub(crate) fn earmarks(&self) -> &Earmarks {
        &self.earmarks
    }

    pub(crate) fn cluster_row(&self) -> berth_domain::row::Cluster {
        self.cluster
    }

    /// Returns the node with this name.
    pub fn node(&self, name: &NodeName) -> Option<&Arc<Node>> {
        let named = self.node_names.get(name);
        let id = named.or_else(|| self.small_names.get(name));
        self.nodes.get(id?)
    }

    pub(crate) fn node_by_id(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    pub fn vswitch(&self, name: &VSwitchName) -> Option<&Arc<VSwitch>> {
        self.vswitches.get(self.vswitch_names.get(name)?)
    }

    pub(crate) fn vswitch_by_id(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitches.get(&id)
    }

    /// Returns the vSwitch whose CIDR contains the address.
    pub(crate) fn vswitch_of(&self, address: IpAddr) -> Option<&Arc<VSwitch>> {
        let has = |subnet: &Option<Subnet>| {
            subnet
                .as_ref()
                .is_some_and(|subnet| subnet.cidr.contains(&address))
        };
        self.vswitches
            .values()
            .find(|vswitch| has(&vswitch.ipv4) || has(&vswitch.ipv6))
    }

    /// Returns all vSwitches, oldest first.
    pub fn vswitches(&self) -> impl Iterator<Item = &Arc<VSwitch>> + Clone {
        self.vswitches.values()
    }

    /// Returns all nodes, in no particular order.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the node's pool, if it is in one.
    pub fn pool_of(&self, node: &Node) -> Option<&Arc<NodePool>> {
        self.pools.get(&node.pool?)
    }

    pub fn pools(&self) -> impl Iterator<Item = &Arc<NodePool>> {
        self.pools.values()
    }

    pub fn pod_networkings(&self) -> impl ExactSizeIterator<Item = &Arc<PodNetworking>> {
        self.pod_networkings.values()
    }

    /// Returns all of the cluster's ENIs, in the order in which they were planned.
    pub fn enis(&self) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.values()
    }

    /// Returns all cloud jobs, in the order in which they were started.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }

    /// Returns the latest session of a node's agent, even if it has expired.
    pub fn session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.sessions.get(&node)
    }

    pub(crate) fn had_agent(&self, node: NodeId) -> bool {
        self.had_agent.contains(&node)
    }

    /// Returns all sessions that have not expired, ordered by node ID.
    pub(crate) fn open_sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        let rows = self.sessions.values();
        rows.filter(|row| row.expired.is_none())
    }

    /// Returns the claim with this name.
    pub fn claim(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claims.get(self.claim_names.get(name)?)
    }

    /// Returns the claims of a pod's secondary interfaces, oldest first. `pod` is the name of the
    /// pod's main claim.
    pub(crate) fn secondary_claims(&self, pod: ClaimName) -> impl Iterator<Item = &Arc<Claim>> {
        let own = (pod.clone(), ClaimId(0))..=(pod, ClaimId(u64::MAX));
        self.secondary_claims
            .range(own)
            .filter_map(|(_, id)| self.claims.get(id))
    }

    /// Returns the keys of all claims that match `name`, ignoring the letter case of the key.
    pub(crate) fn keys_like(&self, name: &ClaimName) -> impl Iterator<Item = &str> {
        let span = |name: ClaimName| (name.clone(), ClaimId(0))..=(name, ClaimId(u64::MAX));
        let alike = lower_key(name)
            .map(|name| self.key_claims.range(span(name)))
            .into_iter()
            .flatten();
        alike.filter_map(|(_, id)| annotations::claim_key(&self.claims.get(id)?.name))
    }

    /// Returns the claim that has this address, if any.
    pub(crate) fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        let span = (address, ClaimId(0))..=(address, ClaimId(u64::MAX));
        self.claims.get(&self.claim_addresses.range(span).next()?.1)
    }

    /// Returns the name of the vSwitch that an annotation's value refers to, correcting its letter
    /// case if necessary.
    pub(crate) fn vswitch_meant<'a>(&'a self, value: &'a str) -> &'a str {
        annotations::resolve_name(value, self.vswitches().map(|row| row.name.as_str()))
    }

    /// Returns true if any virtual machine or IPAMClaim in the namespace has a claim. This scans
    /// all claims.
    pub(crate) fn has_owned_claims(&self, cluster: &ClusterName, namespace: &Namespace) -> bool {
        let mut names = self.claim_names.keys();
        names.any(|name| {
            name.has_owner() && name.cluster == *cluster && name.namespace == *namespace
        })
    }

    pub(crate) fn claim_by_id(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claims.get(&id)
    }

    /// Returns the ledger time at which a pod last got the claim's address, or 0 if none is
    /// recorded.
    pub(crate) fn bound_at_ms(&self, id: ClaimId) -> u64 {
        self.bound_at_ms.get(&id).copied().unwrap_or_default()
    }

    /// Returns up to `limit` claims that no pod holds, and that are provisional or have a release
    /// policy that may delete them. They are ordered by ID, starting after `after`.
    pub(crate) fn expiring_claims(&self, after: ClaimId, limit: usize) -> Vec<Arc<Claim>> {
        self.page(&self.expiring, after, limit)
    }

    /// Returns the claims whose TTL ends at or before this ledger time, earliest first.
    pub(crate) fn claims_ending_by(&self, ledger_ms: u64) -> impl Iterator<Item = &Arc<Claim>> {
        let ending = self.deadlines.range(..=(ledger_ms, ClaimId(u64::MAX)));
        ending.filter_map(|(_, id)| self.claims.get(id))
    }

    /// Returns up to `limit` claims that a pod currently holds. They are ordered by ID, starting
    /// after `after`.
    pub(crate) fn bound_claims(&self, after: ClaimId, limit: usize) -> Vec<Arc<Claim>> {
        self.page(&self.bound, after, limit)
    }

    fn page(&self, ids: &BTreeSet<ClaimId>, after: ClaimId, limit: usize) -> Vec<Arc<Claim>> {
        let after = (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded);
        let ids = ids.range(after).take(limit);
        ids.filter_map(|id| self.claims.get(id).cloned()).collect()
    }

    pub(crate) fn claim_templates(&self) -> impl Iterator<Item = &Arc<ClaimTemplate>> {
        self.claim_templates.values()
    }

    pub fn claim_template(&self, name: &ClaimTemplateName) -> Option<&Arc<ClaimTemplate>> {
        self.claim_templates.get(name)
    }

    /// Returns the claim templates in a namespace.
    pub(crate) fn claim_templates_of<'a>(
        &'a self,
        cluster: &'a ClusterName,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<ClaimTemplate>> {
        let templates = self.claim_templates.values();
        templates.filter(|row| row.name.cluster == *cluster && row.name.namespace == *namespace)
    }

    /// Returns the number of pods that each network has in each vSwitch.
    pub fn uses(&self) -> &Uses {
        &self.uses
    }

    /// Returns the claim template slots that are currently reserved for ADDs.
    pub(crate) fn slot_promises(&self) -> &SlotPromises {
        &self.promises
    }

    /// Returns the IDs that this cluster had before it was restored from backups, oldest first.
    /// ENIs that were created before a restore still have an old ID in their tags.
    pub(crate) fn formers(&self) -> &[ClusterId] {
        &self.formers
    }

    /// Returns where a claim's address is in the cloud while no pod is using it. The address is
    /// either on an ENI, being moved by a job, or on no ENI.
    pub(crate) fn location_of(&self, claim: &Claim) -> ClaimLocation {
        let of_claim =
            |job: &&Arc<Job>| claim.addresses.iter().any(|at| job.addresses.contains(at));
        match self.jobs.values().find(of_claim) {
            Some(job) => ClaimLocation::Moves(job.id),
            None => self
                .places
                .on(claim.id)
                .map_or(ClaimLocation::Nowhere, |on| ClaimLocation::On(on.clone())),
        }
    }

    /// Returns the claims that no pod is using and whose addresses are on this node's ENIs. Each
    /// claim comes with its ENI.
    pub(crate) fn idle_claims_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&Arc<Claim>, &EniId)> {
        let claims = self.places.of_node(node);
        claims.filter_map(|(id, on)| Some((self.claims.get(&id)?, &on.eni)))
    }

    /// Returns the claims in cloud vSwitches whose addresses are on no ENI, so that another cloud
    /// resource could take them.
    pub(crate) fn claims_on_no_eni(&self) -> impl Iterator<Item = &Arc<Claim>> {
        let claims = self.places.nowhere().filter_map(|id| self.claims.get(id));
        claims.filter(|claim| {
            let vswitch = self.vswitch_by_id(claim.vswitch);
            vswitch.is_some_and(|row| row.cloud.is_some())
        })
    }

    /// Returns true if any recovery of this ledger may have lost claims.
    pub(crate) fn may_have_lost_claims(&self) -> bool {
        self.may_have_lost_claims
    }

    /// Returns the error with which new allocations are rejected during a recovery, or `None` if no
    /// recovery is in progress.
    pub(crate) fn recovering(&self) -> Option<Refusal> {
        let name = |id: NodeId| self.nodes.get(&id).map(|node| node.name.clone());
        self.recovery.as_ref().map(|row| row.refusal(name))
    }

    pub(crate) fn open_recovery(&self) -> Option<&Arc<Recovery>> {
        self.recovery.as_ref()
    }

    /// Returns the ledger revision up to which the view includes all changes.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Records that the view now includes all changes up to this revision.
    pub fn set_revision(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// Updates the view with one applied ledger change.
    pub fn observe(&mut self, change: &Change) {
        self.cloud_gate.observe(change);
        match change {
            Change::Node { id, before, after } => {
                self.observe_node(*id, before.as_ref(), after.as_ref())
            }
            Change::VSwitch { id, before, after } => {
                self.observe_vswitch(*id, before.as_ref(), after.as_ref())
            }
            Change::Claim { id, before, after } => {
                self.observe_claim(*id, before.as_ref(), after.as_ref())
            }
            Change::Recovery { after, .. } => {
                self.recovery = after.clone().filter(|row| row.is_open());
                self.may_have_lost_claims = after.iter().any(|row| row.last_loss().is_some());
            }
            Change::OwedReport { node, after, .. } => {
                if let Some(row) = self.recovery.as_mut().map(Arc::make_mut) {
                    row.set_report_pending(*node, *after);
                }
            }
            Change::NodePool { id, after, .. } => put(&mut self.pools, *id, after),
            Change::PodNetworking { id, after, .. } => put(&mut self.pod_networkings, *id, after),
            Change::ClaimTemplate { name, after, .. } => {
                put(&mut self.claim_templates, name.clone(), after);
            }
            Change::Eni { number, after, .. } => put(&mut self.enis, *number, after),
            Change::Job { id, after, .. } => put(&mut self.jobs, *id, after),
            Change::Address { .. } => self.places.observe(change),
            Change::Earmark { address, after, .. } => self.earmarks.set(*address, after.clone()),
            Change::Session { node, after, .. } => put(&mut self.sessions, *node, after),
            Change::Cluster { after, .. } => self.cluster = *after,
            Change::Reporter { cluster, after, .. } => {
                put(&mut self.reporters, cluster.clone(), after)
            }
            Change::Allocation { key, before, after } => {
                self.uses.observe(change);
                if before.as_ref().is_some_and(|row| row.claim.is_some()) {
                    self.static_sandboxes.remove(key);
                }
                if before.as_ref().is_some_and(|row| row.is_adopted()) {
                    self.imported_launchers.remove(key);
                }
                after.iter().for_each(|row| self.observe_bind(row));
            }
            Change::Stray { .. }
            | Change::Tombstone { .. }
            | Change::Request { .. }
            | Change::Identity { .. }
            | Change::PortBlocks(_)
            | Change::BgpPeer { .. }
            | Change::Acknowledgement { .. }
            | Change::Quota { .. }
            | Change::Member { .. } => {}
        }
    }

    /// Updates the view for a node that was added, changed or removed.
    pub(crate) fn observe_node(
        &mut self,
        id: NodeId,
        before: Option<&Arc<Node>>,
        after: Option<&Arc<Node>>,
    ) {
        if let Some(before) = before {
            self.node_names.remove(&before.name);
            self.small_names.retain(|_, known| *known != id);
            self.nodes.remove(&id);
        }
        if let Some(after) = after {
            self.node_names.insert(after.name.clone(), id);
            if after.name.to_lowercase() != after.name {
                self.small_names.insert(after.name.to_lowercase(), id);
            }
            self.nodes.insert(id, Arc::clone(after));
        }
    }

    /// Updates the view for a vSwitch that was added, changed or removed.
    pub(crate) fn observe_vswitch(
        &mut self,
        id: VSwitchId,
        before: Option<&Arc<VSwitch>>,
        after: Option<&Arc<VSwitch>>,
    ) {
        if let Some(before) = before {
            self.vswitch_names.remove(&before.name);
            self.vswitches.remove(&id);
        }
        if let Some(after) = after {
            self.vswitch_names.insert(after.name.clone(), id);
            self.vswitches.insert(id, Arc::clone(after));
        }
    }

    fn observe_bind(&mut self, row: &Arc<Allocation>) {
        if let Some(claim) = row.claim {
            self.bound_at_ms.insert(claim, row.bound_at_ms);
            self.static_sandboxes
                .insert(Arc::clone(&row.key), Arc::clone(row));
        } else if row.is_adopted()
            && row.eni.is_none()
            && row.pod.name.as_str().starts_with(VM_POD_PREFIX)
        {
            self.imported_launchers
                .insert(Arc::clone(&row.key), Arc::clone(row));
        }
    }

    /// Updates the view and its indexes for a claim that was added, changed or removed.
    pub(crate) fn observe_claim(
        &mut self,
        id: ClaimId,
        before: Option<&Arc<Claim>>,
        after: Option<&Arc<Claim>>,
    ) {
        if let Some(before) = before {
            self.claim_names.remove(&before.name);
            self.claims.remove(&id);
            if let Some(name) = lower_key(&before.name) {
                self.key_claims.remove(&(name, id));
            }
            if let Some(entry) = secondary(before) {
                self.secondary_claims.remove(&entry);
            }
            for address in &before.addresses {
                self.claim_addresses.remove(&(*address, id));
            }
            if let Some(at_ms) = before.release_at_ms() {
                self.deadlines.remove(&(at_ms, id));
            }
            self.expiring.remove(&id);
            self.bound.remove(&id);
            self.migrating.remove(&id);
        }
        if after.is_none() {
            self.bound_at_ms.remove(&id);
        }
        if let Some(after) = after {
            self.claim_names.insert(after.name.clone(), id);
            self.claims.insert(id, Arc::clone(after));
            self.key_claims
                .extend(lower_key(&after.name).map(|name| (name, id)));
            self.claim_addresses
                .extend(after.addresses.iter().map(|at| (*at, id)));
            self.secondary_claims.extend(secondary(after));
            self.deadlines
                .extend(after.release_at_ms().map(|at_ms| (at_ms, id)));
            self.migrating.extend(after.standby().map(|_| id));
            if matches!(after.state, ClaimState::Bound { .. }) {
                self.promises.end(&after.name);
                self.bound.insert(id);
            } else if after.policy != Policy::Never && !after.is_unused()
                || after.name.pod().is_none() && after.is_provisional()
            {
                self.expiring.insert(id);
            }
        }
    }
}

fn secondary(claim: &Claim) -> Option<(ClaimName, ClaimId)> {
    let ClaimName {
        cluster,
        namespace,
        identity: ClaimIdentity::Interface(of),
    } = &claim.name
    else {
        return None;
    };
    Some((
        ClaimName::of_pod(cluster.clone(), namespace.clone(), of.pod.clone()),
        claim.id,
    ))
}

fn put<K: Ord, T>(rows: &mut BTreeMap<K, Arc<T>>, id: K, after: &Option<Arc<T>>) {
    match after {
        Some(row) => rows.insert(id, Arc::clone(row)),
        None => rows.remove(&id),
    };
}

/// Returns the claim's name with its key in lower case, or `None` if the claim is not named by a
/// key.
fn lower_key(name: &ClaimName) -> Option<ClaimName> {
    let key = ClaimKey::new(&annotations::claim_key(name)?.to_ascii_lowercase()).ok()?;
    Some(ClaimName {
        identity: ClaimIdentity::Key(key),
        ..name.clone()
    })
}
