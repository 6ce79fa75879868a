//! The inputs that a replica can receive, such as ticks, messages and proposals.

use crate::log_store::SnapshotMeta;
use crate::status::{Sender, StoreId};
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Debug)]
pub enum Input {
    /// One tick of raft's logical clock has passed.
    Tick,
    /// The driver stalled for at least an election timeout. A leader must confirm its leadership
    /// with a quorum before it serves again.
    Paused,
    /// Messages received from a peer, in the order in which they were sent.
    Messages {
        /// The sender's identity, as established by the connection.
        from: Sender,
        /// The raft-rs messages, encoded as protobuf.
        messages: Vec<Bytes>,
    },
    /// A proposal to append this data to the log. A rejected proposal produces `Output::Dropped`.
    /// An accepted one produces no output until it is applied.
    Propose(Bytes),
    /// Starts a linearizable read with the given id. The result is `Output::ReadReady` or
    /// `Output::ReadRefused` with the same id.
    Read(u64),
    /// The batch with this number and all earlier batches are durable.
    Persisted(u64),
    /// A request to transfer the leadership to another voter.
    Transfer {
        /// The request id, which is returned in `Output::Transferred`.
        id: u64,
        /// The member that should become the leader. `None` selects the responsive voter with the
        /// most up-to-date log.
        to: Option<u64>,
    },
    /// A request to change the cluster's membership.
    Change {
        /// The request id, which is returned in `Output::MembershipChanged` or
        /// `Output::ChangeRefused`.
        id: u64,
        change: Change,
    },
    /// Maps each member to the id of the data directory (store) that it is registered with. From
    /// now on, a member's messages are dropped if the sender uses a different data directory.
    KnownStores(BTreeMap<u64, StoreId>),
    /// The application has durably stored the effects of all entries up to this index outside the
    /// log. The log is not compacted beyond this index.
    DurableElsewhere(u64),
    /// The last message to this member could not be delivered.
    Unreachable(u64),
    /// The snapshot requested by `Output::TakeSnapshot` has been encoded, and its chunks are in the
    /// store.
    SnapshotTaken(SnapshotMeta),
    /// The snapshot requested by `Output::FetchSnapshot` has been downloaded. Its checksum is
    /// correct, and its chunks are in the store.
    SnapshotArrived {
        /// The snapshot's metadata, such as its index and membership.
        meta: SnapshotMeta,
        /// All chunks of the snapshot, in order.
        chunks: Vec<Bytes>,
    },
    /// The download requested by `Output::FetchSnapshot` failed. The leader will offer a snapshot
    /// again.
    SnapshotFailed { index: u64 },
    /// A member has requested a chunk of this replica's snapshot, which shows that its download is
    /// still making progress.
    SnapshotServing {
        /// The member that is downloading the snapshot.
        to: u64,
    },
}

/// A change to the cluster's membership. Only one change may be in progress at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, which receives the log but does not vote. Every member that joins starts as
    /// a learner.
    AddLearner {
        /// The new member's id, which must never have been used before.
        member: u64,
    },
    /// Promotes a learner to a voter. The learner must have caught up with the log. Another member
    /// can be removed in the same step.
    Promote {
        /// The id of the learner to promote.
        member: u64,
        /// The member to remove in the same step, if any.
        replaces: Option<u64>,
    },
    /// Removes a member permanently. Its id is never used again.
    Remove {
        /// The id of the member to remove.
        member: u64,
        /// If true, skips the check that the cluster keeps a quorum. That check requires that a
        /// majority of the remaining voters have responded recently.
        forced: bool,
    },
}
