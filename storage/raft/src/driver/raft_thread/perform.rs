//! Carries out the replica's outputs on the raft thread: sends messages, writes batches, starts
//! snapshot threads, calls callbacks and emits events.

use super::{INLINE_COMMANDS_MAX, INLINE_SYNC_MICROS_MAX, RaftThread, store_failed};
use crate::driver::event::Stopped;
use crate::driver::{merge, snapshot_thread};
use crate::log_store::{self, Batch, LogStore};
use crate::replica::input::Input;
use crate::replica::output::Output;
use crate::state_machine::StateMachine;
use std::sync::Arc;
use std::sync::atomic::Ordering;

// === impl RaftThread ===

impl<M: StateMachine, S: LogStore> RaftThread<M, S> {
    /// Collects and carries out the replica's outputs repeatedly, until the replica has nothing
    /// more to do without new input. `commands` is the number of commands just taken from the
    /// inbox.
    pub(super) fn process_outputs(&mut self, commands: usize) -> Result<(), Stopped> {
        loop {
            let outputs = self.replica.outputs().map_err(Stopped::Fatal)?;
            let is_urgent = self.replica.is_snapshot_urgent();
            self.disk
                .is_snapshot_urgent
                .store(is_urgent, Ordering::Relaxed);
            if outputs.is_empty() {
                return Ok(());
            }
            let mut batches = Vec::new();
            let is_removed = self.perform(outputs, &mut batches)?;
            if is_removed {
                batches
                    .into_iter()
                    .for_each(|(number, batch)| self.disk.persist(number, batch));
                return Err(Stopped::Removed);
            }
            let is_written = self.write(batches, commands)?;
            if !is_written && !self.replica.has_unapplied_entries() {
                return Ok(());
            }
        }
    }

    /// Carries out the given outputs and emits their events, except that disk writes are only
    /// collected in `batches`. Returns true if this member was removed from the cluster.
    fn perform(
        &mut self,
        outputs: Vec<Output<M>>,
        batches: &mut Vec<(u64, Batch)>,
    ) -> Result<bool, Stopped> {
        let mut events = Vec::new();
        let mut is_removed = false;
        for output in outputs {
            match output {
                Output::Send { to, messages } => self.transport.send(to, messages),
                Output::Persist { number, batch } => batches.push((number, batch)),
                Output::Removed => is_removed = true,
                Output::TakeSnapshot(freeze) => {
                    snapshot_thread::take(Arc::clone(&self.disk), freeze)
                        .map_err(thread_spawn_failed)?;
                }
                Output::FetchSnapshot { from, meta } => {
                    let disk = Arc::clone(&self.disk);
                    let fetcher = Arc::clone(&self.fetcher);
                    snapshot_thread::fetch(disk, fetcher, from, meta)
                        .map_err(thread_spawn_failed)?;
                }
                other => events.extend(self.desk.event(other)),
            }
        }
        self.desk
            .emit(events, &mut self.sink, self.replica.machine());
        Ok(is_removed)
    }

    /// Writes the batches on this thread if the load is light and the disk is fast. Otherwise
    /// queues them for the log thread. Returns true if any batch was written on this thread, in
    /// which case the replica may have new outputs.
    fn write(&mut self, batches: Vec<(u64, Batch)>, commands: usize) -> Result<bool, Stopped> {
        let can_write_inline =
            commands <= INLINE_COMMANDS_MAX && self.sync_micros <= INLINE_SYNC_MICROS_MAX;
        let mut written = false;
        for (number, batch) in merge_batches(batches) {
            let result = if can_write_inline {
                self.disk.persist_inline(&batch)
            } else {
                None
            };
            match result {
                Some(Ok(micros)) => {
                    self.record_sync_time(batch.must_sync.then_some(micros));
                    self.handle(Input::Persisted(number))?;
                    written = true;
                }
                Some(Err(error)) => return Err(store_failed(error)),
                None => self.disk.persist(number, batch),
            }
        }
        Ok(written)
    }
}

/// Merges consecutive batches where possible, so that they share one write.
fn merge_batches(batches: Vec<(u64, Batch)>) -> Vec<(u64, Batch)> {
    let mut joined: Vec<(u64, Batch)> = Vec::new();
    for (number, batch) in batches {
        let rest = match joined.last_mut() {
            Some((last_number, last)) => {
                let rest = merge::join(last, batch);
                if rest.is_none() {
                    *last_number = number;
                }
                rest
            }
            None => Some(batch),
        };
        joined.extend(rest.map(|batch| (number, batch)));
    }
    joined
}

fn thread_spawn_failed(error: std::io::Error) -> Stopped {
    store_failed(log_store::Error {
        doing: "starting the snapshot thread",
        source: Box::new(error),
    })
}
