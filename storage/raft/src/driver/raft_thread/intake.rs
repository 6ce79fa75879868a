//! Handles the raft thread's inputs: the commands in its inbox, the values shared with the handles,
//! and the reports from the log thread.

use super::{AVERAGE_PARTS, DRAIN_MAX, RaftThread, TICK_BURST_MAX, store_failed};
use crate::driver::event::{Event, Stopped};
use crate::driver::handle::Command;
use crate::driver::inside::ThreadReport;
use crate::log_store::LogStore;
use crate::replica::input::Input;
use crate::replica::output::{ChangeRefused, DropReason, ReadRefused, TransferRefused};
use crate::state_machine::StateMachine;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;

// === impl RaftThread ===

impl<M: StateMachine, S: LogStore> RaftThread<M, S> {
    pub(super) fn drain(&mut self) -> Result<usize, Stopped> {
        let ticks = (self.replica.ticks_until_needed() as u32).clamp(1, TICK_BURST_MAX);
        let first = match self
            .inbox
            .recv_timeout(self.clock.until_next(self.options.tick * ticks))
        {
            Ok(command) => command,
            Err(RecvTimeoutError::Timeout) => return Ok(0),
            Err(RecvTimeoutError::Disconnected) => return Err(Stopped::Shutdown),
        };
        self.take(first)?;
        let mut commands = 1;
        while commands < DRAIN_MAX
            && let Ok(command) = self.inbox.try_recv()
        {
            self.take(command)?;
            commands += 1;
        }
        Ok(commands)
    }

    pub(super) fn take_shared(&mut self) -> Result<(), Stopped> {
        if self.shared.shutdown.load(Ordering::Acquire) {
            return Err(Stopped::Shutdown);
        }
        self.handle(Input::DurableElsewhere(
            self.shared.durable_elsewhere.load(Ordering::Acquire),
        ))?;
        match self.shared.take_known_stores() {
            Some(stores) => self.handle(stores),
            None => Ok(()),
        }
    }

    fn take(&mut self, command: Command<M>) -> Result<(), Stopped> {
        match self.desk.input(command) {
            Ok(input) => self.handle(input),
            Err(Command::Inspect(inspection, _permit)) => {
                let mut status = self.replica.status();
                status.sync_micros = self.sync_micros;
                status.snapshot_micros = self.snapshot_micros;
                inspection(self.replica.machine(), &status);
                Ok(())
            }
            Err(Command::ReadChunk(request)) => {
                let to = request.to;
                self.disk.read_chunk(request);
                self.handle(Input::SnapshotServing { to })
            }
            Err(Command::Inside(inside)) => self.handle_thread_report(inside),
            Err(_) => Ok(()),
        }
    }

    fn handle_thread_report(&mut self, report: ThreadReport) -> Result<(), Stopped> {
        match report {
            ThreadReport::Persisted {
                number,
                sync_micros,
            } => {
                self.record_sync_time(sync_micros);
                self.handle(Input::Persisted(number))
            }
            ThreadReport::StoreFailed(error) => Err(store_failed(error)),
            ThreadReport::SnapshotTaken { meta, micros } => {
                self.snapshot_micros = micros;
                self.handle(Input::SnapshotTaken(meta))
            }
            ThreadReport::SnapshotArrived { meta, chunks } => {
                self.handle(Input::SnapshotArrived { meta, chunks })
            }
            ThreadReport::SnapshotFailed { index } => self.handle(Input::SnapshotFailed { index }),
        }
    }

    pub(super) fn record_sync_time(&mut self, micros: Option<u64>) {
        let Some(micros) = micros else { return };
        self.sync_micros = match self.sync_micros {
            0 => micros,
            average => (average * (AVERAGE_PARTS - 1) + micros) / AVERAGE_PARTS,
        };
    }

    /// Rejects the requests that were still in the inbox when the raft thread stopped, with the
    /// reason `Stopping`.
    pub(super) fn refuse_inbox(&mut self) {
        let mut events = Vec::new();
        while let Ok(command) = self.inbox.try_recv() {
            match command {
                Command::Propose(data) => events.push(Event::Dropped {
                    data,
                    reason: DropReason::Stopping,
                }),
                Command::Read(query, _permit) => query(Err(ReadRefused::Stopping)),
                Command::Change(_, done) => done(Err(ChangeRefused::Stopping)),
                Command::Transfer(_, done) => done(Err(TransferRefused::Stopping)),
                _ => {}
            }
        }
        if !events.is_empty() {
            (self.sink)(events);
        }
    }
}
