//! Passes applied events from the raft thread to the history's writer thread, in order.

use super::fetcher::Batch;
use super::progress::{HistoryPosition, Progress};
use berth_domain::event::EventGroup;
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// A message to the history's writer thread. Applied entries arrive in the order of the raft log.
#[derive(Debug)]
pub enum Message {
    /// A log entry was applied. It may have produced no event groups.
    Applied {
        /// The entry's index in the raft log.
        index: u64,
        /// The event groups that the entry produced, in revision order.
        groups: Arc<[EventGroup]>,
    },
    /// The replica installed a snapshot, which moved the ledger to this position.
    Restored(HistoryPosition),
    /// Events that were fetched from another replica, because this replica's history is missing
    /// them.
    Fetched(Batch),
    /// The writer should stop. No more messages follow.
    End,
}

/// The sending end of the channel to the history's writer thread. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Feeder {
    sender: Sender<Message>,
    progress: Arc<Progress>,
}

// === impl Feeder ===

impl Feeder {
    /// Creates a feeder that sends to the writer at the other end of `sender`. The writer reports
    /// in `progress` how far the history is durable.
    pub fn new(sender: Sender<Message>, progress: Arc<Progress>) -> Self {
        Self { sender, progress }
    }

    /// Queues the event groups of the applied log entry `index` for writing.
    pub fn applied(&self, index: u64, groups: &Arc<[EventGroup]>) {
        self.progress.add(groups.len());
        let groups = Arc::clone(groups);
        self.send(Message::Applied { index, groups });
    }

    /// Reports that the ledger was replaced by a snapshot, and is now at `place`. The snapshot
    /// contains no events, so the events in between must be fetched from other replicas.
    pub fn restored(&self, place: HistoryPosition) {
        self.send(Message::Restored(place));
    }

    pub(super) fn end(&self) {
        self.send(Message::End);
    }

    pub(super) fn fetched(&self, batch: Batch) -> bool {
        self.sender.send(Message::Fetched(batch)).is_ok()
    }

    fn send(&self, message: Message) {
        if self.sender.send(message).is_err() {
            // The writer only stops when the process is ending, or after a fatal error, so the
            // message can be dropped.
            tracing::debug!("the history is closed, an entry is not recorded");
        }
    }
}
