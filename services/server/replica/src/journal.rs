//! The journal packs the commands of all actors into raft entries, and returns each command's
//! outcome to its proposer.
//!
//! Commands are committed in batches: all commands in the journal's mailbox go into one entry.
//! While [`state::ENTRIES_MAX`] entries are in flight, further commands wait, which makes the next
//! entry larger. The journal recognizes its own entries by the process's boot UUID and the batch
//! number, never by log index.
//!
//! Entries reach the log in batch order, so commands are decided in the order in which they were
//! proposed. If raft temporarily rejects an entry, later entries wait until it has been retried.
//! But if a later entry has already been passed to raft, a retry would break the order. The
//! rejected entry's commands then fail instead.

mod clock;
pub(crate) mod state;
mod steps;
mod wall;

#[cfg(test)]
mod tests;

pub use clock::LedgerClock;
pub use state::{Committed, Limits, Propose};
pub use steps::StepDetector;
pub use wall::SteadyClock;

use crate::codec::decode_entry;
use crate::failure::Failure;
use berth_actors::{Actor, Context, Handler};
use berth_domain::outcome::Answer;
use berth_domain::version::ClusterVersion;
use berth_raft::replica::output::DropReason;
use bytes::Bytes;
use state::JournalState;
use std::fmt;

/// If raft could not accept an entry, the journal waits this long before it proposes the entry
/// again.
const OFFER_AGAIN_AFTER_MS: u64 = 5;

/// A function that passes an encoded entry to raft. It returns false if raft's inbox is full.
pub type Offer = Box<dyn Fn(Bytes) -> bool>;
/// A function that returns the wall-clock time, in milliseconds since 1970.
pub type WallClock = std::sync::Arc<dyn Fn() -> u64 + Send + Sync>;

/// The actor that batches commands into raft entries, and returns each command's outcome to its
/// proposer.
pub struct Journal {
    state: JournalState,
    offer: Offer,
    wall: WallClock,
    flush_is_due: bool,
    /// The batch that raft could not accept, if any. It is proposed again before any later batch is
    /// proposed.
    retry_batch: Option<u64>,
}

/// Notifies the journal that this replica has become the leader and may propose entries.
#[derive(Clone, Copy, Debug)]
pub struct Begin {
    pub clock: LedgerClock,
    pub version: ClusterVersion,
    pub steps: StepDetector,
}

/// Makes the journal read the wall clock, so that it records a clock jump even while no commands
/// are queued.
#[derive(Clone, Copy, Debug)]
pub struct ReadClock;

/// Notifies the journal that the cluster version has risen.
#[derive(Clone, Copy, Debug)]
pub struct VersionRaised(pub ClusterVersion);

/// Notifies the journal that this replica has lost the leadership.
#[derive(Clone, Copy, Debug)]
pub struct LeadershipLost;

/// Delivers the outcomes of raft entries to the journal, in the order in which raft reported them.
#[derive(Debug)]
pub struct EntryOutcomes(pub Vec<EntryOutcome>);

/// The outcome of one raft entry: it was applied, or raft dropped it.
#[derive(Debug)]
pub enum EntryOutcome {
    Applied {
        /// Identifies the leader process that proposed the entry. It is a UUID that the process
        /// generated when it started.
        leader_boot: [u8; 16],
        batch: u64,
        /// The entry's index in the raft log.
        index: u64,
        /// The result of each command in the entry, in order.
        answers: Vec<Answer>,
    },
    /// Raft rejected the entry, which is guaranteed to have no effect.
    Dropped {
        /// The encoded entry that was rejected.
        data: Bytes,
        reason: DropReason,
    },
}

struct Flush;

/// The current lengths of the journal's queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The number of commands that have not been packed into a raft entry yet.
    pub queued: usize,
    /// The number of entries that were proposed and have no outcome yet.
    pub under_way: usize,
}

// === impl Journal ===

impl Journal {
    /// Creates the journal. `boot` is the UUID of this start of the process, by which the journal
    /// recognizes its own entries.
    pub fn new(boot: [u8; 16], offer: Offer, wall: WallClock) -> Self {
        Self {
            state: JournalState::new(boot),
            offer,
            wall,
            flush_is_due: false,
            retry_batch: None,
        }
    }

    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.state = self.state.with_limits(limits);
        self
    }

    fn flush(&mut self, context: &mut Context<Self>) {
        while self.retry_batch.is_none()
            && let Some((batch, data)) = self.state.pack(context.now_ms(), (self.wall)())
        {
            self.offer(batch, data, context);
        }
    }

    fn offer(&mut self, batch: u64, data: Bytes, context: &mut Context<Self>) {
        if !(self.offer)(data) {
            self.offer_later(batch, context);
        }
    }

    fn offer_later(&mut self, batch: u64, context: &mut Context<Self>) {
        self.retry_batch = Some(batch);
        context.run_later(OFFER_AGAIN_AFTER_MS, move |journal, context| {
            if journal.retry_batch == Some(batch) {
                journal.retry_batch = None;
            }
            if let Some(data) = journal.state.next_retry(batch) {
                journal.offer(batch, data, context);
            }
            journal.flush_soon(context);
        });
    }

    /// Schedules the packing of the queued commands. The `Flush` message goes to the back of the
    /// mailbox, so that all commands already in the mailbox share one entry.
    fn flush_soon(&mut self, context: &mut Context<Self>) {
        if !self.flush_is_due && self.state.queued() > 0 {
            self.flush_is_due = true;
            context.address().deliver(Flush);
        }
    }

    fn dropped(&mut self, data: &[u8], reason: DropReason, context: &mut Context<Self>) {
        let entry = match decode_entry(data) {
            Ok(entry) => entry,
            Err(error) => {
                tracing::error!(%error, "raft rejected a batch of changes that this server cannot decode, so it cannot report the failure to the clients; this is a bug, \
                     please report it");
                return;
            }
        };
        let failure = match reason {
            DropReason::NotReady | DropReason::Busy if self.state.is_last(entry.batch) => {
                return self.offer_later(entry.batch, context);
            }
            DropReason::NotReady | DropReason::Busy => state::raft_busy(),
            DropReason::NotLeader | DropReason::Stopping => state::not_leader(),
            DropReason::TransferUnderWay => Failure::Unavailable {
                reason: "leadership is being transferred to another server; try again".into(),
            },
            DropReason::TooLarge => Failure::Unavailable {
                reason: reason.to_string(),
            },
        };
        self.state.fail(entry.batch, &failure);
    }
}

impl Actor for Journal {
    type Observation = Observation;

    fn observe(&self) -> Observation {
        Observation {
            queued: self.state.queued(),
            under_way: self.state.under_way(),
        }
    }
}

impl Handler<Propose> for Journal {
    fn handle(&mut self, propose: Propose, context: &mut Context<Self>) {
        self.state.propose(propose);
        self.flush_soon(context);
    }
}

impl Handler<Flush> for Journal {
    fn handle(&mut self, _: Flush, context: &mut Context<Self>) {
        self.flush_is_due = false;
        self.flush(context);
    }
}

impl Handler<EntryOutcomes> for Journal {
    fn handle(&mut self, EntryOutcomes(settled): EntryOutcomes, context: &mut Context<Self>) {
        for settled in settled {
            match settled {
                EntryOutcome::Applied {
                    leader_boot,
                    batch,
                    index,
                    answers,
                } => self.state.applied(leader_boot, batch, index, answers),
                EntryOutcome::Dropped { data, reason } => self.dropped(&data, reason, context),
            }
        }
        self.flush_soon(context);
    }
}

impl Handler<Begin> for Journal {
    fn handle(&mut self, begin: Begin, _: &mut Context<Self>) {
        self.state.begin(begin.clock, begin.version);
        self.state.steps = begin.steps;
    }
}

impl Handler<ReadClock> for Journal {
    fn handle(&mut self, _: ReadClock, context: &mut Context<Self>) {
        self.flush(context);
    }
}

impl Handler<VersionRaised> for Journal {
    fn handle(&mut self, VersionRaised(version): VersionRaised, _: &mut Context<Self>) {
        self.state.raise_version(version);
    }
}

impl Handler<LeadershipLost> for Journal {
    fn handle(&mut self, _: LeadershipLost, _: &mut Context<Self>) {
        self.state.fail_all_pending();
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Journal")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}
