//! The history's writer thread. It encodes and appends new events, and commits them periodically.
//! It also stores the events that were fetched from other replicas, and deletes events that exceed
//! the age or size limit.

use super::feeder::{Feeder, Message};
use super::fetcher::{self, Batch, Source};
use super::progress::{HistoryPosition, Progress};
use super::{Error, Retention, posting};
use crate::codec::encode_group;
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::Revision;
use berth_store::history::{Gap, HistoryReader, HistoryWriter, Record, Through};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long appended events may stay uncommitted if no caller waits for them. Commits are kept
/// rare, because each one syncs the disk, and so slows down the syncs of the raft log.
const COMMIT_EVERY: Duration = Duration::from_millis(100);
/// How long appended events may stay uncommitted while a caller waits for them. It is not zero
/// because a watch is always waiting. With no delay, a single watch would cause one disk sync per
/// log entry.
const COMMIT_AWAITED_EVERY: Duration = Duration::from_millis(5);
/// The number of pending records that triggers a commit without further delay. That many take one
/// or two MiB.
const COMMIT_RECORDS: usize = 8_192;
/// The amount added to the history thread's nice value, to lower its priority. On Linux, each
/// thread has its own nice value.
const NICE: i32 = 5;

/// The callbacks through which the history's writer thread reports its progress and its failure.
pub struct Reports {
    /// Called with the raft index up to which the history is durable.
    pub durable: Box<dyn Fn(u64) + Send>,
    /// Called with the error if the history fails and cannot continue.
    pub failed: Box<dyn FnOnce(Error) + Send>,
}

/// A handle to the history's running writer thread.
#[derive(Debug)]
pub struct Writer {
    thread: JoinHandle<()>,
    feeder: Feeder,
}

struct Work {
    store: HistoryWriter,
    reader: HistoryReader,
    inbox: Receiver<Message>,
    progress: Arc<Progress>,
    /// The number of event groups that have been appended but not committed.
    uncommitted: usize,
    /// The time at which the oldest uncommitted entry was appended, or `None` if everything is
    /// committed.
    since: Option<Instant>,
    gaps: Option<Sender<Gap>>,
    /// True while the fetching thread is working on a request for missing history. No second
    /// request is sent meanwhile, because it would fetch the same events again.
    is_fetching: bool,
    retention: Retention,
    /// The time of the last check for history to delete.
    retention_checked_at: Instant,
    /// The timestamp of the most recent events, used to detect a clock that goes backwards. It
    /// starts at `u64::MAX`, so that the first events always count as a possible clock jump.
    wall_ms: u64,
}

// === impl Writer ===

impl Writer {
    /// Starts the history's writer thread. If `source` is given, also starts the thread that
    /// fetches missing history.
    pub fn start(
        store: HistoryWriter,
        reader: HistoryReader,
        source: Option<Box<dyn Source>>,
        reports: Reports,
        retention: Retention,
    ) -> std::io::Result<(Self, Feeder, Arc<Progress>)> {
        let (sender, inbox) = mpsc::channel();
        let progress = Arc::new(Progress::new(Revision(store.through().revision)));
        let feeder = Feeder::new(sender, Arc::clone(&progress));
        let gaps = source
            .map(|source| fetcher::start(source, feeder.clone()))
            .transpose()?;
        let mut work = Work {
            store,
            reader,
            inbox,
            progress: Arc::clone(&progress),
            uncommitted: 0,
            since: None,
            gaps,
            is_fetching: false,
            retention,
            retention_checked_at: Instant::now(),
            wall_ms: u64::MAX,
        };
        let thread = std::thread::Builder::new()
            .name("history".into())
            .spawn(move || {
                lower_priority();
                let result = work.run(&*reports.durable);
                work.progress.close();
                if let Err(error) = result {
                    (reports.failed)(error);
                }
            })?;
        let writer = Self {
            thread,
            feeder: feeder.clone(),
        };
        Ok((writer, feeder, progress))
    }

    /// Commits all queued events and stops the writer thread. Stop the raft thread first, so that
    /// no more events arrive.
    pub fn finish(self) {
        self.feeder.end();
        if self.thread.join().is_err() {
            tracing::error!(
                "the thread that writes the history panicked; this is a bug, please report it"
            );
        }
    }
}

// === impl Work ===

impl Work {
    fn run(&mut self, durable: &dyn Fn(u64)) -> Result<(), Error> {
        durable(self.store.through().index);
        self.request_missing_history();
        loop {
            let message = match self.next() {
                Ok(message) => message,
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            match message {
                Some(Message::End) => break,
                Some(message) => self.take(message)?,
                None => {}
            }
            if self.is_due() {
                self.commit(durable)?;
            }
            if self.retention_checked_at.elapsed() >= self.retention.check_interval()
                && !self.progress.is_retention_suspended()
            {
                self.drop_old()?;
            }
        }
        self.commit(durable)
    }

    /// Returns the next message for the writer. If there is none and events are uncommitted, sleeps
    /// briefly and returns `None`, so that the caller can check whether a commit is due.
    fn next(&self) -> Result<Option<Message>, RecvTimeoutError> {
        match self.inbox.try_recv() {
            Ok(message) => return Ok(Some(message)),
            Err(TryRecvError::Disconnected) => return Err(RecvTimeoutError::Disconnected),
            Err(TryRecvError::Empty) => {}
        }
        let Some(since) = self.since else {
            return self
                .inbox
                .recv_timeout(self.retention.check_interval())
                .map(Some);
        };
        // Keep the sleep short, so that a caller that starts waiting in the meantime is noticed
        // soon.
        let left = COMMIT_EVERY
            .saturating_sub(since.elapsed())
            .min(COMMIT_AWAITED_EVERY);
        // Sleep instead of blocking on the inbox. Otherwise the raft thread would have to wake this
        // thread for every entry.
        std::thread::sleep(left);
        Ok(None)
    }

    fn is_due(&self) -> bool {
        let Some(since) = self.since else {
            return false;
        };
        let patience = if self.progress.is_awaited() {
            COMMIT_AWAITED_EVERY
        } else {
            COMMIT_EVERY
        };
        since.elapsed() >= patience || self.uncommitted >= COMMIT_RECORDS
    }

    fn take(&mut self, message: Message) -> Result<(), Error> {
        match message {
            Message::Applied { index, groups } => {
                // After a restart, replaying the log produces events that are already stored. Do
                // not encode those again, because the store only compares their hashes.
                let through = self.store.through().revision;
                let needed = |group: &EventGroup| {
                    if group.revision.0 <= through {
                        record_without_body(index, group)
                    } else {
                        record(index, group)
                    }
                };
                self.uncommitted += groups.len();
                for group in groups.iter() {
                    let before_ms = std::mem::replace(&mut self.wall_ms, group.wall_time_ms);
                    if group.wall_time_ms < before_ms || posting::is_clock_step(group) {
                        self.progress.record_clock_change(group.revision.0);
                    }
                }
                for run in groups.chunk_by(|group, next| next.revision.0 == group.revision.0 + 1) {
                    self.skip_before(&run[0])?;
                    self.store.append(run.iter().map(needed).collect())?;
                }
                self.store.complete_through_index(index);
                self.since.get_or_insert_with(Instant::now);
            }
            Message::Restored(place) => self.restored(place)?,
            Message::Fetched(batch) => self.fetched(batch)?,
            Message::End => {}
        }
        Ok(())
    }

    /// A disaster recovery skips some revision numbers. If it did so just before `group`, this
    /// records those numbers as never used. When the log is replayed after a restart, the store may
    /// have recorded that already.
    fn skip_before(&mut self, group: &EventGroup) -> Result<(), Error> {
        if let Some(last) = group.skipped_after()
            && self.store.commit()?.revision == last.0
        {
            self.store.skip_to(group.revision.0)?;
        }
        Ok(())
    }

    /// Handles a snapshot that this replica has installed. A snapshot contains no events, so the
    /// history now lacks the revisions up to the snapshot. They are recorded as a gap, and then
    /// fetched from another replica.
    fn restored(&mut self, place: HistoryPosition) -> Result<(), Error> {
        self.store.commit()?;
        if self.store.through().revision >= place.revision.0 {
            return Ok(());
        }
        self.store.jump_to_snapshot(Through {
            revision: place.revision.0,
            index: place.index,
            chain: place.chain.0,
        })?;
        let groups = std::mem::take(&mut self.uncommitted);
        self.progress.record_clock_change(place.revision.0);
        self.wall_ms = u64::MAX;
        self.progress.record_durable(place.revision, groups);
        self.since = None;
        self.request_missing_history();
        Ok(())
    }

    fn fetched(&mut self, batch: Batch) -> Result<(), Error> {
        let mut first = batch.first;
        if first < batch.oldest {
            // No replica has the revisions before `oldest` any more. Treat them as deleted for
            // their age, so that we stop trying to fetch them.
            first = batch.oldest.min(self.store.through().revision + 1);
            tracing::info!(
                first,
                "the other servers no longer keep older history, so this server's history starts at their oldest revision"
            );
            self.store.drop_before(first)?;
        }
        let mut records = Vec::new();
        let mut before = first.saturating_sub(1);
        for record in batch.records? {
            let revision = record.revision;
            if revision > before.saturating_add(1) {
                self.store.import(std::mem::take(&mut records))?;
                self.store.import_void(before + 1, revision)?;
            }
            before = revision;
            records.push(record);
        }
        self.store.import(records)?;
        self.is_fetching = false;
        self.request_missing_history();
        Ok(())
    }

    /// Deletes the oldest events if the history exceeds its age or size limit.
    fn drop_old(&mut self) -> Result<(), Error> {
        let elapsed = std::mem::replace(&mut self.retention_checked_at, Instant::now()).elapsed();
        let by_age = self
            .retention
            .max_expired_blocks(self.store.blocks(), elapsed);
        let age = self.retention.age.unwrap_or(Duration::MAX);
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        let oldest = since_1970.unwrap_or_default().saturating_sub(age);
        let oldest_ms = u64::try_from(oldest.as_millis()).unwrap_or(0);
        let bytes = self.retention.bytes.unwrap_or(u64::MAX);
        let floor = self.store.retention_floor(oldest_ms, by_age, bytes);
        if floor > self.reader.floor() {
            tracing::info!(
                floor,
                "deleting history events that exceed the retention limits"
            );
            self.store.drop_before(floor)?;
        }
        Ok(())
    }

    fn request_missing_history(&mut self) {
        if let (Some(gap), Some(fetcher)) = (self.reader.gaps().first(), &self.gaps)
            && !std::mem::replace(&mut self.is_fetching, true)
            && fetcher.send(*gap).is_err()
        {
            tracing::warn!(
                "cannot fill a gap in this server's history: the thread that fetches it from the other servers has stopped; restart this \
                 server to fetch it"
            );
        }
    }

    fn commit(&mut self, durable: &dyn Fn(u64)) -> Result<(), Error> {
        let through = self.store.commit()?;
        self.progress.record_durable(
            Revision(through.revision),
            std::mem::take(&mut self.uncommitted),
        );
        self.since = None;
        durable(through.index);
        Ok(())
    }
}

/// Converts an event group to a record for the history store. `index` is the raft index of the
/// entry that produced it, or 0 if it came from elsewhere.
pub fn record(index: u64, group: &EventGroup) -> Record {
    Record {
        keys: posting::keys(group),
        body: encode_group(group).into(),
        ..record_without_body(index, group)
    }
}

/// Converts an event group to a record with only its metadata and hash, and no index keys or body.
pub(super) fn record_without_body(index: u64, group: &EventGroup) -> Record {
    let Chain(chain) = group.chain;
    Record {
        revision: group.revision.0,
        index,
        wall_ms: group.wall_time_ms,
        chain,
        keys: Vec::new(),
        body: Bytes::new(),
    }
}

/// Lowers the current thread's priority, so that the threads that serve requests run first.
///
/// The thread still gets about a third of a normal share of CPU time. It must not be starved,
/// because the server refuses new work if the history falls far behind.
pub(super) fn lower_priority() {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::debug!(%error, "the history's thread keeps its priority");
    }
}
