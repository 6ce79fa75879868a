//! Changes of rows, and the records of a snapshot. Each kind of row is named once, in the table below.

use super::{
    Acknowledgement, AddressState, Allocation, BgpPeer, Claim, ClaimTemplate, Cluster, Eni,
    Identity, Job, Member, Node, NodePool, PodNetworking, Quota, Recovery, RequestResult, Session,
    Stray, Tombstone, VSwitch,
};
use crate::id::*;
use crate::ledger::SnapshotHeader;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

/// Each line: what it is, its row by what names it, then its numbers: in a change, hashed there, in a snapshot, hashed there.
macro_rules! kinds {
    ($(
        $(#[$doc:meta])*
        $kind:ident($row:ty) by { $($key:ident: $id:ty = $at:literal),* } $before:literal $after:literal,
        changed $change:literal hashed $changed:literal, recorded $record:literal hashed $recorded:literal;
    )*) => {
        stored! {
            /// One row, before and after; an absent side means that the row is not there.
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum Change {
                /// An address of a vSwitch.
                Address {
                    vswitch: VSwitchId = 1,
                    /// The address whose state changed.
                    address: IpAddr = 2,
                    /// Absent = it was not there.
                    before: Option<AddressState> = 3,
                    /// Absent = it is not there any more.
                    after: Option<AddressState> = 4,
                } = 1 hashed 0,
                /// The cluster's own row.
                Cluster {
                    /// As it was.
                    before: Cluster = 1,
                    after: Cluster = 2,
                } = 9 hashed 8,
                /// Whether a node owes a report in the recovery that is open.
                OwedReport {
                    /// The node that owes the report, or no longer does.
                    node: NodeId = 1,
                    /// Whether it owed one before the change.
                    before: bool = 2,
                    /// Whether it owes one after the change.
                    after: bool = 3,
                } = 11 hashed 10,
                $($(#[$doc])* $kind {
                    $(
                        /// The key of the row that changed.
                        $key: $id = $at,
                    )*
                    /// Absent = it was not there.
                    before: Option<$row> = $before,
                    /// Absent = it is not there any more.
                    after: Option<$row> = $after,
                } = $change hashed $changed,)*
            }
        }

        stored! {
            /// One row of a snapshot.
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum Record {
                /// The first, and only once.
                Header(header: SnapshotHeader) = 1 hashed 0,
                /// An address; never-used ones have none.
                Address {
                    vswitch: VSwitchId = 1,
                    /// The address that has this state.
                    address: IpAddr = 2,
                    state: AddressState = 3,
                } = 4 hashed 6,
                /// The cluster's own row; once, from state version 2 on.
                Cluster(row: Cluster) = 10 hashed 9,
                /// An allocation that also stands for the records of its addresses; from state version 5 on.
                Bound(row: Arc<Allocation>) = 31 hashed 31,
                $($(#[$doc])* $kind(row: $row) = $record hashed $recorded,)*
            }
        }

        impl Change {
            /// The change that brings a record's row into a ledger without it; none = it is not one row.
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

            /// The same row without its values, which tells it from all other rows.
            pub(crate) fn key(&self) -> Self {
                let mut key = self.clone();
                match &mut key {
                    Self::Address { after, .. } => *after = None,
                    Self::Cluster { after, .. } => *after = Cluster::default(),
                    Self::OwedReport { .. } => {}
                    $(Self::$kind { after, .. } => *after = None,)*
                }
                key
            }

            /// This change, starting from the value that an earlier change of the same row has left.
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
    /// A replica.
    Member(Arc<Member>) by { id: MemberId = 1 } 2 3,
        changed 8 hashed 7, recorded 9 hashed 3;
    /// The last recovery: it begins or closes. In a snapshot several if it waits for many nodes, each with some of them.
    Recovery(Arc<Recovery>) by {} 1 2,
        changed 10 hashed 9, recorded 11 hashed 10;
    /// A stray sandbox.
    Stray(Arc<Stray>) by { node: NodeId = 1, key: Arc<AttachmentKey> = 2 } 3 4,
        changed 12 hashed 11, recorded 12 hashed 11;
    /// An ENI of ours.
    Eni(Arc<Eni>) by { number: EniNumber = 1 } 2 3,
        changed 13 hashed 12, recorded 13 hashed 12;
    /// A job of cloud calls.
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
    /// A caller's identity.
    Identity(Arc<Identity>) by { name: Principal = 1 } 2 3,
        changed 40 hashed 40, recorded 40 hashed 40;
    /// A finding that an administrator accepts.
    Acknowledgement(Arc<Acknowledgement>) by { finding: FindingId = 1 } 2 3,
        changed 560 hashed 56, recorded 560 hashed 56;
    /// A router to which nodes announce addresses.
    BgpPeer(Arc<BgpPeer>) by { name: BgpPeerName = 1 } 2 3,
        changed 480 hashed 48, recorded 480 hashed 48;
}
