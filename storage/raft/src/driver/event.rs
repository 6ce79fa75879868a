//! The events that the driver reports to the application. The raft thread delivers them in batches.

use crate::log_store::Membership;
use crate::replica::Fatal;
use crate::replica::output::DropReason;
use crate::state_machine::StateMachine;
use crate::status::Role;
use bytes::Bytes;

/// The callback that receives the replica's events, one batch at a time. It runs on the raft
/// thread, so it must never block. It gets each applied entry before a linearizable read can see
/// that entry.
pub type Sink<M> = Box<dyn FnMut(Vec<Event<M>>) + Send>;

pub enum Event<M: StateMachine> {
    /// A log entry was applied to the state machine. After a restart, all entries after the newest
    /// snapshot are reported again, in order.
    Applied {
        /// The entry's index in the raft log. Indexes increase from event to event, but may have
        /// gaps, because raft's internal entries are not reported.
        index: u64,
        term: u64,
        /// The result that the state machine returned for the entry.
        effect: M::Effect,
    },
    /// This replica's role has changed: there is a different leader, or this leader has started or
    /// stopped serving requests. When a replica loses the leadership, the outcome of its pending
    /// proposals is unknown.
    Role(Role),
    /// A proposal was rejected, and is guaranteed never to take effect.
    Dropped {
        /// The data that was proposed.
        data: Bytes,
        reason: DropReason,
    },
    /// The set of voters and learners changed.
    MembershipChanged {
        /// The index of the log entry or snapshot that changed the membership.
        index: u64,
        /// The membership after the change.
        membership: Membership,
    },
    /// A snapshot from the leader has replaced the content of the state machine. No `Applied`
    /// events are sent for the entries that reached this replica only through the snapshot.
    SnapshotInstalled {
        /// The index of the last log entry that the snapshot covers.
        index: u64,
    },
    /// The raft thread has ended. This is always the last event.
    Stopped(Stopped),
}

/// Why the raft thread ended.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    #[error("the server was shut down")]
    Shutdown,
    /// This replica was removed from the cluster. Its data directory cannot be used any more.
    #[error(
        "this member was removed from the cluster; start it with --rejoin to join as a new member, or leave it stopped"
    )]
    Removed,
    /// The replica hit an unrecoverable error, and the process must stop.
    #[error("fatal replication error")]
    Fatal(#[source] Fatal),
}
