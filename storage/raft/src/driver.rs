//! Runs a replica and does its IO. There is one raft thread, one thread that writes the log, and a
//! temporary thread for each snapshot that is being encoded or fetched.
//!
//! This is the only part of the crate that uses clocks and threads.

pub mod event;
pub mod handle;
#[cfg(feature = "testkit")]
pub mod seat;
pub mod source;

mod closing;
pub(crate) mod desk;
mod inside;
mod log_thread;
mod merge;
mod raft_thread;
mod snapshot_thread;

use crate::log_store::LogStore;
use crate::options::Options;
use crate::replica::output::Output;
use crate::start::{self, Start};
use crate::state_machine::StateMachine;
use crate::transport::Transport;
use event::{Event, Sink};
use handle::{Handle, Shared};
use parking_lot::Mutex;
use source::SnapshotSource;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};

/// The components that [`run`] needs to start a replica.
pub struct Parts<M: StateMachine, S: LogStore> {
    /// The replica's settings, such as its member id and its timeouts.
    pub options: Options,
    /// Whether the replica creates a new cluster, joins an existing one, or restarts from its
    /// stored data.
    pub start: Start,
    /// The storage for the raft log and the snapshots.
    pub store: S,
    /// The state machine, in its initial state. It is restored from the newest snapshot before the
    /// threads start.
    pub machine: M,
    /// Sends raft messages to the other members.
    pub transport: Box<dyn Transport>,
    /// Downloads snapshots from the other members.
    pub source: Box<dyn SnapshotSource>,
    /// The callback that receives the replica's events, such as applied entries and role changes.
    pub sink: Sink<M>,
}

/// The threads and the store of a running replica. After `Handle::shutdown`, call [`Running::join`]
/// to wait until the threads have ended and the store is closed.
#[derive(Debug)]
pub struct Running {
    thread: JoinHandle<()>,
    store: closing::Closed,
}

/// The reason why a replica could not be started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store could not be loaded, or it does not match the options or the requested start mode.
    #[error("cannot load this server's data")]
    Start(#[from] start::Error),
    /// The operating system could not create a thread.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
}

/// The most commands that may wait in the raft thread's inbox. When the inbox is full, callers get
/// the error `Full`, which provides back-pressure.
const INBOX_MAX: usize = 4096;

/// Starts a replica. First loads the store, restores the newest snapshot and replays the log on the
/// calling thread. Then starts the raft thread and the log thread.
pub fn run<M: StateMachine, S: LogStore>(
    parts: Parts<M, S>,
) -> Result<(Handle<M>, Running), Error> {
    let Parts {
        options,
        start,
        mut store,
        machine,
        transport,
        source,
        mut sink,
    } = parts;
    let replayed = &mut |outputs: &mut _| emit_replayed_entry(outputs, &mut sink);
    let replica = start::open_with(&mut store, &start, machine, options.clone(), replayed)?;
    let (store, closed) = closing::Closing::new(store);
    let (sender, inbox) = sync_channel(INBOX_MAX);
    let shared = Arc::new(Shared::default());
    let disk = Arc::new(log_thread::Disk::new(store, sender.clone()));
    let log_thread = log_thread::spawn(Arc::clone(&disk)).map_err(Error::Thread)?;
    let fetcher = snapshot_thread::Fetcher::new(source);
    let raft_thread = raft_thread::RaftThread {
        replica,
        options,
        inbox,
        shared: Arc::clone(&shared),
        disk,
        log_thread: Some(log_thread),
        transport,
        fetcher: Arc::new(Mutex::new(fetcher)),
        sink,
        desk: desk::PendingRequests::default(),
        clock: raft_thread::TickClock::start(),
        sync_micros: 0,
        snapshot_micros: 0,
    };
    let thread = Builder::new()
        .name("berth-raft".to_owned())
        .spawn(move || raft_thread.run())
        .map_err(Error::Thread)?;
    let running = Running {
        thread,
        store: closed,
    };
    Ok((Handle::new(sender, INBOX_MAX, shared), running))
}

/// Takes the effect of the entry that was just replayed, and passes it to the event callback. Other
/// outputs, such as membership changes, stay queued. The raft thread handles them when it starts.
fn emit_replayed_entry<M: StateMachine>(outputs: &mut Vec<Output<M>>, sink: &mut Sink<M>) {
    match outputs.pop() {
        Some(Output::Applied {
            index,
            term,
            effect,
        }) => sink(vec![Event::Applied {
            index,
            term,
            effect,
        }]),
        other => outputs.extend(other),
    }
}

// === impl Running ===

impl Running {
    /// Waits until the raft thread and the log thread have ended and the store is closed. After
    /// that, this replica no longer writes to its directory. A snapshot thread may still be waiting
    /// for a download, but it can no longer access the store.
    ///
    /// Returns an error if the raft thread panicked.
    pub fn join(self) -> Result<(), Box<dyn std::any::Any + Send>> {
        self.thread.join()?;
        self.store.wait();
        Ok(())
    }
}
