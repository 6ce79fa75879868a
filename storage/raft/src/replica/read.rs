//! Linearizable reads, which only the leader serves. Before it answers, the leader confirms its
//! leadership by sending one round of heartbeats to a quorum. One round serves all reads that were
//! waiting when it began.
//!
//! Each round has a context (an id) that was never used before. If a context were reused, a delayed
//! acknowledgement of the earlier round would count for the new one. A deposed leader could then
//! answer with stale data.

use super::Replica;
use super::output::{Output, ReadRefused};
use crate::options::broken;
use crate::state_machine::StateMachine;
use std::collections::VecDeque;

/// The linearizable reads that are in progress.
#[derive(Default)]
pub(crate) struct Reads {
    /// The ids of the reads that wait for the next round of heartbeats.
    queued: Vec<u64>,
    /// The heartbeat rounds that have been sent but not yet acknowledged by a quorum, oldest first.
    rounds: VecDeque<Round>,
    /// The reads for which a quorum has confirmed the leadership. Each item holds a log index and
    /// the ids of the reads that can be answered once that index is applied.
    confirmed: Vec<(u64, Vec<u64>)>,
    /// The number of the last heartbeat round started since this process began.
    counter: u64,
    /// Set when the process has stalled, to the number of the last heartbeat round that started
    /// before the stall. The leader serves no requests until a quorum confirms a later round.
    paused_at: Option<u64>,
}

struct Round {
    number: u64,
    ids: Vec<u64>,
}

/// The most heartbeat rounds in flight at once. This is enough to hide network latency. Further
/// reads wait and share the next round.
const ROUNDS_MAX: usize = 8;

/// The most reads that may wait for a heartbeat round. Further reads are refused with `Busy`.
const READS_MAX: usize = 65_536;

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    pub(super) fn queue_read(&mut self, id: u64) {
        if self.reads.queued.len() >= READS_MAX {
            self.outbox.push(Output::ReadRefused {
                id,
                reason: ReadRefused::Busy,
            });
        } else {
            self.reads.queued.push(id);
        }
    }

    /// Handles a stall of the process. A leader may have been deposed in the meantime, so it stops
    /// serving until a quorum confirms a heartbeat round that began after the stall.
    pub(super) fn on_process_stall(&mut self) {
        if !broken!(self.options, ServeAfterPause) && self.current_role().leads() {
            self.reads.paused_at = Some(self.reads.counter);
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.reads.paused_at.is_some()
    }

    pub(super) fn start_reads(&mut self) {
        let needs_round_after_stall = self
            .reads
            .paused_at
            .is_some_and(|at| self.reads.rounds.iter().all(|round| round.number <= at));
        if self.reads.queued.is_empty() && !needs_round_after_stall {
            return;
        }
        if let Some(reason) = self.why_not_read() {
            self.refuse_queued_reads(reason);
            return;
        }
        if broken!(self.options, ReadWithoutQuorum) {
            let ids = std::mem::take(&mut self.reads.queued);
            self.reads
                .confirmed
                .push((self.node.raft.raft_log.committed, ids));
            return;
        }
        if self.reads.rounds.len() >= ROUNDS_MAX && !needs_round_after_stall {
            return;
        }
        self.start_round();
    }

    fn start_round(&mut self) {
        self.reads.counter += 1;
        let number = self.reads.counter;
        let ids = std::mem::take(&mut self.reads.queued);
        let seen_before = self.node.raft.pending_read_count() + self.node.raft.ready_read_count();
        self.node.read_index(self.context(number));
        let seen_after = self.node.raft.pending_read_count() + self.node.raft.ready_read_count();
        self.reads.rounds.push_back(Round { number, ids });
        // If the number of reads in raft-rs did not change, it silently dropped the request. It
        // does that until the leader has committed an entry in its term. Refuse the reads, because
        // they would never be answered.
        let reuses = broken!(self.options, ReuseReadContext);
        let forgets = broken!(self.options, ForgetVanishedRead);
        if seen_after == seen_before && !reuses && !forgets {
            let round = self.reads.rounds.pop_back();
            for id in round.into_iter().flat_map(|round| round.ids) {
                self.outbox.push(Output::ReadRefused {
                    id,
                    reason: ReadRefused::NotReady,
                });
            }
        }
    }

    fn context(&self, number: u64) -> Vec<u8> {
        let number = if broken!(self.options, ReuseReadContext) {
            0
        } else {
            number
        };
        let mut context = self.options.boot.to_vec();
        context.extend_from_slice(&number.to_be_bytes());
        context
    }

    /// Handles a quorum's confirmation of the heartbeat round with the given context. The round's
    /// reads are answered once `index` is applied.
    pub(super) fn read_confirmed(&mut self, context: &[u8], index: u64) {
        let all = std::mem::take(&mut self.reads.rounds);
        let (confirmed, others): (VecDeque<Round>, VecDeque<Round>) = all
            .into_iter()
            .partition(|round| self.context(round.number) == context);
        self.reads.rounds = others;
        for round in confirmed {
            if self.reads.paused_at.is_some_and(|at| round.number > at) {
                self.reads.paused_at = None;
            }
            self.reads.confirmed.push((index, round.ids));
        }
    }

    pub(super) fn answer_reads(&mut self) {
        let applied = if broken!(self.options, ReadBeforeApplied) {
            u64::MAX
        } else {
            self.applied
        };
        let outbox = &mut self.outbox;
        self.reads.confirmed.retain_mut(|(index, ids)| {
            if *index > applied {
                return true;
            }
            outbox.extend(
                ids.drain(..)
                    .map(|id| Output::ReadReady { id, index: *index }),
            );
            false
        });
    }

    /// Refuses all pending reads after this replica has lost the leadership, because their
    /// heartbeat rounds can no longer complete.
    pub(super) fn fail_pending_reads(&mut self) {
        let reads = std::mem::take(&mut self.reads);
        // Keep the counter. Heartbeat rounds are identified by its value, and this process must
        // never use the same id twice.
        self.reads.counter = reads.counter;
        let waiting = reads
            .rounds
            .into_iter()
            .flat_map(|round| round.ids)
            .chain(reads.queued);
        let confirmed = reads.confirmed.into_iter().flat_map(|(_, ids)| ids);
        for id in waiting.chain(confirmed) {
            self.outbox.push(Output::ReadRefused {
                id,
                reason: ReadRefused::LeadershipLost,
            });
        }
    }

    fn why_not_read(&self) -> Option<ReadRefused> {
        if !self.current_role().leads() {
            return Some(ReadRefused::NotLeader);
        }
        if self.applied_term != self.node.raft.term && !broken!(self.options, ForgetVanishedRead) {
            return Some(ReadRefused::NotReady);
        }
        None
    }

    fn refuse_queued_reads(&mut self, reason: ReadRefused) {
        for id in std::mem::take(&mut self.reads.queued) {
            self.outbox.push(Output::ReadRefused { id, reason });
        }
    }
}
