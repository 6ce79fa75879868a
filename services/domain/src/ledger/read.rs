//! What the ledger can be asked. Every answer is of this revision; lists come in an order that is the same on every replica.

use super::addresses::{Addresses, Place};
use super::nodes::NodeUsage;
use super::{Counts, Ledger};
use crate::address::{address, number};
use crate::event::Chain;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::{
    AddressState, Allocation, Claim, Cluster, Egress, Eni, EniKind, Job, Member, Node, Phase,
    Recovery, RequestResult, Stray, Tombstone, VSwitch,
};
use crate::version::ClusterVersion;
use std::net::IpAddr;
use std::sync::Arc;

/// Where an address is and how it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    pub vswitch: Arc<VSwitch>,
    /// None = never used. An address that the vSwitch excludes is `Excluded`, without a row.
    pub state: Option<AddressState>,
}

/// The phases of all addresses at one revision, to be read on any thread.
#[derive(Debug)]
pub struct Phases(Addresses);

// === impl Phases ===

impl Phases {
    /// Of the addresses in a span of numbers that have a row, in order.
    pub fn span(&self, span: (u128, u128)) -> impl Iterator<Item = (u128, Phase)> {
        let places = self.0.span(span);
        places.map(|(number, place)| (number, place.phase()))
    }
}

// === impl Ledger ===

impl Ledger {
    /// Which cluster's ledger this is.
    pub fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    /// The last revision that took effect; 0 before the first.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The hash of the whole history up to the revision.
    pub fn chain(&self) -> Chain {
        self.chain
    }

    /// ms; drives every expiry. The largest that any entry carried.
    pub fn ledger_time_ms(&self) -> u64 {
        self.ledger_time_ms
    }

    /// ms since 1970; only shown. The last entry's, but for clocks that differ by moments.
    pub fn wall_time_ms(&self) -> u64 {
        self.wall_time_ms
    }

    /// The allocation of a key, if it is bound.
    pub fn allocation(&self, key: &AttachmentKey) -> Option<&Arc<Allocation>> {
        self.attachments.get(key)?.allocation()
    }

    /// The DEL that was seen last of a key, if it is still remembered.
    pub fn tombstone(&self, key: &AttachmentKey) -> Option<&Tombstone> {
        self.attachments.get(key)?.tombstone()
    }

    pub fn allocations_len(&self) -> usize {
        self.attachments.live()
    }

    /// Where an address is; none if no vSwitch has it.
    pub fn locate(&self, address: IpAddr) -> Option<Located> {
        let id = self.vswitches.containing(number(address))?;
        let vswitch = self.vswitches.get(id)?.row.clone();
        let state = match vswitch.excludes(address) {
            true => Some(AddressState::Excluded),
            false => self.as_counted(self.address_state(address)),
        };
        Some(Located { vswitch, state })
    }

    /// What an open recovery makes of a state: see [`Self::counts`].
    fn as_counted(&self, state: Option<AddressState>) -> Option<AddressState> {
        match (self.recoveries.open(), state) {
            (
                Some(recovery),
                None
                | Some(
                    AddressState::Free { .. }
                    | AddressState::Idle { .. }
                    | AddressState::Lent { .. }
                    | AddressState::Cooling { .. },
                ),
            ) => Some(AddressState::Quarantined {
                since: recovery.began,
            }),
            (_, state) => state,
        }
    }

    /// The state of an address that has a row; none = never used, excluded, or in no vSwitch.
    pub fn address_state(&self, address: IpAddr) -> Option<AddressState> {
        self.state_of(self.addresses.get(number(address))?)
    }

    pub(crate) fn state_of(&self, place: &Place) -> Option<AddressState> {
        Some(match place {
            Place::Free { since } => AddressState::Free { since: *since },
            Place::Idle { node } => AddressState::Idle {
                node: *node,
                eni: None,
            },
            Place::Bound { node, slot } => {
                let allocation = self.attachments.at(*slot)?.allocation()?;
                AddressState::Bound {
                    node: *node,
                    key: allocation.key.clone(),
                    generation: allocation.generation,
                }
            }
            Place::Cooling { until_ms } => AddressState::Cooling {
                until_ms: *until_ms,
                node: None,
                eni: None,
            },
            Place::Held { claim } => AddressState::Held {
                claim: *claim,
                on: None,
            },
            Place::Other(state) => (**state).clone(),
        })
    }

    /// Only its phase, without the cost of its details.
    pub(crate) fn phase(&self, address: IpAddr) -> Phase {
        let place = self.addresses.get(number(address));
        place.map_or(Phase::NeverUsed, Place::phase)
    }

    /// The allocation that holds an address now.
    pub fn holder(&self, address: IpAddr) -> Option<&Arc<Allocation>> {
        match self.addresses.get(number(address))? {
            Place::Bound { slot, .. } => self.attachments.at(*slot)?.allocation(),
            _ => None,
        }
    }

    /// The refusal that names who has an address; none if it is free, or in no vSwitch. For whoever asks for a specific one.
    pub fn in_use(&self, address: IpAddr) -> Option<Refusal> {
        crate::apply::in_use(self, address)
    }

    pub fn vswitch(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitches.get(id).map(|entry| &entry.row)
    }

    pub fn vswitch_named(&self, name: &VSwitchName) -> Option<&Arc<VSwitch>> {
        self.vswitch(self.vswitches.named(name)?)
    }

    /// The vSwitch in one of whose subnets the address lies.
    pub fn vswitch_containing(&self, address: IpAddr) -> Option<&Arc<VSwitch>> {
        self.vswitch(self.vswitches.containing(number(address))?)
    }

    /// All vSwitches, in the order of their making.
    pub fn vswitches(&self) -> impl Iterator<Item = &Arc<VSwitch>> {
        self.vswitches.iter().map(|entry| &entry.row)
    }

    /// How many addresses of a vSwitch are in each state. While a recovery is open, whatever is not bound, held or
    /// somebody else's counts as quarantined, whether it has a row or not.
    pub fn counts(&self, id: VSwitchId) -> Option<Counts> {
        let counts = self.vswitches.get(id)?.counts;
        Some(match self.is_recovering() {
            true => counts.quarantined(),
            false => counts,
        })
    }

    /// The last recovery; none = there was none.
    pub fn recovery(&self) -> Option<&Arc<Recovery>> {
        self.recoveries.last.as_ref()
    }

    /// Whether a recovery is open: some node has not said yet what lives there, so nothing is given out.
    pub fn is_recovering(&self) -> bool {
        self.recoveries.open().is_some()
    }

    /// Sandboxes that live, by their nodes' word, with addresses that are not their own: by key and node.
    pub fn strays(&self) -> impl Iterator<Item = &Arc<Stray>> {
        self.recoveries.strays()
    }

    /// Those that use an address.
    pub fn strays_at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Stray>> {
        self.recoveries.at(address)
    }

    /// Whether a stray uses an address: nobody else gets it.
    pub fn is_contested(&self, address: IpAddr) -> bool {
        self.recoveries.is_contested(address)
    }

    /// Claims that end by time, the first due first. While a recovery is open none does: its pod may live with it.
    pub(crate) fn claims_due(&self) -> impl Iterator<Item = (u64, ClaimId)> {
        let fires = !self.is_recovering();
        self.claims.due().take_while(move |_| fires)
    }

    /// The addresses of a vSwitch that have a row, in order, IPv4 first. For the choosers.
    pub fn addresses(&self, id: VSwitchId) -> impl Iterator<Item = (IpAddr, AddressState)> {
        let subnets = self
            .vswitches
            .get(id)
            .into_iter()
            .flat_map(|entry| entry.row.subnets());
        subnets
            .flat_map(|subnet| self.addresses.span(subnet.span()))
            .filter_map(|(number, place)| Some((address(number), self.state_of(place)?)))
    }

    /// The phases of all addresses. This shares the rows, and takes microseconds.
    pub fn phases(&self) -> Phases {
        Phases(self.addresses.clone())
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id).map(|entry| &entry.row)
    }

    pub fn node_named(&self, name: &NodeName) -> Option<&Arc<Node>> {
        self.node(self.nodes.named(name)?)
    }

    /// A node by what makes it this node.
    pub fn node_identified(&self, identity: &NodeIdentity) -> Option<&Arc<Node>> {
        self.node(self.nodes.identified(identity)?)
    }

    /// All nodes, in the order of their registration.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.from(NodeId(0)).map(|entry| &entry.row)
    }

    pub fn usage(&self, id: NodeId) -> Option<&NodeUsage> {
        self.nodes.get(id).map(|entry| &entry.usage)
    }

    /// The allocations of a node, oldest bind first.
    pub fn node_allocations(&self, id: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        let entry = self.nodes.get(id).into_iter();
        entry
            .flat_map(|entry| entry.allocations.iter())
            .filter_map(|(_, slot)| self.attachments.at(*slot)?.allocation())
    }

    /// The addresses that stand on a node without a sandbox, in order: warm, resting, in transit. Of [`crate::row::NO_NODE`] those on ENIs
    /// that are on nothing.
    pub fn node_standing(&self, id: NodeId) -> impl Iterator<Item = (IpAddr, AddressState)> {
        let standing = self.nodes.standing(id);
        standing.filter_map(|number| {
            Some((address(number), self.state_of(self.addresses.get(number)?)?))
        })
    }

    /// An ENI of ours.
    pub fn eni(&self, number: EniNumber) -> Option<&Arc<Eni>> {
        self.enis.get(number)
    }

    /// All ENIs of ours, in the order of their planning.
    pub fn enis(&self) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.iter()
    }

    /// The ENIs that were made for a node, in the order of their planning; also of a node that was removed.
    pub fn enis_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.of_node(node)
    }

    /// The node's ENI that the cloud calls so.
    pub fn eni_named(&self, node: NodeId, id: &EniId) -> Option<&Arc<Eni>> {
        self.enis.named(node, id)
    }

    /// A job that is under way.
    pub fn job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.enis.job(id)
    }

    /// All jobs that are under way, in the order of their begin.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs()
    }

    /// The jobs for a node, in the order of their begin; also of a node that was removed.
    pub fn jobs_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs_of_node(node)
    }

    /// The jobs that take an ENI of a node to elsewhere, as long as it is there.
    pub fn jobs_from(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs_from_node(node)
    }

    /// How many of its instance's slots a node's ENIs take: its own, until the cloud has forgotten them, and those that are still to leave it.
    /// Members of its trunk take none.
    pub fn eni_slots_used(&self, node: NodeId) -> u32 {
        let leaving = self.jobs_from(node).filter_map(|job| self.eni(job.eni));
        let all = self.enis_of(node).chain(leaving);
        let used = all.filter(|eni| eni.kind != EniKind::Member).count();
        used as u32 // a few dozen at most
    }

    /// The addresses that are on an ENI, or on their way onto or off it, in order. It walks over what its node has.
    pub fn addresses_on(&self, eni: &Eni) -> Vec<IpAddr> {
        let on_it = |id: &Option<EniId>| id.is_some() && *id == eni.id;
        let standing = self.node_standing(eni.node).filter(|(_, state)| {
            state
                .on_eni()
                .is_some_and(|(_, id)| eni.id.as_ref() == Some(id))
        });
        let bound = self
            .node_allocations(eni.node)
            .filter(|row| on_it(&row.eni));
        let jobs = self.jobs_of(eni.node).filter(|job| job.eni == eni.number);
        let mut addresses: Vec<IpAddr> = standing.map(|(address, _)| address).collect();
        addresses.extend(bound.flat_map(|row| row.addresses.iter().copied()));
        addresses.extend(jobs.flat_map(|job| job.addresses.iter().copied()));
        addresses.sort();
        addresses
    }

    /// Whether the cloud holds the claim's addresses on an ENI, or a job is moving them. None = its vSwitch is in no cloud.
    pub fn is_in_cloud(&self, claim: &Claim) -> Option<bool> {
        self.vswitch(claim.vswitch)?.cloud.as_ref()?;
        let state = self.address_state(*claim.addresses.first()?);
        Some(!matches!(state, Some(AddressState::Held { on: None, .. })))
    }

    pub fn claim(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claims.get(id)
    }

    pub fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        self.claims.with(address)
    }

    /// The namespaces in which there are claims, and how many.
    pub fn claim_namespaces(
        &self,
    ) -> impl ExactSizeIterator<Item = (&(ClusterName, Namespace), &u32)> {
        self.claims.namespaces()
    }

    /// All claims of one namespace, in the order of their making.
    pub fn claims_of(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
    ) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.of_namespace(cluster, namespace)
    }

    pub fn claim_named(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claims.named(name)
    }

    /// All claims from an id on, in the order of their making.
    pub fn claims_from(&self, id: ClaimId) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.from(id)
    }

    /// All claims, in the order of their making.
    pub fn claims(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.from(ClaimId(0))
    }

    /// Claims of which somebody else has an address in the cloud.
    pub fn claims_lost(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.lost()
    }

    /// The egress claims that have a selector, the oldest first.
    pub fn egress_claims(&self) -> impl Iterator<Item = (&Arc<Claim>, &Egress)> {
        let all = self.claims.egress();
        all.filter_map(|claim| Some((claim, claim.egress.as_deref()?)))
    }

    pub fn claims_len(&self) -> usize {
        self.claims.len()
    }

    /// The allocations of a pod by its name, oldest bind first. Sandboxes without a name are found by key and by node only.
    pub fn pod_allocations(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        pod: &PodName,
    ) -> Vec<Arc<Allocation>> {
        in_order(self.attachments.of_pod(cluster, namespace, pod))
    }

    /// What is true of the whole cluster.
    pub fn cluster_row(&self) -> Cluster {
        self.cluster_row
    }

    /// The value of the tag that marks this cluster's new ENIs.
    pub fn cloud_owner(&self) -> String {
        self.cluster_row.cloud_owner(self.cluster())
    }

    /// The pods that use ENIs, sorted, as "shop/web-0 on worker-1".
    pub fn pods_on_enis(&self) -> Vec<String> {
        let mut pods = std::collections::BTreeSet::new();
        for node in self.nodes().filter(|node| node.pool.is_some()) {
            let strays = self.strays().filter(|row| row.node == node.id);
            let bound = self.node_allocations(node.id).map(|row| &row.pod);
            let all = bound.chain(strays.map(|row| &row.pod));
            pods.extend(all.map(|pod| format!("{}/{} on {}", pod.namespace, pod.name, node.name)));
        }
        pods.into_iter().collect()
    }

    /// The version that the log is written at.
    pub fn version(&self) -> ClusterVersion {
        self.cluster_row.version
    }

    /// A replica.
    pub fn member(&self, id: MemberId) -> Option<&Arc<Member>> {
        self.members.get(&id)
    }

    /// All replicas, by id.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.members.values()
    }

    /// What a request with an id answered, if it is still remembered.
    pub fn request(&self, principal: &Principal, id: &RequestId) -> Option<&Arc<RequestResult>> {
        self.requests.get(principal, id)
    }

    /// The ledger time at which `Expire` first has something to do; none = nothing waits.
    pub fn next_due_ms(&self) -> Option<u64> {
        let cooling = self.addresses.cooling().next().map(|due| due.0);
        let claim = self.claims_due().next().map(|due| due.0);
        let tombstone = self.attachments.tombstones().next().map(|due| due.0);
        let request = self.requests.due().next().map(|due| due.0);
        [cooling, claim, tombstone, request]
            .into_iter()
            .flatten()
            .min()
    }

    /// Addresses of a vSwitch for which hosts on a link answer, and who: the first that is due first. It walks over what cools.
    pub fn strangers(
        &self,
        vswitch: VSwitchId,
    ) -> impl Iterator<Item = (IpAddr, EthernetAddress)> + '_ {
        let all = self.addresses.cooling().filter_map(|(_, number)| {
            match self.address_state(address(number))? {
                AddressState::Answered { by, .. } => Some((number, by)),
                _ => None,
            }
        });
        let of_it =
            move |(number, _): &(u128, _)| self.vswitches.containing(*number) == Some(vswitch);
        all.filter(of_it).map(|(number, by)| (address(number), by))
    }

    /// When the first cooling address is due.
    pub fn next_cooling_due_ms(&self) -> Option<u64> {
        self.addresses.cooling().next().map(|due| due.0)
    }

    /// How many rows of each kind there are, for metrics.
    pub fn sizes(&self) -> Sizes {
        Sizes {
            vswitches: self.vswitches.len(),
            nodes: self.nodes.len(),
            addresses: self.addresses.len(),
            cooling: self.addresses.cooling_len(),
            allocations: self.attachments.live(),
            claims: self.claims.len(),
            claims_lost: self.claims.lost().count(),
            tombstones: self.attachments.tombstones_len(),
            requests: self.requests.len(),
            members: self.members.len(),
            strays: self.recoveries.strays_len(),
            enis: self.enis.len(),
            jobs: self.enis.jobs_len(),
            node_pools: self.node_pools.len(),
            pod_networkings: self.pod_networkings.len(),
        }
    }
}

/// How many rows of each kind there are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub vswitches: usize,
    pub nodes: usize,
    /// Addresses that were ever used.
    pub addresses: usize,
    /// Those of them that cool, or are foreign for a time.
    pub cooling: usize,
    /// Live allocations.
    pub allocations: usize,
    pub claims: usize,
    /// Those of them of which somebody else has an address.
    pub claims_lost: usize,
    /// DELs that are remembered.
    pub tombstones: usize,
    /// Request results that are remembered.
    pub requests: usize,
    /// Registered replicas of the cluster.
    pub members: usize,
    /// Sandboxes that live with addresses not their own.
    pub strays: usize,
    /// ENIs of ours.
    pub enis: usize,
    /// Jobs under way.
    pub jobs: usize,
    pub node_pools: usize,
    pub pod_networkings: usize,
}

fn in_order<'a>(rows: impl Iterator<Item = &'a Arc<Allocation>>) -> Vec<Arc<Allocation>> {
    let mut rows: Vec<_> = rows.cloned().collect();
    rows.sort_by_key(|row| row.generation);
    rows
}
