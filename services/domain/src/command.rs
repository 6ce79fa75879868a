//! The commands that the ledger accepts. The logic of each command is in a file in `apply/`.

use crate::address::{AddressRange, NetworkKind, Subnet};
use crate::event::Writer;
use crate::id::*;
use crate::row::{Node, Outside, Policy, Quota, RecoveryKind, ReportedBind};
use crate::stored::{Error, Input, Message, Output, stored};
use crate::version::ClusterVersion;
use std::net::IpAddr;

mod acknowledgement;
mod adopt;
mod bgp_peer;
mod bind;
mod bind_all;
mod claim;
mod cloud;
mod egress;
mod entry;
mod identity;
mod import;
mod job;
mod kind;
mod lend;
mod merge_copy;
mod next_address;
mod notes;
mod pod_networking;
mod pool;
mod release;
mod session;
mod since;
mod withhold;

pub use acknowledgement::{Acknowledge, Unacknowledge};
pub use adopt::{Adopt, AdoptEni};
pub use bgp_peer::{DeleteBgpPeer, SetBgpPeer};
pub use bind::{Bind, BindClaim, NoteOwners};
pub use bind_all::BindAll;
pub use claim::{
    ClaimNote, DeleteClaimTemplate, ExtendClaim, MoveClaim, NoteClaim, SetClaimTemplate,
    SwitchSandbox, TransferClaim,
};
pub use cloud::NoteCloud;
pub use egress::{EgressChange, SetEgress};
pub use entry::{Entry, FactsVersion, Header, Proposal, decode_entry, encode_entry};
pub use identity::{SetNodeCertificate, SetRevoked};
pub use import::{DescribeClaim, Import, ImportStep};
pub use job::{AdvanceJob, BeginJob, NoteForeign, Plan, Report};
pub use kind::CommandKind;
pub use lend::{BindLent, Lend};
pub use merge_copy::MergeCopy;
pub use next_address::{AwaitAddress, SetNextAddress, TakeNextAddress};
pub use notes::{Note, NoteVSwitch};
pub use pod_networking::{DeletePodNetworking, SetPodNetworking};
pub use pool::{DeleteNodePool, SetNodeGroups, SetNodePool};
pub use release::{Proof, Release};
pub use session::{
    ExpireSession, FenceChange, NoteBoot, OpenSession, RefuseBoot, SetFence, SetNodeEndpoint,
    SetNodeIdentity, SetNodeUid,
};
pub use withhold::Withhold;

stored! {
    /// A request to change the ledger. Commands are stored in the Raft log, and every replica
    /// applies them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Command {
        /// Creates a vSwitch.
        CreateVSwitch(command: CreateVSwitch) = 16 hashed 0,
        /// Deletes a vSwitch that is no longer in use.
        DeleteVSwitch(command: DeleteVSwitch) = 17 hashed 1,
        /// Registers a node, or updates its attributes.
        RegisterNode(command: RegisterNode) = 18 hashed 2,
        /// Removes a node. If the node is confirmed dead, its pods' addresses are released.
        RemoveNode(command: RemoveNode) = 19 hashed 3,
        /// Creates a claim with its addresses.
        CreateClaim(command: CreateClaim) = 20 hashed 4,
        /// Deletes a claim, and releases its addresses.
        DeleteClaim(command: DeleteClaim) = 21 hashed 5,
        /// Pre-allocates free addresses to a node, so that they are ready for its next pods.
        Stock(command: Stock) = 22 hashed 6,
        /// Takes back a node's pre-allocated addresses, so that they become free.
        Reclaim(command: Reclaim) = 23 hashed 7,
        /// Assigns addresses to a pod interface (a CNI ADD).
        Bind(command: Bind) = 24 hashed 8,
        /// Releases the addresses of a pod interface (a CNI DEL).
        Release(command: Release) = 25 hashed 9,
        /// Processes everything that has expired by the log entry's time, such as claims' TTLs and
        /// the waiting periods of released addresses.
        Expire(command: Expire) = 26 hashed 10,
        /// Registers a server as a cluster member.
        RegisterMember(command: RegisterMember) = 27 hashed 11,
        /// Removes a server from the cluster's members.
        RemoveMember(command: RemoveMember) = 28 hashed 12,
        /// Raises the cluster version.
        SetClusterVersion(command: SetClusterVersion) = 31 hashed 15,
        /// Repairs one inconsistency that `berthctl check` found.
        Repair(command: Repair) = 32 hashed 16,
        /// Changes no data. Tests write it to the log to rehearse an upgrade.
        Rehearse(command: Rehearse) = 100 hashed 84,
        /// Starts a recovery, for example from a backup or from one member's data directory.
        Recover(command: Recover) = 29 hashed 13,
        /// Reports the pods that run on a node, after a recovery.
        ConfirmNode(command: ConfirmNode) = 30 hashed 14,
        /// During a recovery, merges one row from the operator's copy of the claims and settings.
        MergeCopy(command: MergeCopy) = 970 hashed 207,
        /// Starts a cloud job, which records a planned change to an ENI before any cloud API call
        /// is made.
        BeginJob(command: BeginJob) = 33 hashed 17,
        /// Reports the result of a cloud job's current step.
        AdvanceJob(command: AdvanceJob) = 34 hashed 18,
        /// Records that something outside Berth has started or stopped using some addresses.
        NoteForeign(command: NoteForeign) = 35 hashed 19,
        /// Creates or updates a node pool.
        SetNodePool(command: SetNodePool) = 36 hashed 20,
        /// Deletes a node pool that has no nodes.
        DeleteNodePool(command: DeleteNodePool) = 37 hashed 21,
        /// Changes an existing vSwitch's CIDRs, exclusions, cooling period or other settings.
        SetVSwitch(command: SetVSwitch) = 38 hashed 22,
        /// Changes a vSwitch's optional settings, such as its tags or reservations.
        NoteVSwitch(command: NoteVSwitch) = 39 hashed 23,
        /// Sets a namespace's quota, or deletes it if it has no limits.
        SetQuota(quota: Quota) = 230 hashed 230,
        /// Records the addresses that a running pod got from another IPAM system.
        Adopt(command: Adopt) = 231 hashed 231,
        /// Records an ENI that another IPAM system has created.
        AdoptEni(command: AdoptEni) = 232 hashed 233,
        /// Updates the ledger to match one of this cluster's ENIs in the cloud. It is used when the
        /// ledger lacks the ENI, has it on the wrong node, or lacks some of its addresses.
        RecoverEni(command: AdoptEni) = 720 hashed 172,
        /// Marks unassigned addresses as used outside Berth, until a [`Command::NoteForeign`] frees
        /// them.
        Withhold(command: Withhold) = 300 hashed 232,
        /// Records information about the cloud, or requests that all ENIs be returned to the cloud.
        NoteCloud(command: NoteCloud) = 310 hashed 240,
        /// Creates or updates a PodNetworking rule.
        SetPodNetworking(command: SetPodNetworking) = 40 hashed 24,
        /// Deletes a PodNetworking rule.
        DeletePodNetworking(command: DeletePodNetworking) = 41 hashed 25,
        /// Opens or updates the session in which an agent acts for its node.
        OpenSession(command: OpenSession) = 50 hashed 34,
        /// Expires the session of an agent that has not renewed it in time.
        ExpireSession(command: ExpireSession) = 51 hashed 35,
        /// Records the addresses and port to which other nodes send packets for a node's pods.
        SetNodeEndpoint(command: SetNodeEndpoint) = 52 hashed 36,
        /// Records the security groups of a node's instance.
        SetNodeGroups(command: SetNodeGroups) = 58 hashed 42,
        /// Records the UID of a node's Kubernetes Node object.
        SetNodeUid(command: SetNodeUid) = 59 hashed 43,
        /// Updates a node's machine ID.
        SetNodeIdentity(command: SetNodeIdentity) = 590 hashed 190,
        /// Records that a boot ID belongs to a second machine that uses the same node name. Without
        /// this record, a later leader could mistake that machine for the rebooted node.
        RefuseBoot(command: RefuseBoot) = 591 hashed 191,
        /// Records the IP address from which one boot of a node calls the servers. The address
        /// distinguishes a cloned machine from a rebooted one.
        NoteBoot(command: NoteBoot) = 1306 hashed 206,
        /// Drops the rows of free addresses, so that the ledger does not keep growing over time.
        Forget(command: Forget) = 592 hashed 192,
        /// Records that the leader's wall clock has jumped, so that wrong timestamps in the history
        /// can be identified.
        NoteClockStep(step: crate::row::ClockStep) = 593 hashed 193,
        /// Changes an egress claim's pod selector, its port blocks, or the nodes that announce its
        /// address.
        SetEgress(command: SetEgress) = 594 hashed 194,
        /// Changes a node's fencing state, such as the pods that it must block.
        SetFence(command: SetFence) = 680 hashed 168,
        /// Lends pre-allocated addresses to a node's agent for use without a leader, or takes them
        /// back.
        Lend(command: Lend) = 70 hashed 54,
        /// Assigns addresses that were lent to the node's agent to a pod interface (a CNI ADD).
        BindLent(command: BindLent) = 71 hashed 55,
        /// Assigns addresses to several interfaces of one pod. Either all get addresses, or none
        /// does.
        BindAll(command: BindAll) = 80 hashed 64,
        /// Imports subnets, reservations and claims, or a node with its ENIs and pods, in one
        /// atomic operation.
        Import(command: Import) = 250 hashed 250,
        /// Sets a claim's description.
        DescribeClaim(command: DescribeClaim) = 251 hashed 251,
        /// Creates or updates a claim template.
        SetClaimTemplate(command: SetClaimTemplate) = 60 hashed 44,
        /// Deletes a claim template and the claims of its slots.
        DeleteClaimTemplate(command: DeleteClaimTemplate) = 61 hashed 45,
        /// Changes a claim's release policy, or extends its TTL.
        ExtendClaim(command: ExtendClaim) = 62 hashed 46,
        /// Transfers a claim to another owner.
        TransferClaim(command: TransferClaim) = 63 hashed 47,
        /// Gives a claim new addresses from another vSwitch.
        MoveClaim(command: MoveClaim) = 64 hashed 48,
        /// Sets or cancels the address that a claim changes to with its next pod.
        SetNextAddress(command: SetNextAddress) = 1010 hashed 210,
        /// Changes a claim to its next address.
        TakeNextAddress(command: TakeNextAddress) = 1011 hashed 211,
        /// Earmarks an address that is in use for a claim that does not exist yet.
        AwaitAddress(command: AwaitAddress) = 1012 hashed 212,
        /// Updates a claim with information that the leader has from Kubernetes or from the
        /// history.
        NoteClaim(command: NoteClaim) = 65 hashed 49,
        /// Creates a claim for a waiting ADD that requests a specific address. The ADD cannot
        /// create the claim itself, because the cloud must first add the address to an ENI.
        CreateClaimForAdd(command: CreateClaim) = 780 hashed 178,
        /// Creates a [provisional](crate::row::Claim::is_provisional) claim for an address that a
        /// pod or a pod template names.
        CreateProvisionalClaim(command: CreateClaim) = 1300 hashed 130,
        /// Records a pod's owners (such as its Deployment), if the operator reported them only
        /// after the pod got its addresses.
        NoteOwners(command: NoteOwners) = 660 hashed 66,
        /// Binds a claim's addresses to the other sandbox of a live migration, once the guest runs
        /// there.
        SwitchSandbox(command: SwitchSandbox) = 220 hashed 220,
        /// Revokes an identity or one of its certificates, or undoes a revocation.
        SetRevoked(command: SetRevoked) = 90 hashed 74,
        /// Records which certificate a node uses.
        SetNodeCertificate(command: SetNodeCertificate) = 91 hashed 75,
        /// Acknowledges a problem that `berthctl check` reports, or replaces its acknowledgement.
        Acknowledge(command: Acknowledge) = 560 hashed 160,
        /// Deletes an acknowledgement before it expires.
        Unacknowledge(command: Unacknowledge) = 561 hashed 161,
        /// Records who reports the state of a Kubernetes cluster.
        SetReporter(row: std::sync::Arc<crate::row::Reporter>) = 570 hashed 157,
        /// Records that nothing reports the state of a Kubernetes cluster any more.
        DeleteReporter(cluster: ClusterName = 1) = 571 hashed 158,
        /// Creates a BGP peer, or replaces an existing one.
        SetBgpPeer(command: SetBgpPeer) = 480 hashed 148,
        /// Deletes a BGP peer.
        DeleteBgpPeer(command: DeleteBgpPeer) = 481 hashed 149,
    }
}

stored! {
    /// Creates a vSwitch. Refused if the name is taken, or if a CIDR has host bits set or overlaps
    /// another vSwitch.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CreateVSwitch {
        /// No other vSwitch may have this name.
        pub name: VSwitchName = 1,
        /// The zone whose nodes can use the vSwitch. It may be empty.
        pub zone: Zone = 2,
        /// The IPv4 subnet. At least one of `ipv4` and `ipv6` is required.
        pub ipv4: Option<Subnet> = 3,
        /// The IPv6 subnet. At least one of `ipv4` and `ipv6` is required.
        pub ipv6: Option<Subnet> = 4,
        /// The ranges that the administrator excludes. The ledger adds the automatic exclusions.
        pub exclusions: Vec<AddressRange> = 5,
        /// How long a released address must wait before it is reused, in ms of ledger time.
        pub cooling_ms: u64 = 6,
        /// The kind of network (routed or VPC), which determines the addresses that are excluded
        /// automatically.
        pub kind: NetworkKind = 7 => (hash_network),
        /// The cloud's ID of the vSwitch. It must be unique, and is allowed only in a VPC.
        pub cloud: Option<CloudVSwitchId> = 8 => unhashed,
        /// Turns on the fencing mode `lease`, in which a node blocks its static addresses when its
        /// session expires. Allowed only on a routed vSwitch.
        pub lease: bool = 9 => unhashed,
        /// The settings for masquerading and for announcing addresses. Allowed only on a routed
        /// vSwitch.
        pub outside: Outside = (default 480) => (hash_outside),
        /// Turns on the fencing mode `overlay`, in which the other nodes drop the packets of an
        /// evicted pod. Allowed only on a routed vSwitch without `lease`.
        pub overlay_fencing: bool = 680 => (hash_created_fencing),
    }
}

stored! {
    /// Changes an existing vSwitch. Refused if it would remove an address that is in use.
    ///
    /// For a cloud vSwitch, each new CIDR must contain the old one or lie within it. Before cluster
    /// version 9, this applies to all vSwitches.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetVSwitch {
        /// The vSwitch to change.
        pub name: VSwitchName = 1,
        /// The new IPv4 subnet. It is required if the vSwitch already has one, and not allowed
        /// otherwise.
        pub ipv4: Option<Subnet> = 2,
        /// The new IPv6 subnet. It is required if the vSwitch already has one, and not allowed
        /// otherwise.
        pub ipv6: Option<Subnet> = 3,
        /// The complete list of ranges that the administrator excludes. The ledger adds the
        /// automatic exclusions.
        pub exclusions: Vec<AddressRange> = 4,
        /// How long a released address must wait before it is reused, in ms of ledger time.
        pub cooling_ms: u64 = 5,
        /// Whether to use the fencing mode `lease`, in which a node blocks its static addresses
        /// when its session expires. Allowed only on a routed vSwitch.
        pub lease: bool = 6 => (hash_lease),
        /// The new settings for masquerading and for announcing addresses. If `None`, they stay
        /// unchanged.
        pub outside: Option<Outside> = 480 => late,
        /// Whether to use the fencing mode `overlay`, in which the other nodes drop the packets of
        /// an evicted pod. Allowed only on a routed vSwitch without `lease`.
        pub overlay_fencing: bool = 680 => (hash_changed_fencing),
    }
}

stored! {
    /// Deletes a vSwitch. Refused while a pod, claim, ENI or agent has one of its addresses, or
    /// while another row refers to it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteVSwitch {
        /// The vSwitch to delete.
        pub name: VSwitchName = 1,
    }
}

stored! {
    /// Registers a node, or updates the node that has the same identity. Refused if the name
    /// belongs to a node with another identity.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RegisterNode {
        /// The node's name. It is only an attribute, because `identity` identifies the node.
        pub name: NodeName = 1,
        /// The instance ID or machine ID that identifies the node's machine.
        pub identity: NodeIdentity = 3,
        /// The node's zone. It may be empty.
        pub zone: Zone = 2,
        /// The node's cloud instance type. It may be empty.
        pub instance_type: InstanceType = 4,
        /// The number of ENIs that the node can have for pods, or 0 for no limit.
        pub eni_slots: u32 = 6,
        /// The number of addresses that fit on one ENI, or 0 for no limit.
        pub addresses_per_eni: u32 = 7,
        /// How many warm (pre-allocated) addresses the node keeps for each IP family. It must be 0
        /// for a node in a pool, because the pool's settings apply instead.
        pub warm_target: u32 = 5 => (hash_warm_target),
        /// The pool to put the node in. The pool must have a vSwitch in the node's zone.
        pub pool: Option<NodePoolId> = 8 => unhashed,
        /// True if the node is added automatically from its Kubernetes Node object, rather than
        /// registered manually.
        pub joined: bool = 9 => late,
    }
}

impl From<&Node> for RegisterNode {
    /// Returns the command that registers a node with its current settings.
    fn from(node: &Node) -> Self {
        Self {
            name: node.name.clone(),
            identity: node.identity.clone(),
            zone: node.zone.clone(),
            instance_type: node.instance_type.clone(),
            eni_slots: node.eni_slots,
            addresses_per_eni: node.addresses_per_eni,
            warm_target: node.warm_target,
            pool: node.pool,
            joined: node.joined,
        }
    }
}

stored! {
    /// Removes a node. Unless `confirmed_dead` is set, this is refused while pods may still use
    /// addresses on the node.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RemoveNode {
        /// The node to remove.
        pub node: NodeId = 1,
        /// Confirms that nothing runs on the node any more. Its allocations are then released, and
        /// their claims can go to new pods. The history records the confirmation.
        pub confirmed_dead: bool = 2,
    }
}

stored! {
    /// Creates a claim with addresses that the leader chose or the user requested. There must be
    /// one for each IP family of the vSwitch.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CreateClaim {
        /// No other claim may have this name.
        pub name: ClaimName = 1,
        pub vswitch: VSwitchId = 2,
        /// The claim's addresses, with IPv4 first.
        pub addresses: Vec<IpAddr> = 3,
        /// Determines when the claim is deleted automatically.
        pub policy: Policy = 4,
        /// Up to 10 security groups for the ENI that carries the addresses. If empty, the
        /// PodNetworking rule or the node pool determines them. Not allowed on a routed network.
        pub security_groups: Vec<SecurityGroup> = 5 => late,
    }
}

stored! {
    /// Deletes a claim, and releases its addresses.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteClaim {
        /// The claim to delete.
        pub claim: ClaimId = 1,
        /// Confirms that the pod that uses the claim is gone. Without this, a claim that is in use
        /// cannot be deleted.
        pub override_holder: bool = 2,
        /// True if the claim's release policy caused this deletion, for example because the claim's
        /// pod is gone. Such a deletion is refused if a pod uses the claim again.
        pub policy_fired: bool = 3,
    }
}

stored! {
    /// Pre-allocates free addresses to a node. Refused with [`crate::outcome::Refusal::Taken`] if
    /// one of them is not free.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Stock {
        /// The vSwitch that the addresses belong to.
        pub vswitch: VSwitchId = 1,
        pub node: NodeId = 2,
        /// The ENI that carries the addresses, or `None` on a routed network.
        pub eni: Option<EniId> = 3,
        /// The free addresses to pre-allocate to the node.
        pub addresses: Vec<IpAddr> = 4,
    }
}

stored! {
    /// Takes back a node's pre-allocated addresses. Refused with `Taken` if one of them is not
    /// pre-allocated to this node.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Reclaim {
        /// The vSwitch that the addresses belong to.
        pub vswitch: VSwitchId = 1,
        /// The node that has the addresses.
        ///
        /// Pass [`crate::row::NO_NODE`] for addresses that were recently released or are withheld.
        /// This makes them available to the pod or claim that had them before.
        pub node: NodeId = 2,
        /// The addresses to take back.
        pub addresses: Vec<IpAddr> = 3,
    }
}

stored! {
    /// Drops the rows of free addresses, to keep the ledger small.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Forget {
        /// The vSwitch that has the addresses.
        pub vswitch: VSwitchId = 1,
        /// The addresses whose rows are dropped. Any that are no longer free are skipped.
        pub addresses: Vec<IpAddr> = 2,
    }
}

stored! {
    /// Processes the rows that have expired. If there are none, the ledger's revision does not
    /// increase.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Expire {
        /// The maximum number of rows to process.
        pub limit: u32 = 1,
    }
}

stored! {
    /// Registers a server as a cluster member, or updates it. Refused if the member ID is
    /// registered with another data directory, or if the cluster ID differs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RegisterMember {
        /// The ID of the Berth cluster that the server belongs to.
        pub cluster: ClusterId = 6,
        pub id: MemberId = 1,
        /// The member's human-readable name.
        pub name: NodeName = 2,
        /// The URL at which clients reach the member.
        pub client_endpoint: Endpoint = 3,
        /// The URL at which the other members reach the member.
        pub peer_endpoint: Endpoint = 4,
        /// The UUID of the member's data directory.
        pub store: [u8; 16] = 5,
        /// Whether the member becomes a voter once it has caught up with the log.
        pub vote: Vote = 7 => (hash_vote),
    }
}

/// Whether a server that is being registered becomes a Raft voter or stays a learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Vote {
    /// An existing member keeps its setting, and a new member becomes a voter.
    #[default]
    AsKnown,
    /// The member stays a non-voting learner until an administrator promotes it.
    Withheld,
    /// The member becomes a voter.
    Given,
}

stored! {
    /// Removes a server from the cluster's members.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct RemoveMember {
        /// The member to remove.
        pub id: MemberId = 1,
    }
}

stored! {
    /// Raises the cluster version. A lower version is refused. The leader proposes this only after
    /// every member has reported that it supports the new version.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SetClusterVersion {
        /// The cluster version that the log uses from this entry on.
        pub to: ClusterVersion = 1,
    }
}

stored! {
    /// A repair of one inconsistency in the ledger. Each is refused if the inconsistency does not
    /// exist, so it cannot damage a healthy ledger.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Repair {
        /// Releases an allocation whose node does not exist.
        EndAllocation {
            /// The pod interface whose allocation is released.
            key: AttachmentKey = 1,
            /// The generation of the allocation that the check found.
            generation: Generation = 2,
        } = 1 hashed 0,
        /// Releases an address that is recorded for an allocation, node or claim that does not
        /// exist.
        FreeAddress {
            /// The address to release. It becomes free after the usual cooling period.
            address: IpAddr,
        } = 2 hashed 1,
        /// Deletes an unused claim that should have been deleted together with its pod.
        EndClaim {
            /// The claim to delete.
            claim: ClaimId = 1,
            /// The claim's generation at the time of the check. The repair is refused if a pod has
            /// used the claim since.
            generation: Generation = 2,
        } = 3 hashed 2,
        /// Recomputes an address's state from the allocation or claim that lists it. If no row
        /// lists the address, it is withheld until an audit finds it unused.
        RebuildAddress {
            address: IpAddr = 1,
        } = 4 hashed 3,
        /// Ends the cloud jobs that contradict an ENI's row. If the row itself is inconsistent,
        /// starts a job that deletes the ENI, unless a pod uses it.
        MendEni {
            eni: EniNumber = 1,
        } = 5 hashed 4,
    }
}

/// A command that changes no data. Tests write it to the log to rehearse an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rehearse;

stored! {
    /// Starts a recovery. No addresses are assigned until every node has reported its running pods.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Recover {
        /// The cluster's new ID. It changes so that servers of the old cluster are rejected. A
        /// recovery within the running cluster passes the current ID instead.
        pub cluster: ClusterId = 1,
        /// How the cluster was recovered.
        pub kind: RecoveryKind = 2,
        /// How many revisions to skip, at least [`crate::apply::JUMP_MIN`]. This ensures that IDs
        /// and revisions that were issued after the backup are never reused.
        pub revision_jump: u64 = 3,
        /// True if nodes may have joined after the backup, so that the ledger does not know them.
        /// The recovery then also waits for an administrator to confirm that there are no such
        /// nodes.
        pub unknown_nodes: bool = 4,
    }
}

stored! {
    /// Reports the pods that run on a node, after a recovery.
    ///
    /// A report may arrive when the recovery is no longer waiting for the node. Such a late report
    /// can only add sandboxes. It is accepted only until the node opens a session.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ConfirmNode {
        /// The node that the report is about. [`crate::row::UNKNOWN_NODES`] represents all nodes
        /// that the ledger lacks.
        pub node: NodeId = 1,
        pub word: Word = 2,
        /// All sandboxes that run on the node. The list is empty if an administrator confirms the
        /// node. That confirmation means that the node runs only sandboxes that the ledger already
        /// has.
        pub live: Vec<Live> = 3,
    }
}

/// The source of a statement about which pods run on a node after a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Word {
    /// The node's own complete report.
    Report,
    /// An administrator's confirmation that the node is gone, or runs no pods that the ledger
    /// lacks.
    Admin,
    /// The leader has waited too long for the reports, and closes the recovery. Nodes that have not
    /// reported keep all their addresses. This applies only to a recovery within the running
    /// cluster.
    Timeout,
    /// A report of a single sandbox, from a node that is only partly trusted. The node claims to
    /// have seen changes that the ledger lacks, but the other nodes do not confirm that. Such a
    /// report never takes an address from another node.
    Outvoted,
}

stored! {
    /// A running sandbox, as reported by its node after a recovery.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Live {
        /// The pod interface that the node reports.
        pub key: AttachmentKey = 1,
        pub boot: BootId = 2,
        /// The time at which the CNI plugin was invoked for the sandbox, in ms since the node
        /// booted.
        pub invoked_at_ms: u64 = 3,
        /// The pod that the sandbox belongs to.
        pub pod: PodIdentity = 4,
        /// The ENI that carries the addresses, or `None` on a routed network.
        pub eni: Option<EniId> = 5,
        /// The addresses that the sandbox uses, with IPv4 first.
        pub addresses: Vec<IpAddr> = 6,
        /// The agent's record of the original assignment, or `None` if the agent is too old to
        /// report it.
        pub bind: Option<ReportedBind> = 310 => late,
    }
}

// === impl Command ===

impl Command {
    /// Returns the first 16 bytes of the command's BLAKE3 hash. It is used to check that a repeated
    /// request ID comes with the same command.
    pub(crate) fn digest(&self) -> [u8; 16] {
        let mut bytes = Vec::with_capacity(256);
        Writer { bytes: &mut bytes }.put(self);
        let mut digest = [0; 16];
        digest.copy_from_slice(&blake3::hash(&bytes).as_bytes()[..16]);
        digest
    }

    /// If this is an ADD whose addresses the leader chose or approved, returns its `Bind`. If the
    /// ADD covers several interfaces, returns the first interface's `Bind`.
    pub fn decided_bind(&self) -> Option<&Bind> {
        match self {
            Self::Bind(bind) => Some(bind),
            Self::BindLent(lent) if lent.given_wall_ms.is_none() => Some(&lent.bind),
            Self::BindAll(all) => all.binds.first(),
            _ => None,
        }
    }
}

// === impl Vote ===

impl Vote {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 3] = [Self::AsKnown, Self::Withheld, Self::Given];
}

// === impl Word ===

impl Word {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 4] = [Self::Report, Self::Admin, Self::Timeout, Self::Outvoted];
}

// === impl Rehearse ===

impl Message for Rehearse {
    const WHAT: &'static str = "rehearse";

    fn write_fields(&self, _: &mut Output) {}

    fn read_fields(_: &mut Input<'_>) -> Result<Self, Error> {
        Ok(Self)
    }

    fn hash_fields(&self, _: &mut Writer<'_>) {}
}

// Custom hash functions for fields that are not hashed in the default way.

fn hash_network(command: &CreateVSwitch, to: &mut Writer<'_>) {
    if command.lease {
        to.leased();
    }
    to.network(command.kind, &command.cloud);
}

fn hash_outside(command: &CreateVSwitch, to: &mut Writer<'_>) {
    command.outside.hash_if_set(to);
}

fn hash_lease(command: &SetVSwitch, to: &mut Writer<'_>) {
    if command.lease {
        to.leased();
    }
}

fn hash_created_fencing(command: &CreateVSwitch, to: &mut Writer<'_>) {
    to.overlay_fencing(command.overlay_fencing);
}

fn hash_changed_fencing(command: &SetVSwitch, to: &mut Writer<'_>) {
    to.overlay_fencing(command.overlay_fencing);
}

fn hash_warm_target(command: &RegisterNode, to: &mut Writer<'_>) {
    to.warm_target(command.warm_target, command.pool);
}

fn hash_vote(command: &RegisterMember, to: &mut Writer<'_>) {
    to.u64(command.vote as u64);
}

#[cfg(test)]
mod tests {
    use super::{Command, Expire, RemoveNode};
    use crate::id::NodeId;

    /// Promise: another command has another digest, whatever the field in which it differs.
    #[test]
    fn differs_with_the_command() {
        let remove = |node, confirmed_dead| {
            let node = NodeId(node);
            Command::RemoveNode(RemoveNode {
                node,
                confirmed_dead,
            })
            .digest()
        };
        let expire = Command::Expire(Expire { limit: 1 }).digest();
        let digests = [remove(1, true), remove(1, false), remove(2, true), expire];
        for (place, one) in digests.iter().enumerate() {
            assert!(digests[place + 1..].iter().all(|other| other != one));
        }
        assert_eq!(remove(1, true), remove(1, true));
    }
}
