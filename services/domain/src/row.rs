//! The rows of the ledger, which each replica keeps in memory and writes to snapshots.
//!
//! A command never modifies a row directly. It computes a list of [`Change`]s, which the ledger
//! then installs. Replaying the changes that the history records therefore reproduces the state
//! (invariant H2).

use crate::address::{AddressRange, NetworkKind, Subnet};
use crate::event::Writer;
use crate::id::*;
use crate::outcome::Outcome;
use crate::stored::stored;
use crate::version::ClusterVersion;
use boots::hash_boots;
use std::net::IpAddr;
use std::sync::Arc;

mod acknowledgement;
mod address_state;
mod bgp_peer;
mod boots;
mod change;
mod claim;
mod claim_template;
mod earmark;
mod egress;
mod endpoint;
mod eni;
mod fences;
mod identity;
mod job;
mod notes;
mod outside;
mod pod_networking;
mod pool;
mod provenance;
mod provisional;
mod quota;
mod recovery;
mod reporter;
mod session;
mod transition;

pub use acknowledgement::Acknowledgement;
pub use address_state::{AddressState, OnEni};
pub use bgp_peer::{BgpPeer, Community, NodeNames, Password};
pub use boots::{BOOT_ADDRESSES_MAX, BootAddresses};
pub use change::{Change, Record};
pub use claim::{Claim, ClaimState, LastUse, LifeCycle, Lost, Migration, Policy};
pub use claim_template::{ClaimTemplate, Overflow};
pub use earmark::{Earmark, FormerClaim, MoveSource, NextAddress};
pub use egress::{
    Announcer, BlockState, BlocksChange, EGRESS_PORTS, Egress, EgressSpec, PORTS_PER_NODE,
    PORTS_PER_NODE_MIN, PortBlock, PortRange,
};
pub use endpoint::NodeEndpoint;
pub use eni::{Eni, EniKind, EniState, LateDetach, NO_NODE};
pub use fences::{FencedBind, Fences, TunnelledNetwork};
pub use identity::{Certificate, Identity, Revocation};
pub use job::{CALL_LIFE_MS, Cause, Job, Origin, Step, Work};
pub use notes::{MANAGED_TAG, NetworkRanges, Notes, Reservation, Tag};
pub use outside::{Announce, Outside};
pub use pod_networking::{
    AllocationType, EniType, LabelOperator, LabelRequirement, LabelSelector, PodNetworking,
    PodNetworkingSpec, PodSelector,
};
pub use pool::{IdleSettings, NodePool, VSwitchChoice};
pub use provenance::Provenance;
pub use quota::Quota;
pub use recovery::{
    REPORTS_WITHIN_MS, Recovery, RecoveryKind, ReportedBind, Stray, StrayCause, StrayDetails,
    UNKNOWN_NODES,
};
pub use reporter::{Reporter, ReporterKind};
pub use session::{ENDED_BOOTS_MAX, Fencing, Lease, Session};
pub use transition::{
    CLAIM_TRANSITIONS, ClaimPhase, Phase, TRANSITIONS, is_claim_transition_allowed,
    is_transition_allowed,
};

stored! {
    /// A vSwitch: a subnet for pods in one zone, with at most one CIDR for each IP family.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct VSwitch {
        /// The id by which other rows refer to the vSwitch.
        pub id: VSwitchId = 1,
        /// The vSwitch's unique name.
        pub name: VSwitchName = 2,
        /// The zone whose nodes can use the vSwitch.
        pub zone: Zone = 3,
        /// The IPv4 subnet, if the vSwitch has one.
        pub ipv4: Option<Subnet> = 4,
        /// The IPv6 subnet, if the vSwitch has one.
        pub ipv6: Option<Subnet> = 5,
        /// The ranges that are never assigned: those that the kind of network excludes
        /// automatically, and those that the administrator excluded. They are sorted, merged and
        /// disjoint.
        pub excluded: Vec<AddressRange> = 6,
        /// How long a released address must wait before it is reused, in ms of ledger time.
        pub cooling_ms: u64 = 7,
        /// The kind of network (routed or VPC), which determines the addresses that are excluded
        /// automatically.
        pub kind: NetworkKind = 8 => (hash_network),
        /// The cloud's ID of the vSwitch, which is unique. ENIs can be created only in a vSwitch
        /// that has such an ID.
        pub cloud: Option<CloudVSwitchId> = 9 => unhashed,
        /// Whether the vSwitch uses the fencing mode `lease`. In that mode, a node that loses
        /// contact with the servers blocks its pods' static addresses, so that they can safely move
        /// to another node. See [`VSwitch::fencing`].
        pub lease: Lease = (default 10) => unhashed,
        /// Tags, reservations, allowed namespaces and other optional settings. `None` if the
        /// vSwitch has none of them.
        pub notes: Option<Notes> = 11 => late,
        /// The settings for masquerading and for announcing addresses outside the cluster. Only a
        /// routed vSwitch can have them.
        pub outside: Outside = (default 480) => (hash_outside),
        /// Whether the vSwitch uses the fencing mode `overlay`. In that mode, when a static address
        /// is taken away from a pod, the other nodes drop that pod's packets. Allowed only on a
        /// routed vSwitch that does not use `lease`.
        pub overlay_fencing: bool = 680 => (hash_overlay_fencing),
    }
}

stored! {
    /// A registered machine that pods run on.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Node {
        /// The id by which other rows refer to the node.
        pub id: NodeId = 1,
        /// The node's name, which is unique among the registered nodes.
        pub name: NodeName = 2,
        /// The instance ID or machine ID that identifies the node's machine.
        pub identity: NodeIdentity = 3,
        /// The node's zone, which determines the vSwitches that it can use.
        pub zone: Zone = 4,
        pub instance_type: InstanceType = 5,
        /// The number of ENIs that the node can have for pods (the instance type's `EniQuantity`
        /// minus 1). It is 0 on a routed network, where there are no ENIs and no limit.
        pub eni_slots: u32 = 6,
        /// The number of addresses that fit on one ENI (the instance type's
        /// `EniPrivateIpAddressQuantity`), or 0 for no limit.
        pub addresses_per_eni: u32 = 7,
        /// How many warm (pre-allocated) addresses the node keeps for each IP family. It is 0 for a
        /// node in a pool, because the pool's settings apply instead.
        pub warm_target: u32 = 8 => (hash_warm_target),
        /// The node's pool, if any. If the node is in a pool, then `identity` is its cloud instance
        /// ID, and its pods get their addresses from ENIs.
        pub pool: Option<NodePoolId> = 9 => unhashed,
        /// True if the node was added automatically from its Kubernetes Node object. Such a node is
        /// removed together with that object, whereas a manually registered node stays.
        pub joined: bool = 10 => late,
        /// The addresses and port to which other nodes send packets for this node's pods. `None`
        /// until the agent has reported them.
        pub endpoint: Option<NodeEndpoint> = 11 => (hash_endpoint),
        /// The UID of the Kubernetes Node object that this machine last reported as its own, or
        /// `None` if unknown.
        pub uid: Option<NodeUid> = 12 => (hash_uid),
        /// The security groups of the node's cloud instance, sorted. Empty if unknown. To get the
        /// groups for the node's ENIs, use [`NodePool::groups_of`].
        pub security_groups: Vec<SecurityGroup> = 13 => (hash_security_groups),
        /// The ENI capacity that Berth can really use, if that is less than the full capacity. This
        /// happens if other systems have attached ENIs, or if the instance was downsized.
        pub usable: Option<Room> = 20 => (hash_usable),
        /// The state for cutting off a pod whose static address moves to another node. It lists the
        /// pods that this node must block, and the networks in which the other nodes can block them
        /// instead.
        pub fences: Fences = (default 680) => (hash_fences),
        /// After a recovery from a backup, each node reports its running pods. This is the last
        /// recovery for which this node sent that report itself, identified by [`Recovery::began`].
        /// Recorded only for nodes in a pool.
        pub reported_in: Option<Revision> = 810 => (hash_reported),
        /// The node's recent boots, and any older boots that still have allocations. Each entry
        /// lists the IP addresses from which that boot has called the servers. The last entry is
        /// the most recent caller. Needs cluster version 13.
        pub boots: Vec<BootAddresses> = 1300 => (hash_boots),
    }
}

stored! {
    /// A node's capacity for ENIs, and for addresses on each ENI.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Room {
        pub eni_slots: u32 = 1,
        pub addresses_per_eni: u32 = 2,
    }
}

// === impl Node ===

impl Node {
    /// Returns true if the node is in the vSwitch's zone. A node without a zone counts as being in
    /// every zone, except those of load tests.
    pub fn is_in_zone_of(&self, vswitch: &VSwitch) -> bool {
        vswitch.zone == self.zone || self.zone.as_str().is_empty() && !vswitch.zone.is_load_test()
    }

    /// Returns the number of ENI slots that Berth can use on the node.
    pub fn usable_eni_slots(&self) -> u32 {
        self.usable
            .map_or(self.eni_slots, |room| room.eni_slots.min(self.eni_slots))
    }

    /// Returns the number of addresses that currently fit on each of the node's ENIs.
    pub fn usable_addresses_per_eni(&self) -> u32 {
        let all = self.addresses_per_eni;
        self.usable
            .map_or(all, |room| room.addresses_per_eni.min(all))
    }

    /// Returns the number of pods that fit on the node's ENIs, not counting pods on trunk member
    /// ENIs. For a node outside a pool, 0 means no limit.
    pub fn pod_capacity(&self) -> u32 {
        self.usable_eni_slots()
            .saturating_mul(self.usable_addresses_per_eni())
    }

    /// Returns true if the node was registered without a machine identity, so that its name serves
    /// as the identity. This never applies to a node in a pool, which is identified by its instance
    /// ID.
    pub fn is_known_by_name(&self) -> bool {
        self.pool.is_none() && self.name.matches_lenient(self.identity.as_str())
    }

    /// Returns true if the node's identity came from the machine itself, or from the user who
    /// registered the node.
    ///
    /// Returns false in two cases:
    /// - The identity is just the node's name.
    /// - The node joined a pool automatically. Its identity is then an instance ID from Kubernetes,
    ///   which the agent may not know.
    pub fn names_its_machine(&self) -> bool {
        !(self.is_known_by_name() || self.joined && self.pool.is_some())
    }
}

/// A special value of `Allocation::parameters`, which means that the parameters of the sandbox's
/// ADD are unknown. This applies to running sandboxes that were imported, or that a node reported
/// after a recovery. No real digest has this value.
pub const UNKNOWN_PARAMETERS: [u8; 16] = [0xff; 16];

/// A special value of `Allocation::parameters`, which means that the interface has not had its own
/// ADD yet. It got its addresses in advance, during the ADD for another interface of the same
/// sandbox. Its first ADD takes over the allocation, provided that the pod is the same. No real
/// digest has this value.
pub const BOUND_AHEAD: [u8; 16] = [0xfe; 16];

stored! {
    /// The addresses that are assigned to one pod interface: one address, or two with dual stack.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Allocation {
        /// The pod interface that has the addresses.
        pub key: Arc<AttachmentKey> = 1,
        /// Identifies this assignment among all others. It is normally the ledger revision that
        /// created the allocation.
        pub generation: Generation = 2,
        /// The node that the sandbox runs on.
        pub node: NodeId = 3,
        /// The node's boot ID at the time of the ADD.
        pub boot: BootId = 4,
        /// The time at which the CNI plugin was invoked for the ADD, in ms since the node booted.
        pub invoked_at_ms: u64 = 5,
        /// The pod that the sandbox belongs to.
        pub pod: PodIdentity = 6,
        pub vswitch: VSwitchId = 7,
        /// The ENI that carries the addresses, or `None` on a routed network.
        pub eni: Option<EniId> = 8,
        /// The addresses, one for each IP family, with IPv4 first.
        pub addresses: Vec<IpAddr> = 9,
        /// The claim that owns the addresses, or `None` if they are dynamic.
        pub claim: Option<ClaimId> = 10,
        /// A digest of the ADD's parameters, which is used to recognize a retry. It can also be
        /// [`UNKNOWN_PARAMETERS`] or [`BOUND_AHEAD`], and its last bytes encode the [`Provenance`].
        pub parameters: [u8; 16] = 11,
        /// The ledger time at which the addresses were assigned.
        pub bound_at_ms: u64 = 12,
        /// The wall-clock time at which the addresses were assigned. Used only for display.
        pub bound_wall_ms: u64 = 13,
        /// True if this sandbox is on standby in a live migration of a virtual machine. During a
        /// migration, two sandboxes list the same addresses, but the addresses are bound only to
        /// the active one.
        pub is_standby: bool = 220 => late,
        /// The pod's chain of owners, if the operator has reported it from Kubernetes.
        pub owners: Option<Owners> = 660 => (hash_owners),
        /// The ID of the machine that the sandbox runs on, if the CNI plugin sent it. `boot` is a
        /// boot ID of this machine.
        pub machine: Option<MachineId> = 830 => (hash_machine),
    }
}

fn hash_machine(row: &Allocation, to: &mut Writer<'_>) {
    to.marked(83, &row.machine);
}

/// Hashes `owners`, if set. Both `owners` and `is_standby` are hashed only when set, so a marker
/// byte is needed to tell them apart.
fn hash_owners(row: &Allocation, to: &mut Writer<'_>) {
    if let Some(owners) = &row.owners {
        to.no_text(66);
        to.put(owners);
    }
}

stored! {
    /// Records that a pod interface was deleted by a CNI DEL. An ADD that was invoked before that
    /// DEL (in the same boot) may still arrive late. This row lets the ledger refuse such an ADD.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Tombstone {
        /// The pod interface that was deleted.
        pub key: Arc<AttachmentKey> = 1 => unhashed,
        pub boot: BootId = 2,
        /// The time at which the DEL was invoked, in ms since the node booted.
        pub invoked_at_ms: u64 = 3,
        /// The ledger time at which the tombstone is removed.
        pub expires_at_ms: u64 = 4,
    }
}

stored! {
    /// The stored result of a successful request that had an ID, so that a retry gets the same
    /// result.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RequestResult {
        /// The caller that sent the request.
        pub principal: Principal = 1 => unhashed,
        /// The id that the caller gave the request.
        pub id: RequestId = 2 => unhashed,
        /// A digest of the command. A request that reuses the ID for a different command is
        /// refused.
        pub command: [u8; 16] = 3,
        pub outcome: Outcome = 4,
        /// The ledger time at which the result is removed.
        pub expires_at_ms: u64 = 5,
    }
}

stored! {
    /// A registered server (Raft member). The row includes the ID of the server's data directory.
    /// This prevents a server from rejoining as the same member after its directory was wiped or
    /// replaced.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Member {
        /// The member's Raft ID.
        pub id: MemberId = 1 => (hash_member),
        /// The member's human-readable name.
        pub name: NodeName = 2,
        /// The URL at which clients reach the member.
        pub client_endpoint: Endpoint = 3,
        /// The URL at which the other members reach the member.
        pub peer_endpoint: Endpoint = 4,
        /// The UUID of the member's data directory.
        pub store: [u8; 16] = 5,
        /// True if the member was added as a non-voting learner. It gets a vote only when an
        /// administrator promotes it.
        pub stays_learner: bool = 6 => unhashed,
    }
}

stored! {
    /// Cluster-wide state. The ledger always has exactly one such row.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Cluster {
        /// The cluster version, which determines the format and the features that the log may use.
        pub version: ClusterVersion = 1,
        /// A unique number for the tag that marks this cluster's ENIs in the cloud. It keeps them
        /// apart from the ENIs of another cluster with the same cluster ID. Restoring a backup does
        /// not change it. It is 0 until it has been set.
        pub uid: u64 = 2 => late,
        /// True if all ENIs are to be returned to the cloud, and no new ENIs may be created.
        pub is_released: bool = 3 => (hash_released),
        /// The time of installation, in ms since 1970. It distinguishes installations that have the
        /// same cluster ID. It is 0 for a cluster that was created before cluster version 8.
        pub founded_wall_ms: u64 = 4 => (hash_founded),
        /// After a recovery from a backup, the ledger is at first restricted from changing its
        /// ENIs. This is the last recovery for which that restriction was lifted, identified by the
        /// recovery's first revision. See [`crate::ledger::CloudGate`].
        pub took_over_in: Option<Revision> = 810 => (hash_took_over),
        /// The most recent jump of the leader's wall clock, if any.
        pub clock_step: Option<ClockStep> = 811 => (hash_clock_step),
    }
}

stored! {
    /// A sudden jump of the leader's wall clock. It is recorded because that clock provides the
    /// timestamps of the events in the history.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct ClockStep {
        /// The revision of the first event after the jump. The ledger fills this in.
        pub revision: Revision = 1,
        /// The revision of the first event that has a timestamp from the old clock. `None` if the
        /// old clock belonged to a previous leader.
        pub since: Option<Revision> = 2,
        /// The time that the clock would have shown without the jump, in ms since 1970.
        pub from_wall_ms: u64 = 3,
        /// The time that the clock showed after the jump, in ms since 1970.
        pub to_wall_ms: u64 = 4,
        /// How long the leader had used the old clock before the jump.
        pub lasted_ms: u64 = 5,
    }
}

// === impl Cluster ===

impl Cluster {
    /// Returns the value of the cloud tag that marks an ENI as belonging to this cluster.
    pub fn cloud_owner(&self, id: &ClusterId) -> String {
        match self.uid {
            0 => id.to_string(),
            uid => format!("{id}.{uid:016x}"),
        }
    }
}

// Custom hash functions for fields that are not hashed in the default way.

/// Hashes the vSwitch's network kind, cloud ID and lease setting. A vSwitch that never had a cloud
/// ID or a lease hashes to the same bytes as in the first release.
fn hash_network(row: &VSwitch, to: &mut Writer<'_>) {
    if row.lease != Lease::default() {
        to.leased();
        to.put(&row.lease);
    }
    to.network(row.kind, &row.cloud);
}

fn hash_founded(row: &Cluster, to: &mut Writer<'_>) {
    if row.founded_wall_ms != 0 {
        to.no_text(4);
        to.put(&row.founded_wall_ms);
    }
}

fn hash_outside(row: &VSwitch, to: &mut Writer<'_>) {
    row.outside.hash_if_set(to);
}

fn hash_overlay_fencing(row: &VSwitch, to: &mut Writer<'_>) {
    to.overlay_fencing(row.overlay_fencing);
}

fn hash_fences(row: &Node, to: &mut Writer<'_>) {
    row.fences.hash_if_set(to);
}

fn hash_warm_target(row: &Node, to: &mut Writer<'_>) {
    to.warm_target(row.warm_target, row.pool);
}

/// Hashes the endpoint, if set. It starts with the marker byte 2, so that it cannot be confused
/// with the optional field `joined`, which writes a 1 at the same position.
fn hash_endpoint(row: &Node, to: &mut Writer<'_>) {
    if let Some(endpoint) = &row.endpoint {
        to.no_text(2);
        to.put(endpoint);
    }
}

/// Hashes the Node object's UID, if set, with a marker byte that distinguishes it from the other
/// optional fields.
fn hash_uid(row: &Node, to: &mut Writer<'_>) {
    if let Some(uid) = &row.uid {
        to.no_text(3);
        to.put(uid);
    }
}

fn hash_security_groups(row: &Node, to: &mut Writer<'_>) {
    if !row.security_groups.is_empty() {
        to.no_text(4);
        to.put(&row.security_groups);
    }
}

/// Hashes the member's ID. A permanent learner gets the prefix `u64::MAX`, which is never a real
/// member ID.
fn hash_member(row: &Member, to: &mut Writer<'_>) {
    if row.stays_learner {
        to.u64(u64::MAX);
    }
    to.put(&row.id);
}

fn hash_usable(row: &Node, to: &mut Writer<'_>) {
    if let Some(room) = &row.usable {
        to.no_text(10);
        to.put(room);
    }
}

fn hash_released(row: &Cluster, to: &mut Writer<'_>) {
    if row.is_released {
        to.no_text(2);
    }
}

fn hash_reported(row: &Node, to: &mut Writer<'_>) {
    to.marked(81, &row.reported_in);
}

fn hash_clock_step(row: &Cluster, to: &mut Writer<'_>) {
    to.marked(82, &row.clock_step);
}

fn hash_took_over(row: &Cluster, to: &mut Writer<'_>) {
    to.marked(81, &row.took_over_in);
}
