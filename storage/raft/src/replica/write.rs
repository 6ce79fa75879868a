//! Tracks the batches that are being written to disk, and holds back the messages that may only be
//! sent once those batches are durable.

use super::output::Output;
use super::snapshot::DownloadedSnapshot;
use super::{Fatal, Replica, convert};
use crate::log_store::{Batch, HardState, SnapshotMeta};
use crate::options::broken;
use crate::state_machine::StateMachine;
use raft::eraftpb::Message;
use std::collections::VecDeque;

/// Tracks disk writes: which batches the driver is still writing, and which state is already
/// durable.
pub(crate) struct Writes {
    in_flight: VecDeque<InFlight>,
    last_number: u64,
    /// True if the commit index has advanced but has not been written. It is written with the next
    /// batch, or on the next tick if no batch comes first.
    has_lazy_commit: bool,
    /// The hard state (term, vote and commit index) of the newest `Ready`. Every batch includes it.
    ///
    /// It would be wrong to write the current hard state of raft-rs instead. That commit index may
    /// cover entries that are not queued for writing yet. The disk may still hold different,
    /// uncommitted entries at the same indexes.
    hard_state: HardState,
    pub(crate) persisted_index: u64,
    persisted_term: u64,
}

/// The disk write that one raft-rs `Ready` requires, and the actions that must wait for it.
pub(crate) struct Work {
    pub(crate) ready: u64,
    pub(crate) batch: Batch,
    /// The snapshot from the leader that the batch installs, if any.
    pub(crate) installs: Option<DownloadedSnapshot>,
    /// The messages that may only be sent once the batch is durable.
    pub(crate) deferred_messages: Vec<Message>,
}

struct InFlight {
    number: u64,
    /// The number of the newest raft-rs `Ready` that is fully written once this batch is durable.
    /// It is 0 if the batch belongs to no `Ready`.
    ready: u64,
    /// The raft term in the hard state that this batch writes.
    term: u64,
    /// The index of the last log entry in this batch, or 0 if it has no entries.
    last_index: u64,
    /// The messages that may only be sent once this batch is durable.
    deferred_messages: Vec<Message>,
    /// The snapshot from the leader that this batch installs, if any.
    installs: Option<DownloadedSnapshot>,
    /// The snapshot of this replica's own state machine that this batch installs, if any.
    own_snapshot: Option<SnapshotMeta>,
}

// === impl Writes ===

impl Writes {
    pub(crate) fn new(hard_state: HardState, persisted_index: u64) -> Self {
        Writes {
            in_flight: VecDeque::new(),
            last_number: 0,
            has_lazy_commit: false,
            persisted_term: hard_state.term,
            hard_state,
            persisted_index,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns true if a batch that installs this replica's own snapshot is being written. Until it
    /// is durable, the previous snapshot still counts as the newest.
    pub(crate) fn is_installing_own_snapshot(&self) -> bool {
        self.in_flight
            .iter()
            .any(|batch| batch.own_snapshot.is_some())
    }

    /// Returns true if a batch that installs a snapshot from the leader is being written.
    pub(crate) fn is_installing(&self) -> bool {
        self.in_flight.iter().any(|batch| batch.installs.is_some())
    }
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Queues the batch of a `Ready` for writing. If there is nothing to make durable, skips the
    /// write and sends the messages as soon as all earlier batches are durable.
    pub(super) fn write(&mut self, work: Work) {
        let Work {
            ready,
            batch,
            installs,
            deferred_messages: mut vouching,
        } = work;
        self.writes.hard_state = batch.hard_state.unwrap_or(self.writes.hard_state);
        if broken!(self.options, SendBeforePersist) {
            self.send(std::mem::take(&mut vouching));
        }
        if batch.entries.is_empty() && batch.snapshot.is_none() && !batch.must_sync {
            self.writes.has_lazy_commit |= batch.hard_state.is_some();
            // This `Ready` has nothing new to make durable. Its messages must still wait for any
            // earlier batches.
            match self.writes.in_flight.back_mut() {
                Some(last) => {
                    last.ready = ready;
                    last.deferred_messages.extend(vouching);
                }
                None => {
                    self.node.on_persist_ready(ready);
                    self.send(vouching);
                }
            }
            return;
        }
        let last_index = batch.entries.last().map_or(0, |entry| entry.index);
        self.persist(
            batch,
            InFlight {
                number: 0,
                term: 0,
                ready,
                last_index,
                deferred_messages: vouching,
                installs,
                own_snapshot: None,
            },
        );
    }

    /// Returns true if the current raft term has been written durably, so that it would survive a
    /// crash.
    pub(super) fn term_is_durable(&self) -> bool {
        self.node.raft.term <= self.writes.persisted_term
    }

    /// Writes the membership that was just applied. The same batch writes a commit index that is at
    /// least the index of the membership change.
    pub(super) fn write_membership(&mut self) {
        let batch = Batch {
            membership: Some(self.membership.clone()),
            must_sync: true,
            ..Batch::default()
        };
        self.persist(batch, InFlight::empty());
    }

    /// Installs this replica's own snapshot as the newest one. The snapshot's metadata, the
    /// membership and the hard state are written in one atomic batch.
    pub(super) fn write_snapshot(&mut self, install: crate::log_store::InstallSnapshot) {
        let takes = Some(install.meta.clone());
        let batch = Batch {
            membership: Some(self.membership.clone()),
            snapshot: Some(install),
            must_sync: true,
            ..Batch::default()
        };
        self.persist(
            batch,
            InFlight {
                own_snapshot: takes,
                ..InFlight::empty()
            },
        );
    }

    /// Called on each tick. Writes a batch without entries if the commit index has advanced or the
    /// log can be compacted. Both are normally written along with other batches, so this matters
    /// when the replica is idle.
    pub(super) fn write_idle(&mut self) {
        let compact_to = self.compact_step();
        if !self.writes.has_lazy_commit && compact_to.is_none() {
            return;
        }
        self.persist(
            Batch {
                compact_to,
                ..Batch::default()
            },
            InFlight::empty(),
        );
    }

    fn persist(&mut self, mut batch: Batch, mut in_flight: InFlight) {
        // Every batch includes the newest hard state, so that entries and the commit index that
        // came with them become durable together. Otherwise a restart could forget a membership
        // change that other members already rely on.
        batch.hard_state = Some(self.writes.hard_state);
        if broken!(self.options, HardStateAhead) {
            batch.hard_state = Some(convert::hard_state_from_raft(&self.node.raft.hard_state()));
        }
        self.apply_write_mutants(&mut batch);
        self.writes.has_lazy_commit = false;
        if batch.compact_to.is_none() {
            batch.compact_to = self.compact_step();
        }
        self.writes.last_number += 1;
        let number = self.writes.last_number;
        in_flight.number = number;
        in_flight.term = self.writes.hard_state.term;
        self.writes.in_flight.push_back(in_flight);
        self.outbox.push(Output::Persist { number, batch });
    }

    /// Corrupts the batch if a test has enabled one of the deliberate bugs that affect disk writes.
    fn apply_write_mutants(&self, batch: &mut Batch) {
        if broken!(self.options, ForgetVote)
            && let Some(state) = &mut batch.hard_state
        {
            state.vote = 0;
        }
        if broken!(self.options, SkipSync) && batch.snapshot.is_none() {
            batch.must_sync = false;
        }
        if broken!(self.options, KeepSuffix) {
            let in_flight = self.writes.in_flight.iter().map(|batch| batch.last_index);
            let last = in_flight.fold(self.writes.persisted_index, u64::max);
            batch.entries.retain(|entry| entry.index > last);
        }
    }

    pub(super) fn persisted(&mut self, number: u64) -> Result<(), Fatal> {
        while self
            .writes
            .in_flight
            .front()
            .is_some_and(|first| first.number <= number)
        {
            let Some(done) = self.writes.in_flight.pop_front() else {
                break;
            };
            if let Some(arrived) = done.installs {
                self.restore(arrived)?;
            }
            if let Some(meta) = done.own_snapshot {
                self.node.mut_store().set_snapshot(meta);
                self.node.mut_store().set_replaced_soon(false);
            }
            self.writes.persisted_term = self.writes.persisted_term.max(done.term);
            if done.last_index != 0 {
                self.writes.persisted_index = done.last_index;
            }
            if done.ready != 0 {
                self.node.on_persist_ready(done.ready);
                if broken!(self.options, CommitAlone) && self.is_raft_leader() {
                    let log = &mut self.node.raft.raft_log;
                    log.commit_to(self.writes.persisted_index.max(log.committed));
                }
                self.advance_applied();
            }
            self.send(done.deferred_messages);
        }
        Ok(())
    }
}

// === impl InFlight ===

impl InFlight {
    fn empty() -> Self {
        InFlight {
            number: 0,
            term: 0,
            ready: 0,
            last_index: 0,
            deferred_messages: Vec::new(),
            installs: None,
            own_snapshot: None,
        }
    }
}
