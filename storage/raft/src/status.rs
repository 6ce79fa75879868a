//! The types in which a replica reports its role, its progress through the log, and the progress of
//! the other members.

use crate::log_store::{Membership, SnapshotMeta};

/// The unique id of a data directory, generated when the directory is created. Other members use it
/// to notice when a member's directory has been wiped, or replaced with a copy of another member's
/// directory.
pub type StoreId = [u8; 16];

/// The identity of the peer that sent some messages, taken from the connection's handshake and
/// certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sender {
    pub member: u64,
    /// The id of the sender's store (its data directory).
    pub store: StoreId,
}

/// A member's current state in raft: follower, candidate or leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RoleKind {
    /// The member follows a leader, or is waiting for one.
    #[default]
    Follower,
    /// The member is asking the others for votes or pre-votes.
    Candidate,
    Leader,
}

/// This replica's role in the cluster, and its view of who the leader is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The replica's current raft term.
    pub term: u64,
    /// Whether this member is a follower, a candidate or the leader.
    pub kind: RoleKind,
    /// The id of the current term's leader, or `None` if it is unknown.
    pub leader: Option<u64>,
    /// True if this member is the leader and may serve requests. A new leader is ready once it has
    /// applied an entry of its own term. If the process stalls, the leader is not ready again until
    /// a quorum has confirmed its leadership.
    pub ready: bool,
}

/// A replica's progress and counters, for status pages and metrics.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub member: u64,
    /// The replica's role, its term and the leader that it knows of.
    pub role: Role,
    /// The highest log index known to be committed.
    pub commit: u64,
    /// The index of the last entry applied to the state machine.
    pub applied: u64,
    /// The index of the oldest entry that is still in the log.
    pub first_index: u64,
    /// The index of the newest entry in the log, which may not be durable yet.
    pub last_index: u64,
    /// The index up to which the log is durable on this replica's disk.
    pub persisted_index: u64,
    /// The newest complete snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// True while this replica is taking a new snapshot.
    pub is_taking_snapshot: bool,
    /// The index up to which the application has stored the entries' effects durably outside the
    /// log. The log is not compacted beyond it.
    pub durable_elsewhere: u64,
    /// The number of batches that were queued for writing and are not durable yet.
    pub batches_in_flight: usize,
    /// The number of proposals dropped since the process started.
    pub proposals_dropped: u64,
    /// The number of messages from peers that were rejected since the process started.
    pub messages_refused: u64,
    /// The moving average of the time that a durable write takes, or 0 before the first write. The
    /// driver fills this in.
    pub sync_micros: u64,
    /// How long it took to encode this replica's latest snapshot, or 0 if it has taken none since
    /// the process started. The driver fills this in.
    pub snapshot_micros: u64,
    /// The cluster's current voters and learners.
    pub membership: Membership,
    /// The replication progress of each member, sorted by member id. Empty unless this replica is
    /// the leader.
    pub members: Vec<MemberStatus>,
}

/// The leader's view of one member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's id.
    pub member: u64,
    /// The index up to which the member has confirmed that its log is durable and matches the
    /// leader's.
    pub matched: u64,
    /// True if the leader received a message from the member within the last election timeout.
    pub recent_active: bool,
    /// True if the member is a learner, which receives the log but does not vote.
    pub learner: bool,
    /// True while a snapshot is being transferred to the member.
    pub snapshot_under_way: bool,
}

// === impl Role ===

impl Role {
    /// Returns true if this member is the leader.
    pub fn leads(&self) -> bool {
        self.kind == RoleKind::Leader
    }
}
