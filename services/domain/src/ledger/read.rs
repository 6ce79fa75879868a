//! Read-only queries of the ledger. Each reflects the current revision, and lists have the same
//! order on every replica.

use super::addresses::{Addresses, CompactState};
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

/// The vSwitch that contains an address, and the address's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    pub vswitch: Arc<VSwitch>,
    /// The address's state, or `None` if it is free and has no row. An excluded address has no row
    /// either, but is reported as `Excluded`.
    pub state: Option<AddressState>,
}

/// A snapshot of all address states at one revision, which can be read on any thread.
#[derive(Debug)]
pub struct Phases(Addresses);

// === impl Phases ===

impl Phases {
    /// Iterates in order over the addresses in this inclusive range that have a row, with their
    /// states.
    pub fn span(&self, span: (u128, u128)) -> impl Iterator<Item = (u128, Phase)> {
        let (first, last) = span;
        let places = self.0.span(first, last);
        places.map(|(number, place)| (number, place.phase()))
    }
}

// === impl Ledger ===

impl Ledger {
    /// Returns the ID of the cluster that this ledger belongs to.
    pub fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    /// Returns the latest revision, or 0 if no command has changed anything yet.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the hash of the whole history up to the current revision.
    pub fn chain(&self) -> Chain {
        self.chain
    }

    /// Returns the ledger time in ms, which drives every expiry. It is the highest time of any
    /// applied log entry.
    pub fn ledger_time_ms(&self) -> u64 {
        self.ledger_time_ms
    }

    /// Returns the wall-clock time of the last log entry in ms since 1970, ignoring small steps
    /// backwards.
    pub fn wall_time_ms(&self) -> u64 {
        self.wall_time_ms
    }

    /// Returns the allocation of a pod interface, if it has one.
    pub fn allocation(&self, key: &AttachmentKey) -> Option<&Arc<Allocation>> {
        self.attachments.get(key)?.allocation()
    }

    /// Returns the record of the interface's last DEL, unless that has expired.
    pub fn tombstone(&self, key: &AttachmentKey) -> Option<&Tombstone> {
        self.attachments.get(key)?.tombstone()
    }

    pub fn allocations_len(&self) -> usize {
        self.attachments.live()
    }

    /// Returns the address's vSwitch and state, or `None` if no vSwitch contains it.
    pub fn locate(&self, address: IpAddr) -> Option<Located> {
        let id = self.vswitches.containing(number(address))?;
        let vswitch = self.vswitches.get(id)?.row.clone();
        let state = if vswitch.excludes(address) {
            Some(AddressState::Excluded)
        } else {
            self.displayed_state(self.address_state(address))
        };
        Some(Located { vswitch, state })
    }

    /// Returns the state to report for an address. During a recovery, addresses that look unused
    /// are reported as quarantined, as in [`Self::counts`].
    fn displayed_state(&self, state: Option<AddressState>) -> Option<AddressState> {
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

    /// Returns the stored state of an address. Returns `None` if it has no row, because it is
    /// unused, excluded, or in no vSwitch.
    pub fn address_state(&self, address: IpAddr) -> Option<AddressState> {
        self.state_of(self.addresses.get(number(address))?)
    }

    pub(crate) fn state_of(&self, place: &CompactState) -> Option<AddressState> {
        Some(match place {
            CompactState::Free { since } => AddressState::Free { since: *since },
            CompactState::Idle { node } => AddressState::Idle {
                node: *node,
                eni: None,
            },
            CompactState::Bound { node, slot } => {
                let allocation = self.attachments.at(*slot)?.allocation()?;
                AddressState::Bound {
                    node: *node,
                    key: allocation.key.clone(),
                    generation: allocation.generation,
                }
            }
            CompactState::Cooling { until_ms } => AddressState::Cooling {
                until_ms: *until_ms,
                node: None,
                eni: None,
            },
            CompactState::Held { claim } => AddressState::Held {
                claim: *claim,
                on: None,
            },
            CompactState::Other(state) => (**state).clone(),
        })
    }

    /// Returns the address's state without its details. This is cheaper than `address_state`.
    pub fn phase(&self, address: IpAddr) -> Phase {
        let place = self.addresses.get(number(address));
        place.map_or(Phase::NeverUsed, CompactState::phase)
    }

    /// Returns the allocation that currently has the address.
    pub fn holder(&self, address: IpAddr) -> Option<&Arc<Allocation>> {
        match self.addresses.get(number(address))? {
            CompactState::Bound { slot, .. } => self.attachments.at(*slot)?.allocation(),
            _ => None,
        }
    }

    /// Builds an error that explains what is using the address, for callers that requested this
    /// specific address. Returns `None` if it is free or outside every vSwitch.
    pub fn in_use_error(&self, address: IpAddr) -> Option<Refusal> {
        crate::apply::in_use_error(self, address)
    }

    pub fn vswitch(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitches.get(id).map(|entry| &entry.row)
    }

    pub fn vswitch_named(&self, name: &VSwitchName) -> Option<&Arc<VSwitch>> {
        self.vswitch(self.vswitches.named(name)?)
    }

    /// Returns the vSwitch that has this ID in the cloud.
    pub fn vswitch_with_cloud_id(&self, id: &str) -> Option<&Arc<VSwitch>> {
        let has_id = |row: &VSwitch| row.cloud.as_ref().is_some_and(|cloud| cloud.as_str() == id);
        self.vswitches().find(|row| has_id(row))
    }

    /// Returns the vSwitch whose subnet contains the address.
    pub fn vswitch_containing(&self, address: IpAddr) -> Option<&Arc<VSwitch>> {
        self.vswitch(self.vswitches.containing(number(address))?)
    }

    /// Returns all vSwitches, in order of creation.
    pub fn vswitches(&self) -> impl Iterator<Item = &Arc<VSwitch>> {
        self.vswitches.iter().map(|entry| &entry.row)
    }

    /// Returns how many addresses of the vSwitch are in each state. During a recovery, free,
    /// pre-allocated and recently released addresses count as quarantined.
    pub fn counts(&self, id: VSwitchId) -> Option<Counts> {
        let counts = self.vswitches.get(id)?.counts;
        Some(if self.is_recovering() {
            counts.quarantined()
        } else {
            counts
        })
    }

    /// Returns the most recent recovery, whether it is open or closed.
    pub fn recovery(&self) -> Option<&Arc<Recovery>> {
        self.recoveries.last.as_ref()
    }

    /// Returns true if a recovery is open. No addresses are assigned until the remaining nodes have
    /// reported their pods.
    pub fn is_recovering(&self) -> bool {
        self.recoveries.open().is_some()
    }

    /// Returns all strays, ordered by interface and node. A stray is a running sandbox that a node
    /// reported after a recovery, and that does not fit the ledger.
    pub fn strays(&self) -> impl Iterator<Item = &Arc<Stray>> {
        self.recoveries.strays()
    }

    /// Returns the strays (reported sandboxes that do not fit the restored ledger) that use this
    /// address.
    pub fn strays_at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Stray>> {
        self.recoveries.at(address)
    }

    /// Returns true if the address is used by a sandbox that a node reported after a restore, and
    /// that does not fit the ledger. No new pod gets such an address.
    pub fn is_contested(&self, address: IpAddr) -> bool {
        self.recoveries.is_contested(address)
    }

    /// Iterates over the claims whose TTL is running, as (expiry time, claim), earliest first.
    /// During a recovery it returns nothing, because a pod that has not been reported yet may be
    /// using such a claim.
    pub(crate) fn claims_due(&self) -> impl Iterator<Item = (u64, ClaimId)> {
        let fires = !self.is_recovering();
        self.claims.due().take_while(move |_| fires)
    }

    /// Iterates in order over the vSwitch's addresses that have a row, IPv4 first. The leader
    /// builds its view for choosing addresses from this.
    pub fn addresses(&self, id: VSwitchId) -> impl Iterator<Item = (IpAddr, AddressState)> {
        let subnets = self
            .vswitches
            .get(id)
            .into_iter()
            .flat_map(|entry| entry.row.subnets());
        subnets
            .flat_map(|subnet| self.addresses.in_subnet(subnet))
            .filter_map(|(number, place)| Some((address(number), self.state_of(place)?)))
    }

    /// Returns a snapshot of all address states. It takes only microseconds, because it shares the
    /// rows.
    pub fn phases(&self) -> Phases {
        Phases(self.addresses.clone())
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id).map(|entry| &entry.row)
    }

    pub fn node_named(&self, name: &NodeName) -> Option<&Arc<Node>> {
        self.node(self.nodes.named(name)?)
    }

    /// Returns the node with this instance ID or machine ID.
    pub fn node_identified(&self, identity: &NodeIdentity) -> Option<&Arc<Node>> {
        self.node(self.nodes.identified(identity)?)
    }

    /// Returns all nodes, in order of registration.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.from(NodeId(0)).map(|entry| &entry.row)
    }

    /// Returns the nodes whose ID is greater than `id`, in order of registration.
    pub fn nodes_after(&self, id: NodeId) -> impl Iterator<Item = &Arc<Node>> {
        let entries = self.nodes.from(NodeId(id.0.saturating_add(1)));
        entries.map(|entry| &entry.row)
    }

    /// Returns the nodes that have a host address between `first` and `last`, inclusive. Both are
    /// IP addresses as integers. A node is returned once for each such address.
    pub fn nodes_in_span(&self, first: u128, last: u128) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes
            .in_span(first, last)
            .filter_map(|id| self.node(id))
    }

    pub fn usage(&self, id: NodeId) -> Option<&NodeUsage> {
        self.nodes.get(id).map(|entry| &entry.usage)
    }

    /// Returns the node's allocations, oldest first.
    pub fn node_allocations(&self, id: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        let entry = self.nodes.get(id).into_iter();
        entry
            .flat_map(|entry| entry.allocations.iter())
            .filter_map(|(_, slot)| self.attachments.at(*slot)?.allocation())
    }

    /// Iterates in order over the addresses on the node that are not assigned to a pod, such as
    /// pre-allocated or recently released ones. For [`crate::row::NO_NODE`], it returns the
    /// addresses on detached ENIs.
    pub fn node_unbound_addresses(
        &self,
        id: NodeId,
    ) -> impl Iterator<Item = (IpAddr, AddressState)> {
        let standing = self.nodes.unbound_addresses(id);
        standing.filter_map(|number| {
            Some((address(number), self.state_of(self.addresses.get(number)?)?))
        })
    }

    /// Returns the managed ENI with this number.
    pub fn eni(&self, number: EniNumber) -> Option<&Arc<Eni>> {
        self.enis.get(number)
    }

    /// Returns all ENIs that Berth manages, in the order in which they were planned.
    pub fn enis(&self) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.iter()
    }

    /// Returns the ENIs whose number is greater than `number`, in order of number.
    pub fn enis_after(&self, number: EniNumber) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.after(number)
    }

    /// Returns the node's ENIs, in the order in which they were planned. This also works for a node
    /// that was removed.
    pub fn enis_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<Eni>> {
        self.enis.of_node(node)
    }

    /// Returns the node's ENI with this cloud ID.
    pub fn eni_named(&self, node: NodeId, id: &EniId) -> Option<&Arc<Eni>> {
        self.enis.named(node, id)
    }

    /// Returns the running cloud job with this ID.
    pub fn job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.enis.job(id)
    }

    /// Returns all running cloud jobs, in the order in which they started.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs()
    }

    /// Returns the running cloud jobs whose ID is greater than `id`, in order of ID.
    pub fn jobs_after(&self, id: JobId) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs_after(id)
    }

    /// Returns the node's cloud jobs, in the order in which they started. This also works for a
    /// node that was removed.
    pub fn jobs_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs_of_node(node)
    }

    /// Returns the jobs that are moving an ENI away from this node, and have not detached it yet.
    pub fn jobs_from(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        self.enis.jobs_from_node(node)
    }

    /// Returns how many ENI slots of the node's instance are in use. This includes ENIs that are
    /// being created, deleted or moved away. Trunk members use no slot.
    pub fn eni_slots_used(&self, node: NodeId) -> u32 {
        let leaving = self.jobs_from(node).filter_map(|job| self.eni(job.eni));
        let all = self.enis_of(node).chain(leaving);
        let used = all.filter(|eni| eni.kind != EniKind::Member).count();
        // A node has at most a few dozen ENIs, so the cast cannot overflow.
        used as u32
    }

    /// Returns the sorted addresses that are on an ENI, or are being added or removed. This scans
    /// all addresses of the ENI's node.
    pub fn addresses_on(&self, eni: &Eni) -> Vec<IpAddr> {
        let on_it = |id: &Option<EniId>| id.is_some() && *id == eni.id;
        let standing = self.node_unbound_addresses(eni.node).filter(|(_, state)| {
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

    /// Returns whether the claim's addresses are on an ENI or are being moved by a cloud job.
    /// Returns `None` if its vSwitch is not in a cloud.
    pub fn is_in_cloud(&self, claim: &Claim) -> Option<bool> {
        self.vswitch(claim.vswitch)?.cloud.as_ref()?;
        let state = self.address_state(*claim.addresses.first()?);
        Some(!matches!(state, Some(AddressState::Held { on: None, .. })))
    }

    pub fn claim(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claims.get(id)
    }

    pub fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        self.claims.with_address(address)
    }

    /// Returns each namespace that has claims, with the number of its claims.
    pub fn claim_namespaces(
        &self,
    ) -> impl ExactSizeIterator<Item = (&(ClusterName, Namespace), &u32)> {
        self.claims.namespaces()
    }

    /// Returns the claims of one namespace, in order of ID.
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

    /// Iterates over the claims whose ID is at least `id`, in order of ID.
    pub fn claims_from(&self, id: ClaimId) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.from(id)
    }

    /// Returns all claims, in order of ID.
    pub fn claims(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.from(ClaimId(0))
    }

    /// Returns the claims whose address was taken by something else in the cloud.
    pub fn claims_lost(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.lost()
    }

    /// Returns the egress claims that have a pod selector, oldest first.
    pub fn egress_claims(&self) -> impl Iterator<Item = (&Arc<Claim>, &Egress)> {
        let all = self.claims.egress();
        all.filter_map(|claim| Some((claim, claim.egress.as_deref()?)))
    }

    pub fn claims_len(&self) -> usize {
        self.claims.len()
    }

    /// Returns the allocations of the pods with this name, oldest first. Sandboxes without a pod
    /// name can be found only by key or by node.
    pub fn pod_allocations(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        pod: &PodName,
    ) -> Vec<Arc<Allocation>> {
        sorted_by_generation(self.attachments.of_pod(cluster, namespace, pod))
    }

    /// Returns the row with the cluster-wide state.
    pub fn cluster_row(&self) -> Cluster {
        self.cluster_row
    }

    /// Returns the value of the cloud tag that marks this cluster's new ENIs.
    pub fn cloud_owner(&self) -> String {
        self.cluster_row.cloud_owner(self.cluster())
    }

    /// Returns the pods that use ENIs, sorted and formatted like "shop/web-0 on worker-1".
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

    /// Returns the cluster version, which determines the format and the features that the log may
    /// use.
    pub fn version(&self) -> ClusterVersion {
        self.cluster_row.version
    }

    /// Returns the server (Raft member) with this ID.
    pub fn member(&self, id: MemberId) -> Option<&Arc<Member>> {
        self.members.get(&id)
    }

    /// Returns all servers (Raft members), ordered by ID.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.members.values()
    }

    /// Returns the stored result of the request with this ID, unless it has expired.
    pub fn request(&self, principal: &Principal, id: &RequestId) -> Option<&Arc<RequestResult>> {
        self.requests.get(principal, id)
    }

    /// Returns the earliest ledger time at which a row expires, so that an `Expire` command is
    /// needed. Returns `None` if nothing is scheduled.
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

    /// Returns the vSwitch's addresses that are withheld because an unknown host answered a probe
    /// for them. Each comes with that host's MAC address, and they are in order of expiry.
    ///
    /// This scans the whole queue of addresses that are waiting to become free.
    pub fn answered_addresses(
        &self,
        vswitch: VSwitchId,
    ) -> impl Iterator<Item = (IpAddr, EthernetAddress)> + '_ {
        let all = self.addresses.cooling().filter_map(|(_, number)| {
            match self.address_state(address(number))? {
                AddressState::Answered { by, .. } => Some((number, by)),
                _ => None,
            }
        });
        let is_in_vswitch =
            move |(number, _): &(u128, _)| self.vswitches.containing(*number) == Some(vswitch);
        all.filter(is_in_vswitch)
            .map(|(number, by)| (address(number), by))
    }

    /// Returns the ledger time at which the next released address becomes reusable.
    pub fn next_cooling_due_ms(&self) -> Option<u64> {
        self.addresses.cooling().next().map(|due| due.0)
    }

    /// Returns the number of rows of each kind, for metrics.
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

/// The number of rows of each kind in the ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub vswitches: usize,
    pub nodes: usize,
    /// The number of addresses that have a row.
    pub addresses: usize,
    /// The number of addresses that are waiting to become free at a set time.
    pub cooling: usize,
    /// The number of current allocations.
    pub allocations: usize,
    pub claims: usize,
    /// The number of claims whose address was taken by something else in the cloud.
    pub claims_lost: usize,
    /// The number of recorded DELs.
    pub tombstones: usize,
    /// The number of stored request results.
    pub requests: usize,
    /// The number of registered servers.
    pub members: usize,
    /// The number of sandboxes that were reported after a recovery and do not fit the ledger.
    pub strays: usize,
    /// The number of ENIs that Berth manages.
    pub enis: usize,
    /// The number of running cloud jobs.
    pub jobs: usize,
    pub node_pools: usize,
    pub pod_networkings: usize,
}

fn sorted_by_generation<'a>(
    rows: impl Iterator<Item = &'a Arc<Allocation>>,
) -> Vec<Arc<Allocation>> {
    let mut rows: Vec<_> = rows.cloned().collect();
    rows.sort_by_key(|row| row.generation);
    rows
}
