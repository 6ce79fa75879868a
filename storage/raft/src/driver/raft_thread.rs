//! The raft thread's main loop. Each iteration takes the commands from the inbox, advances the
//! replica's clock, and then carries out the replica's outputs.

mod intake;
mod perform;

use super::desk::PendingRequests;
use super::event::{Event, Sink, Stopped};
use super::handle::{Command, Shared};
use super::log_thread::Disk;
use super::snapshot_thread::Fetcher;
use crate::log_store::{self, LogStore};
use crate::options::Options;
use crate::replica::input::Input;
use crate::replica::{Fatal, Replica};
use crate::state_machine::StateMachine;
use crate::transport::Transport;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The state that the raft thread owns.
pub(crate) struct RaftThread<M: StateMachine, S: LogStore> {
    pub(super) replica: Replica<M>,
    pub(super) options: Options,
    pub(super) inbox: Receiver<Command<M>>,
    pub(super) shared: Arc<Shared>,
    pub(super) disk: Arc<Disk<M, S>>,
    pub(super) log_thread: Option<JoinHandle<()>>,
    pub(super) transport: Box<dyn Transport>,
    pub(super) fetcher: Arc<Mutex<Fetcher>>,
    pub(super) sink: Sink<M>,
    pub(super) desk: PendingRequests<M>,
    pub(super) clock: TickClock,
    pub(super) sync_micros: u64,
    pub(super) snapshot_micros: u64,
}

/// Converts elapsed real time to raft ticks.
pub(crate) struct TickClock {
    last_tick: Instant,
}

/// The most commands taken from the inbox in one loop iteration. The limit ensures that ticks are
/// processed and messages are sent even under heavy load.
const DRAIN_MAX: usize = 1024;

/// The raft thread writes to disk itself only if the current loop iteration handled at most this
/// many commands. With more commands, it hands the write to the log thread. The cost of that
/// hand-over is then spread over many commands.
const INLINE_COMMANDS_MAX: usize = 4;

/// The raft thread writes to disk itself only while the average sync takes at most this long. A
/// slower disk would block the thread and delay heartbeats.
const INLINE_SYNC_MICROS_MAX: u64 = 2_000;

/// The most ticks that are delivered at once after the thread has stalled. Delivering all missed
/// ticks would start an unnecessary election.
const TICK_BURST_MAX: u32 = 2;

/// Sets the weight in the moving average of sync times: each new sample counts for one eighth.
const AVERAGE_PARTS: u64 = 8;

// === impl TickClock ===

impl TickClock {
    pub(crate) fn start() -> Self {
        TickClock {
            last_tick: Instant::now(),
        }
    }

    fn until_next(&self, tick: Duration) -> Duration {
        (self.last_tick + tick).saturating_duration_since(Instant::now())
    }

    /// Returns the number of whole ticks that have passed since the last call, and advances the
    /// clock by that many.
    fn elapsed(&mut self, tick: Duration) -> u32 {
        let since_last_tick = self.last_tick.elapsed();
        let ticks =
            (since_last_tick.as_nanos() / tick.as_nanos().max(1)).min(u128::from(u32::MAX)) as u32;
        self.last_tick += tick.saturating_mul(ticks);
        ticks
    }
}

// === impl RaftThread ===

impl<M: StateMachine, S: LogStore> RaftThread<M, S> {
    /// Runs the raft thread until the replica is shut down, is removed from the cluster, or fails.
    /// The last event sent is `Event::Stopped`, with the reason.
    pub(super) fn run(mut self) {
        let stopped = self.run_until_stopped();
        self.desk.close();
        self.refuse_inbox();
        self.disk.close();
        // The log thread may be blocked sending a report to the full inbox. Keep draining the inbox
        // until that thread has ended.
        while self
            .log_thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
        {
            match self.inbox.recv_timeout(Duration::from_millis(1)) {
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if let Some(Err(_)) = self.log_thread.take().map(JoinHandle::join) {
            tracing::error!(
                "the thread that writes the raft log panicked; this is a bug, please report it"
            );
        }
        (self.sink)(vec![Event::Stopped(stopped)]);
    }

    fn run_until_stopped(&mut self) -> Stopped {
        // Process the outputs once before waiting for input, because there may already be some.
        // They come from replaying the log at startup, or from the election that a cluster's only
        // voter starts immediately.
        let mut turn = self.process_outputs(0);
        loop {
            match turn {
                Ok(()) => turn = self.run_iteration(),
                Err(stopped) => return stopped,
            }
        }
    }

    fn run_iteration(&mut self) -> Result<(), Stopped> {
        let commands = self.drain()?;
        self.take_shared()?;
        self.tick()?;
        self.process_outputs(commands)
    }

    fn tick(&mut self) -> Result<(), Stopped> {
        let ticks = self.clock.elapsed(self.options.tick);
        if ticks as usize >= self.options.election_ticks {
            tracing::warn!(
                ticks,
                "the server stalled for longer than the election timeout, which can cause a leader election; check the machine for CPU \
                 starvation or pauses"
            );
            self.handle(Input::Paused)?;
        }
        for _ in 0..ticks.min(TICK_BURST_MAX) {
            self.handle(Input::Tick)?;
        }
        Ok(())
    }

    fn handle(&mut self, input: Input) -> Result<(), Stopped> {
        self.replica.handle(input).map_err(Stopped::Fatal)
    }
}

fn store_failed(error: log_store::Error) -> Stopped {
    Stopped::Fatal(Fatal::Store(error))
}
