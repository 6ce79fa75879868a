//! The traffic between replicas. Each replica keeps one long-lived stream to every other one, and
//! accepts theirs on a separate listener. This module also lets a new member join a running
//! cluster.
//!
//! It does not interpret raft's messages or deal with pod addresses. It reaches the rest of the
//! server only through the [`Replica`] trait.

mod announce;
mod dialer;
pub(crate) mod exchange;
mod greeting;
mod histories;
pub mod join;
mod link;
mod links;
mod local_replica;
mod membership;
mod pacer;
mod registry;
pub mod slow_disk;
mod snapshots;
mod vitals;

pub use announce::{Announcement, REMIND_EVERY, Refused};
pub use dialer::Dialer;
pub(crate) use dialer::Unreachable;
pub(crate) use greeting::{Greeting, Rejection};
pub use histories::PeerHistories;
pub use links::Links;
pub use local_replica::LocalReplica;
pub use membership::Membership;
pub use membership::{Audit, MemberList};
pub use pacer::Pacer;
pub use registry::{LeaderList, Registry, SavedMembers};
pub use snapshots::PeerSnapshots;
pub use vitals::Vitals;
pub use vitals::VitalsTable;

use berth_domain::id::{Endpoint, MemberId};
use berth_domain::version::VersionRange;
use berth_proto::peer::v1;
use berth_raft::log_store::SnapshotMeta;
use berthd_replica::versions::CannotApply;
use bytes::Bytes;
use std::time::Duration;
use tonic::Status;

/// Identifies another replica, and the endpoint at which it can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub member: MemberId,
    /// The replica's name, which its certificate must match.
    pub name: String,
    /// The endpoint on which the replica accepts connections from other replicas.
    pub endpoint: Endpoint,
}

/// This replica's identity, which it sends to the other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalMember {
    pub cluster_id: String,
    pub member: MemberId,
    /// The UUID of this replica's data directory.
    pub store: [u8; 16],
}

/// The interface through which the peer service accesses the local replica. Its methods are called
/// on the listener's thread, so they must not block.
#[tonic::async_trait]
pub trait Replica: Send + Sync + 'static {
    /// Checks that `member` belongs to the cluster and that `store` is its data directory's UUID.
    /// Returns the member's name, or the reason for rejecting it.
    fn admit(&self, member: MemberId, store: [u8; 16]) -> Result<String, Rejection>;

    /// Records which cluster versions a member supports. Returns an error if the current cluster
    /// version is not among them.
    fn record_versions(&self, member: MemberId, versions: VersionRange) -> Result<(), CannotApply>;

    /// Delivers the raft messages of one frame, in order. The implementation may drop them, because
    /// raft retransmits.
    fn receive(&self, from: Greeting, messages: Vec<Bytes>);

    /// Returns this replica's health data, such as its disk latency, which is sent with every
    /// frame.
    fn vitals(&self) -> Vitals;

    /// Records the health data that another member has sent with a frame.
    fn record_vitals(&self, from: MemberId, vitals: Vitals);

    /// Reports that the stream to this member has broken, or could not be opened.
    fn unreachable(&self, to: MemberId);

    /// Reports that this replica has rejected another one as not being a member, or was rejected by
    /// it. Either one of the two was removed from the cluster, or one has an outdated member list.
    /// The leader must be asked which it is.
    fn report_membership_conflict(&self);

    /// Returns the metadata of the newest snapshot, provided that its log index is at least
    /// `index`.
    async fn snapshot(&self, index: u64) -> Result<SnapshotMeta, Status>;

    /// Reads the chunks with these numbers from the snapshot that [`Self::snapshot`] returned, to
    /// send them to member `to`. Fails if a newer snapshot has replaced it.
    async fn snapshot_chunks(
        &self,
        to: MemberId,
        index: u64,
        numbers: &[u32],
    ) -> Result<Vec<Bytes>, Status>;

    /// Returns the next batch of encoded event groups from the history, starting after revision
    /// `after` and skipping none. Returns an empty list once `until` is reached. The implementation
    /// chooses the size of the batch.
    async fn history(&self, after: u64, until: u64) -> Result<Vec<(u64, Bytes)>, Status>;

    /// Returns the oldest revision that this replica's history still contains.
    fn oldest_revision(&self) -> u64;

    /// Handles a server's request to join the cluster.
    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status>;
}

/// The maximum size of a message between replicas. The largest messages are frames of raft
/// messages. A frame is filled until it reaches 1 MiB, and its last raft message can add up to 2
/// MiB. Snapshots are sent in chunks of only 60 KiB.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum number of concurrent streams on a connection between replicas. Normal use needs only
/// one for raft messages, one for a snapshot, one for the history, and a few calls.
pub const STREAMS_PER_CONNECTION: u32 = 16;
/// How often a keepalive ping is sent on a connection between replicas. Without pings, a connection
/// that a network partition has broken might never be detected as dead.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for the reply to a keepalive ping. It is long enough that a stalled disk or a
/// busy CPU does not make a replica look dead.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
#[cfg(test)]
mod tests;
