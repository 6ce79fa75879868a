//! The outputs of a replica: actions for the driver to carry out, and the results of requests. The
//! driver handles them in the order in which they are returned.

use crate::log_store::{Batch, Membership, SnapshotMeta};
use crate::state_machine::StateMachine;
use crate::status::Role;
use bytes::Bytes;

pub enum Output<M: StateMachine> {
    /// Messages to send to member `to` right away. Any state that must be durable before they are
    /// sent has already been written.
    Send {
        to: u64,
        /// The encoded messages for this member, in order.
        messages: Vec<Bytes>,
    },
    /// A batch to write to the store. When it is written, the driver must pass `Input::Persisted`
    /// with its number. Batches must be written in order, but several may be merged into one write.
    Persist {
        /// The batch's sequence number, which increases with each batch.
        number: u64,
        /// The changes to write to the store.
        batch: Batch,
    },
    /// A log entry was applied to the state machine.
    Applied {
        /// The entry's index in the raft log.
        index: u64,
        term: u64,
        /// The result that the state machine returned for the entry.
        effect: M::Effect,
    },
    /// A linearizable read has been confirmed, and may now be served from the state machine.
    ReadReady {
        /// The id that was passed in `Input::Read`.
        id: u64,
        /// The log index that the read had to wait for. The state machine has applied at least this
        /// index.
        index: u64,
    },
    /// This replica cannot serve the linearizable read at the moment.
    ReadRefused {
        /// The id that was passed in `Input::Read`.
        id: u64,
        reason: ReadRefused,
    },
    /// The replica's role, term, known leader or readiness to serve has changed.
    Role(Role),
    /// This replica rejected a proposal, which will never appear in the log.
    Dropped {
        /// The data that was proposed.
        data: Bytes,
        reason: DropReason,
    },
    /// Asks the driver to encode this frozen state and write its chunks to the store. The driver
    /// must then pass `Input::SnapshotTaken`.
    TakeSnapshot(Freeze<M>),
    /// Asks the driver to download a snapshot from member `from` and write its chunks to the store.
    /// The driver must then pass `Input::SnapshotArrived` or `Input::SnapshotFailed`.
    FetchSnapshot { from: u64, meta: SnapshotMeta },
    /// The state machine's content was replaced by a snapshot from the leader.
    SnapshotInstalled {
        /// The index of the last log entry that the snapshot covers.
        index: u64,
    },
    /// The set of voters and learners changed.
    MembershipChanged {
        /// The id of the `Input::Change` that caused the change, if it was requested through this
        /// replica.
        id: Option<u64>,
        /// The index of the log entry or snapshot that changed the membership.
        index: u64,
        /// The membership after the change.
        membership: Membership,
    },
    /// A requested membership change was refused, or its outcome is unknown
    /// (`ChangeRefused::Unknown`).
    ChangeRefused {
        /// The id that was passed in `Input::Change`.
        id: u64,
        reason: ChangeRefused,
    },
    /// A requested leadership transfer has succeeded or failed.
    Transferred {
        /// The id that was passed in `Input::Transfer`.
        id: u64,
        /// The new leader's id, or the reason why the transfer failed.
        result: Result<u64, TransferRefused>,
    },
    /// This member was removed from the cluster. The driver must stop the replica.
    Removed,
}

/// A frozen copy of the state machine, together with the log position that it reflects. A snapshot
/// is encoded from it.
pub struct Freeze<M: StateMachine> {
    /// The frozen copy of the state machine.
    pub image: M::Image,
    /// The index of the last log entry applied to the copy.
    pub index: u64,
    /// The term of the last log entry applied to the copy.
    pub term: u64,
    /// The cluster's voters and learners as of that log entry.
    pub membership: Membership,
}

/// The reason why a linearizable read was refused. The caller should retry at the leader, or after
/// a short delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadRefused {
    /// This replica is not the leader, and only the leader serves reads.
    #[error("this server is not the leader")]
    NotLeader,
    /// This replica is the leader, but has not yet applied an entry of its own term.
    #[error("the newly elected leader is not ready yet; try again")]
    NotReady,
    /// This replica lost the leadership while the read was pending.
    #[error("this server lost leadership")]
    LeadershipLost,
    /// Too many reads are already waiting.
    #[error("too many read requests are queued; try again")]
    Busy,
    /// The replica is shutting down.
    #[error("the server is shutting down")]
    Stopping,
}

/// The reason why a proposal was dropped. A dropped proposal is guaranteed to have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DropReason {
    /// This replica is not the leader, and only the leader accepts proposals.
    #[error("this server is not the leader")]
    NotLeader,
    /// This replica is the leader, but is not ready to serve yet.
    #[error("the newly elected leader is not ready yet; try again")]
    NotReady,
    /// The leadership is being transferred to another member.
    #[error("the leadership is being handed over")]
    TransferUnderWay,
    /// Too many earlier proposals are still uncommitted.
    #[error("too many writes are waiting to be replicated; try again")]
    Busy,
    /// The proposal is larger than the maximum size of a log entry.
    #[error(
        "the change exceeds the limit of {} bytes for a raft log entry",
        crate::options::ENTRY_BYTES_MAX
    )]
    TooLarge,
    /// The replica is shutting down.
    #[error("the server is shutting down")]
    Stopping,
}

/// The reason why a membership change was refused or did not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefused {
    /// This replica is not the leader, and only the leader can change the membership.
    #[error("this server is not the leader")]
    NotLeader,
    /// This replica is the leader, but is not ready to serve yet or is transferring the leadership.
    #[error("the newly elected leader is not ready yet; try again")]
    NotReady,
    /// Another membership change is in progress. Only one is allowed at a time.
    #[error("another change of members is in progress; wait for it to finish")]
    Pending,
    /// The id of the member to add is already in use in the cluster.
    #[error("member {0} is already in the cluster")]
    AlreadyMember(u64),
    /// The request names a member that is not in the cluster.
    #[error("member {0} is not in the cluster; `berthctl member list` shows the members")]
    NotMember(u64),
    /// The member to promote is already a voter.
    #[error("member {0} is already a voter; only a learner can be promoted")]
    AlreadyVoter(u64),
    /// The learner cannot be promoted yet, because it is too far behind or has not responded
    /// recently.
    #[error(
        "member {member} is {lag_entries} log entries behind or has not responded recently; wait until it has caught up"
    )]
    NotCaughtUp {
        /// The id of the learner that was to be promoted.
        member: u64,
        /// How many log entries the learner is behind the leader.
        lag_entries: u64,
    },
    /// The change would remove the leader, which first transfers its leadership. The caller should
    /// repeat the request at the new leader.
    #[error("the leader cannot remove itself and is transferring leadership first; try again")]
    HandingOver,
    /// The change would remove the cluster's last voter.
    #[error("the last voting member cannot be removed; add another member first")]
    LastVoter,
    /// After the removal, too few responsive voters would remain to form a quorum.
    #[error(
        "a majority would need {needed} voters, but only {alive} of the remaining ones have responded recently; start the others, or pass \
         --force to `berthctl member remove`"
    )]
    QuorumAtRisk {
        /// How many of the remaining voters have responded recently.
        alive: usize,
        /// How many voters a quorum would need after the removal.
        needed: usize,
    },
    /// This replica lost the leadership while the change was pending. The change may still take
    /// effect.
    #[error(
        "leadership was lost during the change, which may still take effect; check `berthctl member list` before you try again"
    )]
    Unknown,
    /// The replica is shutting down.
    #[error("the server is shutting down")]
    Stopping,
}

/// The reason why a leadership transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferRefused {
    /// This replica is not the leader, so it has no leadership to transfer.
    #[error("this server is not the leader")]
    NotLeader,
    /// Another leadership transfer is already in progress.
    #[error("a leadership transfer is already in progress; wait for it to finish")]
    Pending,
    /// No other voter has responded recently, so there is no member to transfer the leadership to.
    #[error(
        "no other voting member has responded recently, so none can take over as leader; check the others with `berthctl member list`"
    )]
    NoTarget,
    /// The requested member is not a voter, or is already the leader.
    #[error(
        "member {0} is not a voter, or is already the leader; choose another from `berthctl raft status`"
    )]
    NotVoter(u64),
    /// The chosen member did not become the leader in time.
    #[error(
        "member {0} did not take over as leader in time; check it with `berthctl raft status`, and try again"
    )]
    TimedOut(u64),
    /// The replica is shutting down.
    #[error("the server is shutting down")]
    Stopping,
}

// === impl Output ===

impl<M: StateMachine> Output<M> {
    /// Returns true for messages and disk writes. These should be handed off before entries are
    /// applied, so that the other members and the disk can work in the meantime.
    pub(super) fn is_send_or_persist(&self) -> bool {
        matches!(self, Output::Send { .. } | Output::Persist { .. })
    }
}
