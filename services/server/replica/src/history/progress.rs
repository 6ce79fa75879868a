//! Tracks the revision up to which the history is durable. The history's writer updates that
//! revision, and queries wait for it. The server also uses it to slow down when the writer falls
//! behind.

use berth_domain::event::Chain;
use berth_domain::id::Revision;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::watch;

/// The server refuses new work while the events of more than this many revisions are waiting to be
/// written to the history. That is about two seconds of work at full speed.
pub const BACKLOG_MAX: usize = 65_536;
/// The raft thread blocks while the events of more than this many revisions are waiting to be
/// written. This bounds the memory that they use. The server refuses new work much earlier, so only
/// a replay of the log reaches this limit.
const BACKLOG_HARD_MAX: usize = 4 * BACKLOG_MAX;

/// A position in the history: a raft index, with the ledger's revision and hash at that index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryPosition {
    /// The index of the last raft entry that this position includes.
    pub index: u64,
    /// The ledger's revision at this position.
    pub revision: Revision,
    /// The history's running hash up to and including `revision`.
    pub chain: Chain,
}

#[derive(Debug)]
pub struct Progress {
    state: Mutex<ProgressState>,
    changed: Condvar,
    through: watch::Sender<Revision>,
    waiters: AtomicUsize,
    last_clock_change: AtomicU64,
    /// Code that reads the whole history holds a clone of this guard. No old events are deleted
    /// while any clone exists.
    retention_guard: Arc<()>,
}

#[derive(Debug, Default)]
struct ProgressState {
    through: Revision,
    behind: usize,
    closed: bool,
}

/// A guard that a caller holds while it waits for a revision to become durable. While any such
/// guard exists, the writer commits sooner.
#[derive(Debug)]
struct Waiter<'a>(&'a Progress);

// === impl Progress ===

impl Progress {
    /// Creates the tracker for a history that is durable up to revision `through`.
    pub fn new(through: Revision) -> Self {
        let state = ProgressState {
            through,
            ..ProgressState::default()
        };
        Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
            through: watch::Sender::new(through),
            waiters: AtomicUsize::new(0),
            last_clock_change: AtomicU64::new(0),
            retention_guard: Arc::default(),
        }
    }

    /// Records that the clock may have jumped at `revision`, so that readers search the history for
    /// clock jumps again.
    pub(super) fn record_clock_change(&self, revision: u64) {
        self.last_clock_change.fetch_max(revision, Ordering::AcqRel);
    }

    pub(super) fn last_clock_change(&self) -> u64 {
        self.last_clock_change.load(Ordering::Acquire)
    }

    /// Returns a guard that stops old events from being deleted. Deletion resumes when the guard is
    /// dropped.
    pub(super) fn suspend_retention(&self) -> Arc<()> {
        Arc::clone(&self.retention_guard)
    }

    /// Returns true while any guard from `suspend_retention` exists, which means that no old events
    /// may be deleted.
    pub(super) fn is_retention_suspended(&self) -> bool {
        Arc::strong_count(&self.retention_guard) > 1
    }

    /// Returns the revision up to which the history is durable.
    pub fn through(&self) -> Revision {
        self.state().through
    }

    /// Returns the number of event groups that have been passed to the writer and are not durable
    /// yet.
    pub fn behind(&self) -> usize {
        self.state().behind
    }

    /// Returns true if any caller is waiting for a revision to become durable.
    pub(crate) fn is_awaited(&self) -> bool {
        self.waiters.load(Ordering::Acquire) > 0
    }

    /// Blocks the calling thread until `revision` is durable. If the history has failed, this
    /// blocks forever. That is intended: continuing would be incorrect, and the process is about to
    /// stop.
    pub(crate) fn await_revision(&self, revision: Revision) {
        let _waiter = Waiter::new(self);
        let mut state = self.state();
        while state.through < revision {
            self.changed.wait(&mut state);
        }
    }

    /// Waits until `revision` is durable. Returns false if the writer stops first.
    pub async fn wait_until_durable(&self, revision: Revision) -> bool {
        let _waiter = Waiter::new(self);
        let mut through = self.through.subscribe();
        let ended = through.wait_for(|through| *through >= revision || self.state().closed);
        ended.await.is_ok_and(|through| *through >= revision)
    }

    /// Records that the events of `groups` more revisions are waiting to be written. If more than
    /// `BACKLOG_HARD_MAX` are already waiting, first blocks the calling thread until the writer has
    /// caught up enough.
    pub fn add(&self, groups: usize) {
        let mut state = self.state();
        while state.behind > BACKLOG_HARD_MAX && !state.closed {
            self.changed.wait(&mut state);
        }
        state.behind += groups;
    }

    /// Records that the history is now durable up to revision `through`, and wakes the callers that
    /// wait for that. `groups` is the number of revisions that were just written.
    pub fn record_durable(&self, through: Revision, groups: usize) {
        let mut state = self.state();
        state.through = through;
        state.behind = state.behind.saturating_sub(groups);
        drop(state);
        self.changed.notify_all();
        self.through.send_replace(through);
    }

    /// Records that the writer has stopped, so that nobody waits for it in `add` or
    /// `wait_until_durable` any more.
    pub(super) fn close(&self) {
        self.state().closed = true;
        self.changed.notify_all();
        self.through.send_modify(|_| {});
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.state.lock()
    }
}

// === impl Waiter ===

impl<'a> Waiter<'a> {
    fn new(progress: &'a Progress) -> Self {
        progress.waiters.fetch_add(1, Ordering::AcqRel);
        Self(progress)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// Promise: a query stops waiting for a revision when the history's writer stops. Controls: it
    /// waits until then, and what was written stays readable.
    #[test]
    fn nobody_waits_for_a_stopped_writer() {
        let progress = Progress::new(Revision(1));
        let context = &mut Context::from_waker(Waker::noop());
        let mut waiting = pin!(progress.wait_until_durable(Revision(2)));
        assert_eq!(waiting.as_mut().poll(context), Poll::Pending);
        progress.close();
        assert_eq!(waiting.poll(context), Poll::Ready(false));
        for (revision, is_durable) in [(1, true), (2, false)] {
            let later = pin!(progress.wait_until_durable(Revision(revision)));
            assert_eq!(later.poll(context), Poll::Ready(is_durable));
        }
    }
}
