//! The nodes, vSwitches and claims that a term's actors look up by name. The view follows every applied change.
//!
//! Addresses and allocations are not in here, only how many each network has where: an IpAllocator has its own, and so has an EniManager.

mod migrations;
mod places;
mod promises;
mod uses;

pub(crate) use promises::Promised;

use berth_domain::Ledger;
use berth_domain::address::Subnet;
use berth_domain::id::*;
use berth_domain::ledger::CloudGate;
use berth_domain::lending::VM_POD_PREFIX;
use berth_domain::outcome::Refusal;
use berth_domain::row::{
    Allocation, Change, Claim, ClaimState, ClaimTemplate, Eni, Job, Node, NodePool, OnEni,
    PodNetworking, Policy, Recovery, Session, VSwitch,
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

#[derive(Clone, Debug, Default)]
pub struct LedgerView {
    nodes: HashMap<NodeId, Arc<Node>>,
    node_names: HashMap<NodeName, NodeId>,
    /// Those that an older release registered with capitals, by their names in small letters.
    small_names: HashMap<NodeName, NodeId>,
    vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    vswitch_names: HashMap<VSwitchName, VSwitchId>,
    pools: BTreeMap<NodePoolId, Arc<NodePool>>,
    pod_networkings: BTreeMap<PodNetworkingId, Arc<PodNetworking>>,
    enis: BTreeMap<EniNumber, Arc<Eni>>,
    jobs: BTreeMap<JobId, Arc<Job>>,
    sessions: BTreeMap<NodeId, Arc<Session>>,
    /// The nodes that had a session when the term began, also from before a recovery.
    had_agent: BTreeSet<NodeId>,
    claims: HashMap<ClaimId, Arc<Claim>>,
    /// Ledger time since which each claim has its holder, or had its last one.
    bound_at_ms: HashMap<ClaimId, u64>,
    claim_templates: BTreeMap<ClaimTemplateName, Arc<ClaimTemplate>>,
    /// Slots that an ADD was given, whose bind is on its way.
    promises: SlotPromises,
    claim_names: HashMap<ClaimName, ClaimId>,
    /// Claims that have lost their holder, and whose policy may end them.
    expiring: BTreeSet<ClaimId>,
    /// Claims that have a holder.
    bound: BTreeSet<ClaimId>,
    /// The sandboxes that have a claim's addresses.
    static_sandboxes: HashMap<Arc<AttachmentKey>, Arc<Allocation>>,
    /// Imported pods of virtual machines that have no claim.
    imported_launchers: BTreeMap<Arc<AttachmentKey>, Arc<Allocation>>,
    /// The claims of secondary interfaces, each after the plain name of its pod.
    secondary_claims: BTreeSet<(ClaimName, ClaimId)>,
    /// The claims of keys, each after its name with the key in lower case.
    key_claims: BTreeSet<(ClaimName, ClaimId)>,
    claim_addresses: BTreeSet<(IpAddr, ClaimId)>,
    /// Claims that have two sandboxes.
    migrating: BTreeSet<ClaimId>,
    places: Places,
    uses: Uses,
    /// The one that is open.
    recovery: Option<Arc<Recovery>>,
    cloud_gate: CloudGate,
    /// Ids that this cluster had before it was restored. They never change while a server runs.
    formers: Vec<ClusterId>,
    cluster: berth_domain::row::Cluster,
    revision: Revision,
}

/// Where a claim's address stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    On(OnEni),
    /// This job brings it or takes it away.
    Moves(JobId),
    /// On none: as always on a routed network.
    Nowhere,
}

// === impl LedgerView ===

impl LedgerView {
    /// As the ledger has it.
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
        // Those of before a recovery speak for nobody, and there is no recovery while a server runs.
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
            view.uses.come(row);
        }
        view.places = Places::of(ledger);
        view.cloud_gate = CloudGate::of(ledger);
        view.recovery = ledger.recovery().filter(|row| row.is_open()).cloned();
        let formers = ledger.recovery().into_iter().flat_map(|row| row.formers());
        view.formers = formers.cloned().collect();
        view.cluster = ledger.cluster_row();
        view.reach(ledger.revision());
        view
    }

    /// What the log may hold.
    pub fn version(&self) -> ClusterVersion {
        self.cluster.version
    }

    pub(crate) fn cloud_gate(&self) -> &CloudGate {
        &self.cloud_gate
    }

    pub(crate) fn cluster_row(&self) -> berth_domain::row::Cluster {
        self.cluster
    }

    /// A node by its registered name.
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

    /// The vSwitch whose CIDR has an address.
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

    /// All vSwitches, the oldest first.
    pub fn vswitches(&self) -> impl Iterator<Item = &Arc<VSwitch>> + Clone {
        self.vswitches.values()
    }

    /// All nodes, in no order.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The pool of a node, if it is in one.
    pub fn pool_of(&self, node: &Node) -> Option<&Arc<NodePool>> {
        self.pools.get(&node.pool?)
    }

    /// Every pool.
    pub fn pools(&self) -> impl Iterator<Item = &Arc<NodePool>> {
        self.pools.values()
    }

    /// Every PodNetworking.
    pub fn pod_networkings(&self) -> impl ExactSizeIterator<Item = &Arc<PodNetworking>> {
        self.pod_networkings.values()
    }

    /// All ENIs of ours, in the order of their planning.
    pub fn enis(&self) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.values()
    }

    /// All jobs, in the order of their begin.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }

    /// The last session of a node's agent, open or not.
    pub fn session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.sessions.get(&node)
    }

    pub(crate) fn had_agent(&self, node: NodeId) -> bool {
        self.had_agent.contains(&node)
    }

    /// All sessions that are open, by node.
    pub(crate) fn open_sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        let rows = self.sessions.values();
        rows.filter(|row| row.expired.is_none())
    }

    /// A claim by what it is for.
    pub fn claim(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claims.get(self.claim_names.get(name)?)
    }

    /// The claims of a pod's secondary interfaces, the oldest first.
    pub(crate) fn secondary_claims(&self, pod: ClaimName) -> impl Iterator<Item = &Arc<Claim>> {
        let own = (pod.clone(), ClaimId(0))..=(pod, ClaimId(u64::MAX));
        self.secondary_claims
            .range(own)
            .filter_map(|(_, id)| self.claims.get(id))
    }

    /// The keys of the claims that have this name in any letter case.
    pub(crate) fn keys_like(&self, name: &ClaimName) -> impl Iterator<Item = &str> {
        let span = |name: ClaimName| (name.clone(), ClaimId(0))..=(name, ClaimId(u64::MAX));
        let alike = lower_key(name).map(|name| self.key_claims.range(span(name)));
        let alike = alike.into_iter().flatten();
        alike.filter_map(|(_, id)| annotations::claim_key(&self.claims.get(id)?.name))
    }

    /// The claim that has an address.
    pub(crate) fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        let span = (address, ClaimId(0))..=(address, ClaimId(u64::MAX));
        self.claims.get(&self.claim_addresses.range(span).next()?.1)
    }

    /// The name of the vSwitch that an annotation means.
    pub(crate) fn vswitch_meant<'a>(&'a self, value: &'a str) -> &'a str {
        annotations::meant(value, self.vswitches().map(|row| row.name.as_str()))
    }

    /// Whether a virtual machine or an IPAMClaim of the namespace has a claim. It reads all claims.
    pub(crate) fn has_owned_claims(&self, cluster: &ClusterName, namespace: &Namespace) -> bool {
        let mut names = self.claim_names.keys();
        names.any(|name| {
            name.has_owner() && name.cluster == *cluster && name.namespace == *namespace
        })
    }

    pub(crate) fn claim_by_id(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claims.get(&id)
    }

    /// Ledger time at which a claim got its holder; 0 = it has had none.
    pub(crate) fn bound_at_ms(&self, id: ClaimId) -> u64 {
        self.bound_at_ms.get(&id).copied().unwrap_or_default()
    }

    /// Up to `limit` claims after `after` that have lost their holder and may end, the oldest first.
    pub(crate) fn expiring_claims(&self, after: ClaimId, limit: usize) -> Vec<Arc<Claim>> {
        self.page(&self.expiring, after, limit)
    }

    /// The same for claims that have a holder.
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

    /// The claim templates of a namespace.
    pub(crate) fn claim_templates_of<'a>(
        &'a self,
        cluster: &'a ClusterName,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<ClaimTemplate>> {
        let templates = self.claim_templates.values();
        templates.filter(|row| row.name.cluster == *cluster && row.name.namespace == *namespace)
    }

    /// In which vSwitches the pods of each network are.
    pub fn uses(&self) -> &Uses {
        &self.uses
    }

    /// Who was given which slot a moment ago.
    pub(crate) fn slot_promises(&self) -> &SlotPromises {
        &self.promises
    }

    /// Ids that this cluster had before it was restored, the oldest first: ENIs of that time have them in their tags.
    pub(crate) fn formers(&self) -> &[ClusterId] {
        &self.formers
    }

    /// Where a claim without a pod stands.
    pub(crate) fn standing(&self, claim: &Claim) -> Standing {
        let of_claim =
            |job: &&Arc<Job>| claim.addresses.iter().any(|at| job.addresses.contains(at));
        match self.jobs.values().find(of_claim) {
            Some(job) => Standing::Moves(job.id),
            None => self
                .places
                .on(claim.id)
                .map_or(Standing::Nowhere, |on| Standing::On(on.clone())),
        }
    }

    /// The claims without a pod that stand on a node's ENIs.
    pub(crate) fn standing_on(&self, node: NodeId) -> impl Iterator<Item = (&Arc<Claim>, &EniId)> {
        let claims = self.places.of_node(node);
        claims.filter_map(|(id, on)| Some((self.claims.get(&id)?, &on.eni)))
    }

    /// The claims of the cloud's vSwitches whose addresses are on no ENI.
    pub(crate) fn exposed(&self) -> impl Iterator<Item = &Arc<Claim>> {
        let claims = self.places.nowhere().filter_map(|id| self.claims.get(id));
        claims.filter(|claim| {
            let vswitch = self.vswitch_by_id(claim.vswitch);
            vswitch.is_some_and(|row| row.cloud.is_some())
        })
    }

    /// Why nothing is given out, while a recovery is open.
    pub(crate) fn recovering(&self) -> Option<Refusal> {
        let name = |id: NodeId| self.nodes.get(&id).map(|node| node.name.clone());
        self.recovery.as_ref().map(|row| row.refusal(name))
    }

    pub(crate) fn is_recovery_overdue(&self, ledger_ms: u64) -> bool {
        self.recovery
            .as_ref()
            .is_some_and(|row| row.is_overdue(ledger_ms))
    }

    /// What was applied up to here is in here.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Says that all changes up to this revision were observed.
    pub fn reach(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// Takes one applied change in.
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
            }
            Change::OwedReport { node, after, .. } => {
                if let Some(row) = self.recovery.as_mut().map(Arc::make_mut) {
                    row.owe(*node, *after);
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
            Change::Session { node, after, .. } => put(&mut self.sessions, *node, after),
            Change::Cluster { after, .. } => self.cluster = *after,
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
            | Change::BgpPeer { .. }
            | Change::Acknowledgement { .. }
            | Change::Quota { .. }
            | Change::Member { .. } => {}
        }
    }

    /// A node's row, before and after.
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
            if after.name.small() != after.name {
                self.small_names.insert(after.name.small(), id);
            }
            self.nodes.insert(id, Arc::clone(after));
        }
    }

    /// A vSwitch's row, before and after.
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

    /// A claim's row, before and after.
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
            self.migrating.extend(after.standby().map(|_| id));
            if matches!(after.state, ClaimState::Bound { .. }) {
                self.promises.end(&after.name);
                self.bound.insert(id);
            } else if after.policy != Policy::Never && !after.is_unused() {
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

/// None if it is not the claim of a key.
fn lower_key(name: &ClaimName) -> Option<ClaimName> {
    let key = ClaimKey::new(&annotations::claim_key(name)?.to_ascii_lowercase()).ok()?;
    Some(ClaimName {
        identity: ClaimIdentity::Key(key),
        ..name.clone()
    })
}
