//! The log thread, which schedules all disk access of a replica.
//!
//! Log writes have the highest priority. After each round of log writes, the thread reads at most
//! one snapshot chunk. It writes snapshot chunks only when no log write or chunk read is waiting.

use super::handle::{ChunkRequest, Command};
use super::inside::ThreadReport;
use super::merge;
use crate::log_store::{Batch, Error, LogStore};
use crate::state_machine::StateMachine;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::SyncSender;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

/// The log store, together with the queues of work that the log thread has to do on it.
pub(crate) struct Disk<M: StateMachine, S> {
    store: Mutex<S>,
    queue: Mutex<Queue>,
    changed: Condvar,
    raft: SyncSender<Command<M>>,
    /// True if the snapshot being encoded is needed soon. The raft thread sets this flag, and the
    /// encoding thread then stops pausing between chunks.
    pub(super) is_snapshot_urgent: AtomicBool,
}

#[derive(Default)]
struct Queue {
    urgent: VecDeque<Urgent>,
    /// Pending requests to read a snapshot chunk. They move to the `urgent` queue one at a time, so
    /// that a log write never waits behind many reads.
    reads: VecDeque<ChunkRequest>,
    slow: VecDeque<SnapshotWork>,
    /// True while the log thread is processing work that it took from the `urgent` queue.
    is_busy: bool,
    is_closed: bool,
}

enum Urgent {
    Persist { number: u64, batch: Box<Batch> },
    ReadChunk(ChunkRequest),
}

/// Low-priority work for a snapshot. The log thread does it in order, whenever no log write or
/// chunk read is waiting.
pub(crate) enum SnapshotWork {
    /// Writes one chunk of a snapshot that is not installed yet.
    Stage {
        index: u64,
        number: u32,
        chunk: Bytes,
    },
    /// Sends a report to the raft thread. Because the queue is processed in order, all earlier
    /// chunks have been written by then.
    Report(ThreadReport),
}

/// The most snapshot chunks that may wait to be written. At this limit, the thread that produces
/// the chunks blocks.
const SNAPSHOT_WORK_MAX: usize = 32;

/// How often the log thread lets the store do background maintenance (`LogStore::tidy`).
const TIDY_EVERY: Duration = Duration::from_secs(1);
/// The pause between two steps of the store's background maintenance, while the store has more to
/// do.
const TIDY_PAUSE: Duration = Duration::from_millis(2);

/// The error returned when snapshot work cannot be queued because the driver is stopping. The
/// snapshot is then abandoned.
pub(crate) struct Closed;

// === impl Disk ===

impl<M: StateMachine, S: LogStore> Disk<M, S> {
    pub(crate) fn new(store: S, raft: SyncSender<Command<M>>) -> Self {
        Disk {
            store: Mutex::new(store),
            queue: Mutex::default(),
            changed: Condvar::new(),
            raft,
            is_snapshot_urgent: AtomicBool::new(false),
        }
    }

    /// Queues a batch for the log thread. The raft thread receives a `Persisted` report when the
    /// batch has been written.
    pub(crate) fn persist(&self, number: u64, batch: Batch) {
        self.queue().urgent.push_back(Urgent::Persist {
            number,
            batch: Box::new(batch),
        });
        self.changed.notify_all();
    }

    /// Writes the batch on the calling thread, and returns how long that took in microseconds.
    /// Returns `None` without writing if the store is in use or earlier writes are queued.
    ///
    /// Writing here avoids the switch to the log thread and back. Those two switches cost more than
    /// half as much as a disk sync.
    pub(crate) fn persist_inline(&self, batch: &Batch) -> Option<Result<u64, Error>> {
        let queue = self.queue();
        if queue.is_busy || !queue.urgent.is_empty() {
            return None;
        }
        drop(queue);
        let mut store = self.store.try_lock()?;
        Some(timed_write(&mut *store, batch))
    }

    pub(crate) fn read_chunk(&self, request: ChunkRequest) {
        self.queue().reads.push_back(request);
        self.changed.notify_all();
    }

    /// Queues low-priority work for a snapshot. Blocks while `SNAPSHOT_WORK_MAX` items are already
    /// queued.
    pub(crate) fn stage(&self, slow: SnapshotWork) -> Result<(), Closed> {
        let mut queue = self.queue();
        while queue.slow.len() >= SNAPSHOT_WORK_MAX && !queue.is_closed {
            self.changed.wait(&mut queue);
        }
        if queue.is_closed {
            return Err(Closed);
        }
        queue.slow.push_back(slow);
        self.changed.notify_all();
        Ok(())
    }

    /// Makes the log thread exit once it has finished the queued log writes and chunk reads.
    pub(crate) fn close(&self) {
        self.queue().is_closed = true;
        self.changed.notify_all();
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn run(&self) {
        let mut tidy_at = Instant::now() + TIDY_EVERY;
        while let Some(work) = self.next(tidy_at) {
            match work {
                Work::Urgent(all) => self.do_urgent(all),
                Work::Slow(slow) => self.do_slow(slow),
                Work::Tidy => tidy_at = self.tidy(),
            }
        }
    }

    fn next(&self, tidy_at: Instant) -> Option<Work> {
        let mut queue = self.queue();
        queue.is_busy = false;
        loop {
            let read = queue.reads.pop_front();
            queue.urgent.extend(read.map(Urgent::ReadChunk));
            if !queue.urgent.is_empty() {
                queue.is_busy = true;
                return Some(Work::Urgent(std::mem::take(&mut queue.urgent)));
            }
            if queue.is_closed {
                return None;
            }
            if let Some(slow) = queue.slow.pop_front() {
                // Wake a blocked producer only when the queue is half empty, so that it can add
                // many chunks per wake-up.
                if queue.slow.len() == SNAPSHOT_WORK_MAX / 2 {
                    self.changed.notify_all();
                }
                return Some(Work::Slow(slow));
            }
            let Some(left) = tidy_at.checked_duration_since(Instant::now()) else {
                return Some(Work::Tidy);
            };
            self.changed.wait_for(&mut queue, left);
        }
    }

    /// Runs one step of the store's background maintenance, and returns the time at which the next
    /// step is due.
    fn tidy(&self) -> Instant {
        let tidied = self.store.lock().tidy();
        let has_more = tidied.unwrap_or_else(|error| {
            self.send_report(ThreadReport::StoreFailed(error));
            false
        });
        Instant::now() + if has_more { TIDY_PAUSE } else { TIDY_EVERY }
    }

    fn do_urgent(&self, mut all: VecDeque<Urgent>) {
        while let Some(urgent) = all.pop_front() {
            match urgent {
                Urgent::Persist { number, batch } => {
                    let (number, batch) = merge_queued_batches(number, *batch, &mut all);
                    if !self.write(number, &batch) {
                        return;
                    }
                }
                Urgent::ReadChunk(request) => {
                    let store = self.store.lock();
                    let chunk = store.read_chunk(request.index, request.number);
                    drop(store);
                    (request.done)(chunk);
                }
            }
        }
    }

    fn write(&self, number: u64, batch: &Batch) -> bool {
        let mut store = self.store.lock();
        let written = timed_write(&mut *store, batch);
        drop(store);
        match written {
            Ok(micros) => self.send_report(ThreadReport::Persisted {
                number,
                sync_micros: batch.must_sync.then_some(micros),
            }),
            Err(error) => {
                self.send_report(ThreadReport::StoreFailed(error));
                false
            }
        }
    }

    fn do_slow(&self, slow: SnapshotWork) {
        match slow {
            SnapshotWork::Stage {
                index,
                number,
                chunk,
            } => {
                let mut store = self.store.lock();
                let staged = store.stage_chunk(index, number, &chunk);
                drop(store);
                if let Err(error) = staged {
                    self.send_report(ThreadReport::StoreFailed(error));
                }
            }
            SnapshotWork::Report(inside) => {
                self.send_report(inside);
            }
        }
    }

    /// Sends a report to the raft thread, and returns false if that thread has ended. Blocks while
    /// the inbox is full. This cannot deadlock, because the raft thread never waits for the log
    /// thread.
    fn send_report(&self, report: ThreadReport) -> bool {
        self.raft.send(Command::Inside(report)).is_ok()
    }
}

enum Work {
    Urgent(VecDeque<Urgent>),
    Slow(SnapshotWork),
    Tidy,
}

/// Merges queued batches into `batch`, taking them from the front of the queue for as long as they
/// can share one write. Returns the number of the last batch that was merged, and the combined
/// batch.
fn merge_queued_batches(
    mut number: u64,
    mut batch: Batch,
    queue: &mut VecDeque<Urgent>,
) -> (u64, Batch) {
    while let Some(Urgent::Persist { .. }) = queue.front() {
        let Some(Urgent::Persist {
            number: next_number,
            batch: next,
        }) = queue.pop_front()
        else {
            break;
        };
        if let Some(next) = merge::join(&mut batch, *next) {
            queue.push_front(Urgent::Persist {
                number: next_number,
                batch: Box::new(next),
            });
            break;
        }
        number = next_number;
    }
    (number, batch)
}

fn timed_write<S: LogStore>(store: &mut S, batch: &Batch) -> Result<u64, Error> {
    let began = Instant::now();
    store.write(batch)?;
    Ok(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX))
}

/// Starts the log thread.
pub(crate) fn spawn<M: StateMachine, S: LogStore>(
    disk: Arc<Disk<M, S>>,
) -> io::Result<JoinHandle<()>> {
    Builder::new()
        .name("berth-log".to_owned())
        .spawn(move || disk.run())
}
