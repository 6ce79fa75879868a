//! Everything that can be asked of the ledger. One variant here, one file in `apply/`.

use crate::address::{AddressRange, NetworkKind, Subnet};
use crate::event::Writer;
use crate::id::*;
use crate::row::{Outside, Policy, Quota, RecoveryKind, ReportedBind};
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
mod lend;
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
pub use lend::{BindLent, Lend};
pub use notes::{Note, NoteVSwitch};
pub use pod_networking::{DeletePodNetworking, SetPodNetworking};
pub use pool::{DeleteNodePool, SetNodeGroups, SetNodePool};
pub use release::{Proof, Release};
pub use session::{
    ExpireSession, FenceChange, OpenSession, RefuseBoot, SetFence, SetNodeEndpoint,
    SetNodeIdentity, SetNodeUid,
};
pub use withhold::Withhold;

stored! {
    /// Everything that can be asked.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Command {
        /// A new vSwitch.
        CreateVSwitch(command: CreateVSwitch) = 16 hashed 0,
        /// Ends a vSwitch that nothing uses.
        DeleteVSwitch(command: DeleteVSwitch) = 17 hashed 1,
        /// Makes a node known, or changes its attributes.
        RegisterNode(command: RegisterNode) = 18 hashed 2,
        /// Forgets a node; with a confirmed death its allocations end.
        RemoveNode(command: RemoveNode) = 19 hashed 3,
        /// A new claim, with its addresses.
        CreateClaim(command: CreateClaim) = 20 hashed 4,
        /// Ends a claim.
        DeleteClaim(command: DeleteClaim) = 21 hashed 5,
        /// Free addresses become a node's warm ones.
        Stock(command: Stock) = 22 hashed 6,
        /// A node's warm addresses become free.
        Reclaim(command: Reclaim) = 23 hashed 7,
        /// An attachment gets addresses: the ADD.
        Bind(command: Bind) = 24 hashed 8,
        /// An attachment ends: the DEL.
        Release(command: Release) = 25 hashed 9,
        /// Everything due at the header's ledger time.
        Expire(command: Expire) = 26 hashed 10,
        /// Makes a replica known.
        RegisterMember(command: RegisterMember) = 27 hashed 11,
        /// Forgets a replica.
        RemoveMember(command: RemoveMember) = 28 hashed 12,
        /// Raises the cluster version.
        SetClusterVersion(command: SetClusterVersion) = 31 hashed 15,
        /// Mends one thing that a check found wrong.
        Repair(command: Repair) = 32 hashed 16,
        /// Changes nothing: what a rehearsed upgrade writes.
        Rehearse(command: Rehearse) = 100 hashed 84,
        /// Begins the cluster anew out of a backup or of one member's directory.
        Recover(command: Recover) = 29 hashed 13,
        /// What lives on a node, after a recovery.
        ConfirmNode(command: ConfirmNode) = 30 hashed 14,
        /// Cloud calls are to be made for a node's ENIs: the intent.
        BeginJob(command: BeginJob) = 33 hashed 17,
        /// What came of a job's call, or of a look at the cloud.
        AdvanceJob(command: AdvanceJob) = 34 hashed 18,
        /// Addresses are somebody else's in the cloud, or are not any more.
        NoteForeign(command: NoteForeign) = 35 hashed 19,
        /// A new pool of nodes, or other settings of a known one.
        SetNodePool(command: SetNodePool) = 36 hashed 20,
        /// Ends a pool that has no nodes.
        DeleteNodePool(command: DeleteNodePool) = 37 hashed 21,
        /// Other CIDRs, exclusions or rest of a known vSwitch.
        SetVSwitch(command: SetVSwitch) = 38 hashed 22,
        /// Changes a vSwitch's tags or reservations.
        NoteVSwitch(command: NoteVSwitch) = 39 hashed 23,
        /// Sets a namespace's quota; one without limits is deleted.
        SetQuota(quota: Quota) = 230 hashed 230,
        /// Records addresses that a running pod has from another IPAM.
        Adopt(command: Adopt) = 231 hashed 231,
        /// Records an ENI that another IPAM has created.
        AdoptEni(command: AdoptEni) = 232 hashed 233,
        /// Records an ENI of this cluster as the cloud shows it, where the ledger lacks it, its place or some of its addresses.
        RecoverEni(command: AdoptEni) = 720 hashed 172,
        /// Free, warm and cooling addresses become foreign, until a [`Command::NoteForeign`] frees them.
        Withhold(command: Withhold) = 300 hashed 232,
        /// Records a fact about the cloud, or that all ENIs are to be returned.
        NoteCloud(command: NoteCloud) = 310 hashed 240,
        /// A new PodNetworking, or another meaning of a known one.
        SetPodNetworking(command: SetPodNetworking) = 40 hashed 24,
        /// Ends a PodNetworking.
        DeletePodNetworking(command: DeletePodNetworking) = 41 hashed 25,
        /// A node's agent begins to speak for it.
        OpenSession(command: OpenSession) = 50 hashed 34,
        /// A node's agent was not heard of for too long.
        ExpireSession(command: ExpireSession) = 51 hashed 35,
        /// Records where other nodes send the packets for a node's pods.
        SetNodeEndpoint(command: SetNodeEndpoint) = 52 hashed 36,
        /// Records the security groups of a node's instance.
        SetNodeGroups(command: SetNodeGroups) = 58 hashed 42,
        /// Records which Node object of Kubernetes a node's machine has.
        SetNodeUid(command: SetNodeUid) = 59 hashed 43,
        /// A node's machine has another machine id now.
        SetNodeIdentity(command: SetNodeIdentity) = 590 hashed 190,
        /// Records that a boot is another machine's, so that no later leader takes it for a reboot.
        RefuseBoot(command: RefuseBoot) = 591 hashed 191,
        /// Drops the rows of free addresses, so that the ledger does not grow with its age.
        Forget(command: Forget) = 592 hashed 192,
        /// Records that the leader's wall clock has jumped, so that the history can tell which times are wrong.
        NoteClockStep(step: crate::row::ClockStep) = 593 hashed 193,
        /// Changes an egress claim's selector, blocks or announcers.
        SetEgress(command: SetEgress) = 594 hashed 194,
        /// Changes a node's fences.
        SetFence(command: SetFence) = 680 hashed 168,
        /// Warm addresses become the agent's of their node, or are warm as before.
        Lend(command: Lend) = 70 hashed 54,
        /// An attachment gets addresses that are lent to its node's agent: an ADD too.
        BindLent(command: BindLent) = 71 hashed 55,
        /// Several attachments of one pod get addresses, or none does: the ADD of all its interfaces.
        BindAll(command: BindAll) = 80 hashed 64,
        /// Subnets, reservations and claims are created or changed, all or none.
        Import(command: Import) = 250 hashed 250,
        /// Sets a claim's description.
        DescribeClaim(command: DescribeClaim) = 251 hashed 251,
        /// A new claim template, or other settings of a known one.
        SetClaimTemplate(command: SetClaimTemplate) = 60 hashed 44,
        /// Ends a claim template and its slots.
        DeleteClaimTemplate(command: DeleteClaimTemplate) = 61 hashed 45,
        /// A claim ends by another policy, or later.
        ExtendClaim(command: ExtendClaim) = 62 hashed 46,
        /// A claim is somebody else's from now on.
        TransferClaim(command: TransferClaim) = 63 hashed 47,
        /// A claim gets addresses of another vSwitch.
        MoveClaim(command: MoveClaim) = 64 hashed 48,
        /// Records what the leader has found out about a claim.
        NoteClaim(command: NoteClaim) = 65 hashed 49,
        /// Creates the claim that a waiting ADD would make itself, if the cloud did not have to bring its named address first.
        CreateClaimForAdd(command: CreateClaim) = 780 hashed 178,
        /// Records the owners of a pod that was bound before facts named them.
        NoteOwners(command: NoteOwners) = 660 hashed 66,
        /// A migrating guest runs in its other sandbox, and its claim's addresses follow it.
        SwitchSandbox(command: SwitchSandbox) = 220 hashed 220,
        /// Revokes an identity or one of its certificates, or takes that back.
        SetRevoked(command: SetRevoked) = 90 hashed 74,
        /// Records which certificate a node uses.
        SetNodeCertificate(command: SetNodeCertificate) = 91 hashed 75,
        /// Acknowledges a finding, or replaces its acknowledgement.
        Acknowledge(command: Acknowledge) = 560 hashed 160,
        /// Ends an acknowledgement early.
        Unacknowledge(command: Unacknowledge) = 561 hashed 161,
        /// Creates a BGP peer, or replaces a known one.
        SetBgpPeer(command: SetBgpPeer) = 480 hashed 148,
        /// Deletes a BGP peer.
        DeleteBgpPeer(command: DeleteBgpPeer) = 481 hashed 149,
    }
}

stored! {
    /// See [`Command::CreateVSwitch`]. Refused if the name exists, a CIDR has host bits or overlaps another vSwitch's.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CreateVSwitch {
        /// No other vSwitch may have this name.
        pub name: VSwitchName = 1,
        /// May be empty.
        pub zone: Zone = 2,
        /// At least one family.
        pub ipv4: Option<Subnet> = 3,
        /// At least one family.
        pub ipv6: Option<Subnet> = 4,
        /// By the administrator; those by rule are added.
        pub exclusions: Vec<AddressRange> = 5,
        /// ms of ledger time.
        pub cooling_ms: u64 = 6,
        /// Which rule excludes.
        pub kind: NetworkKind = 7 => (hash_network),
        /// As the cloud names it; of a VPC only, and unique.
        pub cloud: Option<CloudVSwitchId> = 8 => unhashed,
        /// Fencing `lease`; of a routed one only.
        pub lease: bool = 9 => unhashed,
        /// Of a routed one only.
        pub outside: Outside = (default 480) => (hash_outside),
        /// Fencing `overlay`; only for a routed vSwitch without `lease`.
        pub overlay_fencing: bool = 680 => (hash_created_fencing),
    }
}

stored! {
    /// See [`Command::SetVSwitch`]. Before cluster version 9, each CIDR holds the old one or lies in it; refused while an address that would not be given out any more
    /// is other than free, cooling or foreign.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetVSwitch {
        /// The vSwitch to change.
        pub name: VSwitchName = 1,
        /// Of the families that it has.
        pub ipv4: Option<Subnet> = 2,
        /// Of the families that it has.
        pub ipv6: Option<Subnet> = 3,
        /// By the administrator, all of them; those by rule are added.
        pub exclusions: Vec<AddressRange> = 4,
        /// ms of ledger time.
        pub cooling_ms: u64 = 5,
        /// Fencing `lease`; of a routed one only.
        pub lease: bool = 6 => (hash_lease),
        /// None = they stay as they are.
        pub outside: Option<Outside> = 480 => late,
        /// Fencing `overlay`; only for a routed vSwitch without `lease`.
        pub overlay_fencing: bool = 680 => (hash_changed_fencing),
    }
}

stored! {
    /// See [`Command::DeleteVSwitch`]. Refused while any address is other than free, cooling, foreign or excluded, or a claim lives in it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteVSwitch {
        /// The vSwitch to delete.
        pub name: VSwitchName = 1,
    }
}

stored! {
    /// See [`Command::RegisterNode`]. The same identity changes attributes; another identity under a known name is refused.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RegisterNode {
        /// The node's name. It is only an attribute: `identity` says which node this is.
        pub name: NodeName = 1,
        /// What makes it this node.
        pub identity: NodeIdentity = 3,
        /// May be empty.
        pub zone: Zone = 2,
        /// May be empty.
        pub instance_type: InstanceType = 4,
        /// ENI slots for pods; 0 = no limit.
        pub eni_slots: u32 = 6,
        /// Per ENI; 0 = no limit.
        pub addresses_per_eni: u32 = 7,
        /// Per family; 0 in a pool, which says it itself.
        pub warm_target: u32 = 5 => (hash_warm_target),
        /// Into which pool. It has to have a vSwitch in the node's zone.
        pub pool: Option<NodePoolId> = 8 => unhashed,
        /// Nobody has registered it: it joins by what Kubernetes says of it.
        pub joined: bool = 9 => late,
    }
}

stored! {
    /// See [`Command::RemoveNode`]. Without `confirmed_dead` refused while it has allocations.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RemoveNode {
        /// The node to remove.
        pub node: NodeId = 1,
        /// An audited word that nothing runs there any more: its allocations end, claims become hand-over ready.
        pub confirmed_dead: bool = 2,
    }
}

stored! {
    /// See [`Command::CreateClaim`]. Addresses chosen by the leader or asked for; one per family of the vSwitch, or refused.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CreateClaim {
        /// No other claim may have this name.
        pub name: ClaimName = 1,
        pub vswitch: VSwitchId = 2,
        /// IPv4 first.
        pub addresses: Vec<IpAddr> = 3,
        /// When it ends by itself.
        pub policy: Policy = 4,
        /// Of the ENI on which it is used, 1 to 10; empty = others say it. Not in a routed network.
        pub security_groups: Vec<SecurityGroup> = 5 => late,
    }
}

stored! {
    /// See [`Command::DeleteClaim`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteClaim {
        /// The claim to delete.
        pub claim: ClaimId = 1,
        /// An audited word that the holder is gone; without it refused while there is one.
        pub override_holder: bool = 2,
        /// Said by housekeeping when the pod of a `Delete` claim is gone: refused if there is a holder again.
        pub policy_fired: bool = 3,
    }
}

stored! {
    /// See [`Command::Stock`]. Refused as [`crate::outcome::Refusal::Taken`] if one is not free.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Stock {
        /// The vSwitch that the addresses belong to.
        pub vswitch: VSwitchId = 1,
        pub node: NodeId = 2,
        /// On which ENI; none on a routed network.
        pub eni: Option<EniId> = 3,
        /// The free addresses that become warm on the node.
        pub addresses: Vec<IpAddr> = 4,
    }
}

stored! {
    /// See [`Command::Reclaim`]. Refused as `Taken` if one is not this node's idle one.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Reclaim {
        /// The vSwitch that the addresses go back to.
        pub vswitch: VSwitchId = 1,
        /// From which node. [`crate::row::NO_NODE`] = they are cooling, and the pod or claim that had them asks for them again.
        pub node: NodeId = 2,
        /// The warm addresses that the node gives up.
        pub addresses: Vec<IpAddr> = 3,
    }
}

stored! {
    /// See [`Command::Forget`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Forget {
        /// The vSwitch that has the addresses.
        pub vswitch: VSwitchId = 1,
        /// An address that is not free any more keeps its row.
        pub addresses: Vec<IpAddr> = 2,
    }
}

stored! {
    /// See [`Command::Expire`]. Takes a revision only if something was due.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Expire {
        /// At most so many rows.
        pub limit: u32 = 1,
    }
}

stored! {
    /// See [`Command::RegisterMember`]. Refused if the id is known with another store, or the cluster id differs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RegisterMember {
        /// Of which Berth cluster.
        pub cluster: ClusterId = 6,
        pub id: MemberId = 1,
        /// The name by which people know the member.
        pub name: NodeName = 2,
        /// Where clients call it.
        pub client_endpoint: Endpoint = 3,
        /// Where the other replicas call it.
        pub peer_endpoint: Endpoint = 4,
        /// Its store's uuid.
        pub store: [u8; 16] = 5,
        /// Whether it gets its vote once it has caught up.
        pub vote: Vote = 7 => (hash_vote),
    }
}

/// See [`RegisterMember`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Vote {
    /// As it is known; a new member gets it.
    #[default]
    AsKnown,
    /// It stays a learner until somebody says otherwise.
    Withheld,
    /// It gets it.
    Given,
}

stored! {
    /// See [`Command::RemoveMember`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct RemoveMember {
        /// The member to remove.
        pub id: MemberId = 1,
    }
}

stored! {
    /// See [`Command::SetClusterVersion`]. Refused below the version that the cluster has. Proposed by a leader that has heard
    /// of every member that it can apply the new one.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SetClusterVersion {
        /// The version that the log is written at from here on.
        pub to: ClusterVersion = 1,
    }
}

stored! {
    /// See [`Command::Repair`]. Each is refused where what it mends is not broken: a repair never harms what is well.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Repair {
        /// An allocation on a node that is not there ends.
        EndAllocation {
            /// The attachment whose allocation ends.
            key: AttachmentKey = 1,
            /// Which bind was found.
            generation: Generation = 2,
        } = 1 hashed 0,
        /// An address that is bound, warm or kept for something that is not there cools.
        FreeAddress {
            /// The address that begins to cool.
            address: IpAddr,
        } = 2 hashed 1,
        /// A claim that ends with its pod ends: it has no holder, and its pod does not exist.
        EndClaim {
            /// The claim that ends.
            claim: ClaimId = 1,
            /// Of the last bind that was found: refused if it was bound since.
            generation: Generation = 2,
        } = 3 hashed 2,
        /// An address gets the state that the other rows imply. If none lists it, it is withheld until an audit finds it unused.
        RebuildAddress {
            address: IpAddr = 1,
        } = 4 hashed 3,
        /// The jobs that contradict an ENI's row end. If the row itself is broken, a job deletes the ENI, unless a pod uses it.
        MendEni {
            eni: EniNumber = 1,
        } = 5 hashed 4,
    }
}

/// See [`Command::Rehearse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rehearse;

stored! {
    /// See [`Command::Recover`]. From then on nothing is given out until every node has said what lives on it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Recover {
        /// The cluster's new id: what still speaks for the old one is refused by it. A recovery in place names the present one.
        pub cluster: ClusterId = 1,
        /// How the cluster was recovered.
        pub kind: RecoveryKind = 2,
        /// How many revisions are skipped, [`crate::apply::JUMP_MIN`] at least: ids and revisions that the old cluster gave
        /// after what is known here are never given again.
        pub revision_jump: u64 = 3,
        /// Nodes may have joined that the ledger does not know: an administrator has to say that there are none.
        pub unknown_nodes: bool = 4,
    }
}

stored! {
    /// See [`Command::ConfirmNode`]. A node that owes nothing can only add sandboxes, until its first session.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ConfirmNode {
        /// Which; [`crate::row::UNKNOWN_NODES`] = those that the ledger does not know.
        pub node: NodeId = 1,
        pub word: Word = 2,
        /// Every sandbox that lives there. An administrator's word is that there is none that the ledger does not know.
        pub live: Vec<Live> = 3,
    }
}

/// Whose word it is that tells what lives on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Word {
    /// The node's own, complete.
    Report,
    /// An administrator's: the node is empty, or gone.
    Admin,
    /// The leader's: a recovery in place has waited long enough. The silent nodes keep all that they have.
    Timeout,
    /// One sandbox of a node that alone is ahead of the ledger. It takes nothing from another node.
    Outvoted,
}

stored! {
    /// A sandbox that lives on a node, as the node sees it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Live {
        /// The attachment by which the node knows it.
        pub key: AttachmentKey = 1,
        pub boot: BootId = 2,
        /// When its shim started, boot-time clock, ms.
        pub invoked_at_ms: u64 = 3,
        /// The pod that it runs.
        pub pod: PodIdentity = 4,
        /// On which ENI; none on a routed network.
        pub eni: Option<EniId> = 5,
        /// What it uses, IPv4 first.
        pub addresses: Vec<IpAddr> = 6,
        /// None if the agent is of an older release.
        pub bind: Option<ReportedBind> = 310 => late,
    }
}

/// Every name of [`Command::name`].
pub const NAMES: &[&str] = &[
    "create-vswitch",
    "delete-vswitch",
    "register-node",
    "remove-node",
    "create-claim",
    "delete-claim",
    "stock",
    "reclaim",
    "bind",
    "release",
    "expire",
    "register-member",
    "remove-member",
    "set-cluster-version",
    "repair",
    "rehearse",
    "recover",
    "confirm-node",
    "begin-job",
    "advance-job",
    "note-foreign",
    "note-cloud",
    "set-node-pool",
    "delete-node-pool",
    "set-vswitch",
    "set-pod-networking",
    "delete-pod-networking",
    "open-session",
    "expire-session",
    "set-claim-template",
    "delete-claim-template",
    "extend-claim",
    "transfer-claim",
    "move-claim",
    "lend",
    "bind-all",
    "import",
    "describe-claim",
    "note-vswitch",
    "set-quota",
    "set-fence",
    "set-node-endpoint",
    "set-node-identity",
    "set-node-uid",
    "refuse-boot",
    "forget",
    "note-clock-step",
    "set-egress",
    "set-node-groups",
    "set-revoked",
    "set-node-certificate",
    "note-claim",
    "note-owners",
    "switch-sandbox",
    "withhold",
    "adopt-eni",
    "recover-eni",
    "set-bgp-peer",
    "delete-bgp-peer",
    "acknowledge",
    "unacknowledge",
];

/// The static text of a command's name, for whoever reads one back.
pub fn cause(name: &str) -> Option<&'static str> {
    NAMES.iter().copied().find(|known| *known == name)
}

// === impl Command ===

impl Command {
    /// Whether a repeated request id asks for the same thing again: the first half of the BLAKE3 of what is hashed of it.
    pub(crate) fn digest(&self) -> [u8; 16] {
        let mut bytes = Vec::with_capacity(256);
        Writer { bytes: &mut bytes }.put(self);
        let mut digest = [0; 16];
        digest.copy_from_slice(&blake3::hash(&bytes).as_bytes()[..16]);
        digest
    }

    /// Its name, as the history has it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateVSwitch(_) => "create-vswitch",
            Self::DeleteVSwitch(_) => "delete-vswitch",
            Self::RegisterNode(_) => "register-node",
            Self::RemoveNode(_) => "remove-node",
            Self::CreateClaim(_) | Self::CreateClaimForAdd(_) => "create-claim",
            Self::DeleteClaim(_) => "delete-claim",
            Self::Stock(_) => "stock",
            Self::Reclaim(_) => "reclaim",
            Self::Bind(_) | Self::BindLent(_) | Self::Adopt(_) => "bind",
            Self::Release(_) => "release",
            Self::Expire(_) => "expire",
            Self::RegisterMember(_) => "register-member",
            Self::RemoveMember(_) => "remove-member",
            Self::SetClusterVersion(_) => "set-cluster-version",
            Self::Repair(_) => "repair",
            Self::Rehearse(_) => "rehearse",
            Self::Recover(_) => "recover",
            Self::ConfirmNode(_) => "confirm-node",
            Self::BeginJob(_) => "begin-job",
            Self::AdvanceJob(_) => "advance-job",
            Self::NoteCloud(_) => "note-cloud",
            Self::NoteForeign(_) => "note-foreign",
            Self::Withhold(_) => "withhold",
            Self::AdoptEni(_) => "adopt-eni",
            Self::RecoverEni(_) => "recover-eni",
            Self::SetNodePool(_) => "set-node-pool",
            Self::DeleteNodePool(_) => "delete-node-pool",
            Self::SetVSwitch(_) => "set-vswitch",
            Self::NoteVSwitch(_) => "note-vswitch",
            Self::SetQuota(_) => "set-quota",
            Self::SetPodNetworking(_) => "set-pod-networking",
            Self::DeletePodNetworking(_) => "delete-pod-networking",
            Self::OpenSession(_) => "open-session",
            Self::ExpireSession(_) => "expire-session",
            Self::SetFence(_) => "set-fence",
            Self::SetNodeEndpoint(_) => "set-node-endpoint",
            Self::SetNodeGroups(_) => "set-node-groups",
            Self::SetNodeIdentity(_) => "set-node-identity",
            Self::RefuseBoot(_) => "refuse-boot",
            Self::Forget(_) => "forget",
            Self::NoteClockStep(_) => "note-clock-step",
            Self::SetEgress(_) => "set-egress",
            Self::SetNodeUid(_) => "set-node-uid",
            Self::SetRevoked(_) => "set-revoked",
            Self::SetNodeCertificate(_) => "set-node-certificate",
            Self::SetClaimTemplate(_) => "set-claim-template",
            Self::DeleteClaimTemplate(_) => "delete-claim-template",
            Self::ExtendClaim(_) => "extend-claim",
            Self::TransferClaim(_) => "transfer-claim",
            Self::MoveClaim(_) => "move-claim",
            Self::NoteClaim(_) => "note-claim",
            Self::NoteOwners(_) => "note-owners",
            Self::SwitchSandbox(_) => "switch-sandbox",
            Self::Lend(_) => "lend",
            Self::Acknowledge(_) => "acknowledge",
            Self::Unacknowledge(_) => "unacknowledge",
            Self::SetBgpPeer(_) => "set-bgp-peer",
            Self::DeleteBgpPeer(_) => "delete-bgp-peer",
            // Its groups are its binds', and say so.
            Self::BindAll(_) => "bind-all",
            Self::Import(_) => "import",
            Self::DescribeClaim(_) => "describe-claim",
        }
    }

    /// The bind, if it is an ADD that a leader has decided; of several the first.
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
    /// Every one. The log numbers them as they stand here: new ones come last.
    pub const ALL: [Self; 3] = [Self::AsKnown, Self::Withheld, Self::Given];
}

// === impl Word ===

impl Word {
    /// Every one. The log numbers them as they stand here: new ones come last.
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

// What is hashed in a way of its own, as with rows.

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
