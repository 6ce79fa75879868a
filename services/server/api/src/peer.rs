//! The traffic between replicas: one lasting stream to each, a separate listener, and the join of a running cluster.
//!
//! Knows nothing of addresses or of what raft's messages say. [`Replica`] is all it needs of what lies behind it.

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
pub(crate) use membership::{Audit, MemberList};
pub use pacer::Pacer;
pub use registry::{LeaderList, Registry, SavedMembers};
pub use snapshots::PeerSnapshots;
pub(crate) use vitals::Vitals;
pub use vitals::VitalsTable;

use berth_domain::id::{Endpoint, MemberId};
use berth_domain::version::VersionRange;
use berth_proto::peer::v1;
use berth_raft::log_store::SnapshotMeta;
use berthd_replica::versions::CannotApply;
use bytes::Bytes;
use std::time::Duration;
use tonic::Status;

/// Where another replica is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub member: MemberId,
    /// Its name, as a certificate has to say it.
    pub name: String,
    /// Its peer endpoint.
    pub endpoint: Endpoint,
}

/// This replica's identity, as it sends it to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalMember {
    pub cluster_id: String,
    pub member: MemberId,
    /// Its store's uuid.
    pub store: [u8; 16],
}

/// What the peers' service needs of its replica. Calls come on the listener's thread and must not block.
#[tonic::async_trait]
pub trait Replica: Send + Sync + 'static {
    /// The member's name if this id is a member and this its store; else why it is turned away.
    fn admit(&self, member: MemberId, store: [u8; 16]) -> Result<String, Rejection>;

    /// Which cluster versions a member's program applies, as it says; refused if the cluster's is not among them.
    fn applies(&self, member: MemberId, versions: VersionRange) -> Result<(), CannotApply>;

    /// Raft messages of one frame, in order. Dropping them is allowed; raft repeats.
    fn receive(&self, from: Greeting, messages: Vec<Bytes>);

    /// How this replica is, for every frame it sends.
    fn vitals(&self) -> Vitals;

    /// How a member says that it is.
    fn heard(&self, from: MemberId, vitals: Vitals);

    /// A stream to this member broke, or could not be opened.
    fn unreachable(&self, to: MemberId);

    /// A member will not hear this replica, or is none by this one's ledger: one of the two was removed, or is behind, and
    /// the leader knows.
    fn disagrees(&self);

    /// The newest snapshot at or above an index.
    async fn snapshot(&self, index: u64) -> Result<SnapshotMeta, Status>;

    /// Some chunks, for member `to`, of a snapshot that [`Self::snapshot`] named; gone if a newer one took its place.
    async fn snapshot_chunks(
        &self,
        to: MemberId,
        index: u64,
        numbers: &[u32],
    ) -> Result<Vec<Bytes>, Status>;

    /// Encoded event groups after a revision, gap-free; none once `until` was reached. Bounded by the callee.
    async fn history(&self, after: u64, until: u64) -> Result<Vec<(u64, Bytes)>, Status>;

    /// The oldest revision that the history here keeps.
    fn oldest_revision(&self) -> u64;

    /// A new member asks to take part.
    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status>;
}

/// One frame: raft messages of up to 2 MiB each, packed until there is a MiB; snapshots go in chunks of 60 KiB.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A link, a snapshot, a history and a few calls: more is a mistake.
pub const STREAMS_PER_CONNECTION: u32 = 16;
/// A partition that heals without a packet lost at its end would never be noticed without them.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// See [`KEEPALIVE_INTERVAL`]; a stalled disk or a busy core is no dead peer.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
#[cfg(test)]
mod tests;
