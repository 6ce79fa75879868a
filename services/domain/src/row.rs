//! The rows of the ledger: what one replica keeps in memory and a snapshot holds.
//!
//! A command is decided by computing [`Change`]s of rows, and takes effect only by installing them,
//! so that replaying the changes of a history gives the state (H2).

use crate::address::{AddressRange, NetworkKind, Subnet};
use crate::event::Writer;
use crate::id::*;
use crate::outcome::Outcome;
use crate::stored::stored;
use crate::version::ClusterVersion;
use std::net::IpAddr;
use std::sync::Arc;

mod acknowledgement;
mod address_state;
mod bgp_peer;
mod change;
mod claim;
mod claim_template;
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
mod quota;
mod recovery;
mod session;
mod transition;

pub use acknowledgement::Acknowledgement;
pub use address_state::{AddressState, OnEni};
pub use bgp_peer::{BgpPeer, Community, NodeNames, Password};
pub use change::{Change, Record};
pub use claim::{Claim, ClaimState, LastUse, LifeCycle, Lost, Migration, Policy};
pub use claim_template::{ClaimTemplate, Overflow};
pub use egress::{
    Announcer, BlockState, EGRESS_PORTS, Egress, EgressSpec, PORTS_PER_NODE, PORTS_PER_NODE_MIN,
    PortBlock, PortRange,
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
pub use session::{ENDED_BOOTS_MAX, Fencing, Lease, Session};
pub use transition::{CLAIM_TRANSITIONS, ClaimPhase, Phase, TRANSITIONS, allowed, claim_allowed};

stored! {
    /// A vSwitch: a CIDR per family, in one zone.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct VSwitch {
        /// The id by which other rows refer to the vSwitch.
        pub id: VSwitchId = 1,
        /// Its name; unique.
        pub name: VSwitchName = 2,
        /// The zone whose nodes use it.
        pub zone: Zone = 3,
        /// Its IPv4 subnet.
        pub ipv4: Option<Subnet> = 4,
        /// Its IPv6 subnet.
        pub ipv6: Option<Subnet> = 5,
        /// Never given out: by rule and by the administrator; sorted, disjoint, merged.
        pub excluded: Vec<AddressRange> = 6,
        /// How long a released address rests, ms of ledger time.
        pub cooling_ms: u64 = 7,
        /// Which exclusions apply by rule.
        pub kind: NetworkKind = 8 => (hash_network),
        /// As the cloud names it; unique. Without it no ENI is made in it.
        pub cloud: Option<CloudVSwitchId> = 9 => unhashed,
        /// Whether its static addresses are fenced by sessions; see [`VSwitch::fencing`].
        pub lease: Lease = (default 10) => unhashed,
        /// Tags, reservations and namespaces; none = it has none of them.
        pub notes: Option<Notes> = 11 => late,
        /// Masquerading and announcements; of a routed one only.
        pub outside: Outside = (default 480) => (hash_outside),
        /// Fencing `overlay`; only for a routed vSwitch without `lease`.
        pub overlay_fencing: bool = 680 => (hash_overlay_fencing),
    }
}

stored! {
    /// A registered machine that pods run on.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Node {
        /// The id by which other rows refer to the node.
        pub id: NodeId = 1,
        /// Its name; unique among the nodes that are there.
        pub name: NodeName = 2,
        /// What makes it this node.
        pub identity: NodeIdentity = 3,
        /// The zone whose vSwitches it uses.
        pub zone: Zone = 4,
        pub instance_type: InstanceType = 5,
        /// ENI slots for pods (EniQuantity - 1); 0 = no ENIs, no limit (routed).
        pub eni_slots: u32 = 6,
        /// EniPrivateIpAddressQuantity; 0 = no limit.
        pub addresses_per_eni: u32 = 7,
        /// How many warm addresses it keeps per family; 0 = none. In a pool it is 0: the pool says it.
        pub warm_target: u32 = 8 => (hash_warm_target),
        /// The pool it is of. Then its identity is its instance's id, and its addresses stand on ENIs.
        pub pool: Option<NodePoolId> = 9 => unhashed,
        /// It has joined by what Kubernetes says of it, and goes with its Node. One that somebody has registered stays.
        pub joined: bool = 10 => late,
        /// Where other nodes send the packets for its pods; none = its agent has not reported it.
        pub endpoint: Option<NodeEndpoint> = 11 => (hash_endpoint),
        /// The Node object under which Kubernetes last heard this machine; none = it is not known.
        pub uid: Option<NodeUid> = 12 => (hash_uid),
        /// Its instance's security groups, sorted; empty = not known. Read them through [`NodePool::groups_of`].
        pub security_groups: Vec<SecurityGroup> = 13 => (hash_security_groups),
        /// What is left of its room, because others' ENIs take slots or its instance has shrunk; none = all of it.
        pub usable: Option<Room> = 20 => (hash_usable),
        /// The static pods that it must block, and where the overlay can fence them.
        pub fences: Fences = (default 680) => (hash_fences),
        /// The recovery in which this node of a pool last reported its pods itself; see [`Recovery::began`].
        pub reported_in: Option<Revision> = 810 => (hash_reported),
    }
}

stored! {
    /// A node's room for pods on ENIs.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Room {
        pub eni_slots: u32 = 1,
        pub addresses_per_eni: u32 = 2,
    }
}

// === impl Node ===

impl Node {
    /// A node without a zone is in all zones.
    pub fn is_in_zone_of(&self, vswitch: &VSwitch) -> bool {
        vswitch.zone == self.zone || self.zone.as_str().is_empty() && !vswitch.zone.is_load_test()
    }

    /// The ENI slots that Berth can fill.
    pub fn usable_eni_slots(&self) -> u32 {
        self.usable
            .map_or(self.eni_slots, |room| room.eni_slots.min(self.eni_slots))
    }

    /// The addresses that fit on each ENI.
    pub fn usable_addresses_per_eni(&self) -> u32 {
        let all = self.addresses_per_eni;
        self.usable
            .map_or(all, |room| room.addresses_per_eni.min(all))
    }

    /// The pods that fit on its ENIs, without trunk members. Outside a pool, 0 = no limit.
    pub fn pod_capacity(&self) -> u32 {
        self.usable_eni_slots()
            .saturating_mul(self.usable_addresses_per_eni())
    }

    /// It was registered without an identity, and has its name for one: which machine it is nobody has said. A node in a pool is its instance.
    pub fn is_known_by_name(&self) -> bool {
        self.pool.is_none() && self.name.is_said(self.identity.as_str())
    }

    /// Whether its identity is what its own machine, or who registered it, has said. That of a node that has joined a pool is its instance's id, by
    /// Kubernetes' word, which its agent need not know.
    pub fn names_its_machine(&self) -> bool {
        !(self.is_known_by_name() || self.joined && self.pool.is_some())
    }
}

/// Of a sandbox that was adopted after a recovery: it lives, and nobody knows what it had asked for. No digest is this.
pub const UNKNOWN_PARAMETERS: [u8; 16] = [0xff; 16];

/// Of an interface that was bound with another one of its sandbox, before its runtime has asked for it. Whoever asks for it first, for
/// the same pod, gets it as if it had been bound then. No digest is this.
pub const BOUND_AHEAD: [u8; 16] = [0xfe; 16];

stored! {
    /// An address, or a pair, bound to an attachment.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Allocation {
        /// The attachment that has the addresses.
        pub key: Arc<AttachmentKey> = 1,
        /// The bind's revision.
        pub generation: Generation = 2,
        /// The node that the sandbox is on.
        pub node: NodeId = 3,
        /// In which boot of the node.
        pub boot: BootId = 4,
        /// When the shim started, boot-time clock, ms.
        pub invoked_at_ms: u64 = 5,
        /// The pod that the sandbox runs.
        pub pod: PodIdentity = 6,
        pub vswitch: VSwitchId = 7,
        /// On which ENI; none on a routed network.
        pub eni: Option<EniId> = 8,
        /// IPv4 first; one per family.
        pub addresses: Vec<IpAddr> = 9,
        /// The claim whose addresses these are, if they are static.
        pub claim: Option<ClaimId> = 10,
        /// Digest of what the caller asked for, or [`UNKNOWN_PARAMETERS`], or [`BOUND_AHEAD`]. See also [`Provenance`].
        pub parameters: [u8; 16] = 11,
        /// Ledger time of the bind.
        pub bound_at_ms: u64 = 12,
        /// Wall time of the bind; only shown.
        pub bound_wall_ms: u64 = 13,
        /// The second sandbox of a migrating VM instance: it has the addresses, but they are bound to the other one.
        pub is_standby: bool = 220 => late,
        /// The pod's owners, if facts have named them.
        pub owners: Option<Owners> = 660 => (hash_owners),
        /// The machine that `boot` is a boot of, if its shim has said so.
        pub machine: Option<MachineId> = 830 => (hash_machine),
    }
}

fn hash_machine(row: &Allocation, to: &mut Writer<'_>) {
    to.marked(83, &row.machine);
}

/// The owners get a mark of their own, because `is_standby` is late too.
fn hash_owners(row: &Allocation, to: &mut Writer<'_>) {
    if let Some(owners) = &row.owners {
        to.no_text(66);
        to.put(owners);
    }
}

stored! {
    /// A DEL that was seen: an ADD of the same key invoked earlier in that boot is refused.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Tombstone {
        /// The attachment that was deleted.
        pub key: Arc<AttachmentKey> = 1 => unhashed,
        pub boot: BootId = 2,
        /// The DEL's `invoked_at`, ms.
        pub invoked_at_ms: u64 = 3,
        /// Forgotten at this ledger time.
        pub expires_at_ms: u64 = 4,
    }
}

stored! {
    /// The answer of a request that carried an id: successes only.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RequestResult {
        /// The caller that sent the request.
        pub principal: Principal = 1 => unhashed,
        /// The id that the caller gave the request.
        pub id: RequestId = 2 => unhashed,
        /// Digest of the command: the same id with another command is refused.
        pub command: [u8; 16] = 3,
        pub outcome: Outcome = 4,
        /// Forgotten at this ledger time.
        pub expires_at_ms: u64 = 5,
    }
}

stored! {
    /// A replica, as registered: a wiped or foreign directory cannot pass for it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Member {
        /// The replica's id in raft.
        pub id: MemberId = 1 => (hash_member),
        /// The name by which people know the member.
        pub name: NodeName = 2,
        /// Where clients reach it.
        pub client_endpoint: Endpoint = 3,
        /// Where replicas reach it.
        pub peer_endpoint: Endpoint = 4,
        /// Its store's uuid.
        pub store: [u8; 16] = 5,
        /// It was asked for as one that only receives: it gets no vote until an administrator promotes it.
        pub stays_learner: bool = 6 => unhashed,
    }
}

stored! {
    /// What is true of the whole cluster. There is one, from the beginning on.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Cluster {
        /// The version that the log is written at.
        pub version: ClusterVersion = 1,
        /// Tells this ledger's ENIs from those of another cluster with the same id. A restore keeps it; 0 = it has none yet.
        pub uid: u64 = 2 => late,
        /// All ENIs go back to the cloud, and no new ones are created.
        pub is_released: bool = 3 => (hash_released),
        /// Tells installations with the same id apart, ms since 1970. 0 = it began before cluster version 8.
        pub founded_wall_ms: u64 = 4 => (hash_founded),
        /// The last recovery after which the ledger has taken all its ENIs over; see [`crate::ledger::CloudGate`].
        pub took_over_in: Option<Revision> = 810 => (hash_took_over),
        /// The last time that the wall clock jumped.
        pub clock_step: Option<ClockStep> = 811 => (hash_clock_step),
    }
}

stored! {
    /// A jump of the wall clock that dates the events.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct ClockStep {
        /// The first event by the new clock. The ledger sets it.
        pub revision: Revision = 1,
        /// The first event by the old clock. None = the old clock was another leader's.
        pub since: Option<Revision> = 2,
        /// What the old clock would have shown, ms since 1970.
        pub from_wall_ms: u64 = 3,
        /// What the new clock showed.
        pub to_wall_ms: u64 = 4,
        /// For how long the leader had used the old clock.
        pub lasted_ms: u64 = 5,
    }
}

// === impl Cluster ===

impl Cluster {
    /// The value of the tag that marks the ENIs created under this cluster id.
    pub fn cloud_owner(&self, id: &ClusterId) -> String {
        match self.uid {
            0 => id.to_string(),
            uid => format!("{id}.{uid:016x}"),
        }
    }
}

// What is hashed in a way of its own.

/// A vSwitch of which nobody has said a fencing, or a name in the cloud, has the bytes of the first release.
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

/// The mark differs from that of `joined`, the late field before it, which is followed by 1.
fn hash_endpoint(row: &Node, to: &mut Writer<'_>) {
    if let Some(endpoint) = &row.endpoint {
        to.no_text(2);
        to.put(endpoint);
    }
}

/// With a mark of its own, as the endpoint has.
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

/// No member has the id before that of one that stays a learner.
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
