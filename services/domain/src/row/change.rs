//! Defines `Change` (one row before and after a command) and `Record` (one row in a snapshot). Both
//! are generated from the table of row kinds at the end of this file.

use super::{
    Acknowledgement, AddressState, Allocation, BgpPeer, BlocksChange, Claim, ClaimTemplate,
    Cluster, Earmark, Eni, Identity, Job, Member, Node, NodePool, PodNetworking, Quota, Recovery,
    Reporter, RequestResult, Session, Stray, Tombstone, VSwitch,
};
use crate::id::*;
use crate::ledger::SnapshotHeader;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

/// Generates the `Change` and `Record` enums from a table. Each entry of the table has these parts:
/// - the variant's name and its row type,
/// - the key fields, after `by`,
/// - the field numbers of `before` and `after`,
/// - the numbers that identify the `Change` variant in storage and in the hash, after `changed`,
/// - the same two numbers for the `Record` variant, after `recorded`.
macro_rules! kinds {
    ($(
        $(#[$doc:meta])*
        $kind:ident($row:ty) by { $($key:ident: $id:ty = $at:literal),* } $before:literal $after:literal,
        changed $change:literal hashed $changed:literal, recorded $record:literal hashed $recorded:literal;
    )*) => {
        stored! {
            /// A change of one row, with its value before and after. `None` means that the row does
            /// not exist.
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum Change {
                /// A change of an address's state.
                Address {
                    vswitch: VSwitchId = 1,
                    /// The address whose state changed.
                    address: IpAddr = 2,
                    /// The previous state, or `None` if the address had no row.
                    before: Option<AddressState> = 3,
                    /// The new state, or `None` if the address's row is removed.
                    after: Option<AddressState> = 4,
                } = 1 hashed 0,
                /// A change of the row with the cluster-wide state.
                Cluster {
                    /// The row before the change.
                    before: Cluster = 1,
                    after: Cluster = 2,
                } = 9 hashed 8,
                /// A change to the set of nodes that must still report their running pods after a
                /// recovery. One node is added to the set or removed from it.
                OwedReport {
                    /// The node that is added or removed.
                    node: NodeId = 1,
                    /// Whether the node's report was outstanding before the change.
                    before: bool = 2,
                    /// Whether the node's report is outstanding after the change.
                    after: bool = 3,
                } = 11 hashed 10,
                /// A change to some of an egress claim's port blocks. The rest of the claim is not
                /// stored.
                PortBlocks(change: Arc<BlocksChange>) = 594 hashed 194,
                $($(#[$doc])* $kind {
                    $(
                        /// The key of the row that changed.
                        $key: $id = $at,
                    )*
                    /// The row before the change, or `None` if the change creates it.
                    before: Option<$row> = $before,
                    /// The row after the change, or `None` if the change deletes it.
                    after: Option<$row> = $after,
                } = $change hashed $changed,)*
            }
        }

        stored! {
            /// One row of a snapshot.
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum Record {
                /// The snapshot's header. It is the first record, and appears only once.
                Header(header: SnapshotHeader) = 1 hashed 0,
                /// The state of an address. Addresses that were never used have no record.
                Address {
                    vswitch: VSwitchId = 1,
                    /// The address that has this state.
                    address: IpAddr = 2,
                    state: AddressState = 3,
                } = 4 hashed 6,
                /// The row with the cluster-wide state. It appears once, in snapshots of state
                /// version 2 or later.
                Cluster(row: Cluster) = 10 hashed 9,
                /// An allocation that also implies the state of its addresses: they are bound to
                /// it. These addresses need no `Address` records. Used from state version 5 on.
                Bound(row: Arc<Allocation>) = 31 hashed 31,
                $($(#[$doc])* $kind(row: $row) = $record hashed $recorded,)*
            }
        }

        impl Change {
            /// Converts a snapshot record into the change that inserts its row. Returns `None` for
            /// the header and for `Record::Bound`, which do not correspond to exactly one row.
            pub(crate) fn of_record(record: Record) -> Option<Self> {
                Some(match record {
                    Record::Header(_) | Record::Bound(_) => return None,
                    Record::Address {
                        vswitch,
                        address,
                        state,
                    } => Self::address(vswitch, address, None, Some(state)),
                    Record::Cluster(after) => Self::Cluster {
                        before: Cluster::default(),
                        after,
                    },
                    $(Record::$kind(row) => Self::$kind {
                        $($key: row.$key.to_owned(),)*
                        before: None,
                        after: Some(row),
                    },)*
                })
            }

            /// Returns a copy of the change with its `after` value cleared. For a change that
            /// creates a row, only the row's key remains.
            pub(crate) fn key(&self) -> Self {
                let mut key = self.clone();
                match &mut key {
                    Self::Address { after, .. } => *after = None,
                    Self::Cluster { after, .. } => *after = Cluster::default(),
                    Self::OwedReport { .. } | Self::PortBlocks(_) => {}
                    $(Self::$kind { after, .. } => *after = None,)*
                }
                key
            }

            /// Chains two changes of the same row. Returns this change, with `before` set to the
            /// `after` value of `earlier`.
            pub(crate) fn following(mut self, earlier: Self) -> Self {
                match (&mut self, earlier) {
                    (Self::Address { before, .. }, Self::Address { after, .. }) => *before = after,
                    (Self::Cluster { before, .. }, Self::Cluster { after, .. }) => *before = after,
                    $((Self::$kind { before, .. }, Self::$kind { after, .. }) => *before = after,)*
                    _ => {}
                }
                self
            }
        }
    };
}

kinds! {
    Allocation(Arc<Allocation>) by { key: Arc<AttachmentKey> = 1 } 2 3,
        changed 2 hashed 1, recorded 5 hashed 5;
    Claim(Arc<Claim>) by { id: ClaimId = 1 } 2 3,
        changed 3 hashed 2, recorded 6 hashed 4;
    Node(Arc<Node>) by { id: NodeId = 1 } 2 3,
        changed 4 hashed 3, recorded 3 hashed 2;
    VSwitch(Arc<VSwitch>) by { id: VSwitchId = 1 } 2 3,
        changed 5 hashed 4, recorded 2 hashed 1;
    Tombstone(Tombstone) by { key: Arc<AttachmentKey> = 1 } 2 3,
        changed 6 hashed 5, recorded 7 hashed 7;
    Request(Arc<RequestResult>) by { principal: Principal = 1, id: RequestId = 2 } 3 4,
        changed 7 hashed 6, recorded 8 hashed 8;
    /// A server (Raft member) of the cluster.
    Member(Arc<Member>) by { id: MemberId = 1 } 2 3,
        changed 8 hashed 7, recorded 9 hashed 3;
    /// The most recent recovery from a backup. The row changes when a recovery begins or ends. If
    /// the recovery waits for many nodes, a snapshot splits the list of nodes over several records.
    Recovery(Arc<Recovery>) by {} 1 2,
        changed 10 hashed 9, recorded 11 hashed 10;
    /// A running sandbox that a node reported after a recovery, but that the ledger could not
    /// record as an allocation. Such a sandbox is called a stray.
    Stray(Arc<Stray>) by { node: NodeId = 1, key: Arc<AttachmentKey> = 2 } 3 4,
        changed 12 hashed 11, recorded 12 hashed 11;
    /// An ENI that Berth manages.
    Eni(Arc<Eni>) by { number: EniNumber = 1 } 2 3,
        changed 13 hashed 12, recorded 13 hashed 12;
    /// A cloud job, which is a series of cloud API calls for one ENI.
    Job(Arc<Job>) by { id: JobId = 1 } 2 3,
        changed 14 hashed 13, recorded 14 hashed 13;
    NodePool(Arc<NodePool>) by { id: NodePoolId = 1 } 2 3,
        changed 15 hashed 14, recorded 15 hashed 14;
    PodNetworking(Arc<PodNetworking>) by { id: PodNetworkingId = 1 } 2 3,
        changed 16 hashed 15, recorded 16 hashed 15;
    /// The session of a node's agent.
    Session(Arc<Session>) by { node: NodeId = 1 } 2 3,
        changed 20 hashed 20, recorded 20 hashed 20;
    Quota(Arc<Quota>) by { cluster: ClusterName = 1, namespace: Namespace = 2 } 3 4,
        changed 230 hashed 230, recorded 230 hashed 230;
    ClaimTemplate(Arc<ClaimTemplate>) by { name: ClaimTemplateName = 1 } 2 3,
        changed 30 hashed 30, recorded 30 hashed 30;
    /// A caller's identity, with its current certificate and the certificates that were revoked.
    Identity(Arc<Identity>) by { name: Principal = 1 } 2 3,
        changed 40 hashed 40, recorded 40 hashed 40;
    /// An administrator's acknowledgement of a problem that `berthctl check` reports.
    Acknowledgement(Arc<Acknowledgement>) by { finding: FindingId = 1 } 2 3,
        changed 560 hashed 56, recorded 560 hashed 56;
    /// The record of which program reports a Kubernetes cluster's state.
    Reporter(Arc<Reporter>) by { cluster: ClusterName = 1 } 2 3,
        changed 570 hashed 57, recorded 570 hashed 57;
    /// A BGP router to which nodes announce addresses.
    BgpPeer(Arc<BgpPeer>) by { name: BgpPeerName = 1 } 2 3,
        changed 480 hashed 48, recorded 480 hashed 48;
    Earmark(Arc<Earmark>) by { address: IpAddr = 1 } 2 3,
        changed 610 hashed 61, recorded 610 hashed 61;
}
