//! Assembles one server replica from its data directory, raft log, history, raft driver, actors and
//! backend. It has no dependency on gRPC or listeners.
//!
//! A replica uses four threads: the raft thread, the log thread, the history thread and the
//! caller's thread. The API, the router, the actors and the journal all run on the caller's thread.

pub mod components;
mod observer;
mod space;

#[cfg(test)]
mod tests;

use crate::backend::Backend;
use crate::disk::Disk;
use berth_actors::{Clock, MonotonicClock, Spawner};
use berth_domain::id::{self, ClusterId, Endpoint, MemberId, Revision};
use berth_domain::row::Member;
use berth_domain::version::ClusterVersion;
use berth_raft::driver::source::SnapshotSource;
use berth_raft::driver::{self, Running};
use berth_raft::options::Options;
use berth_raft::start::Start;
use berth_raft::status::Role;
use berth_raft::transport::Transport;
use berth_store::Directory;
use berthd_allocator::cloud::Provision;
use berthd_allocator::sessions;
use berthd_allocator::term::SpawnBlocking;
use berthd_replica::feed::Applied;
use berthd_replica::history;
use berthd_replica::journal::{SteadyClock, WallClock};
use berthd_replica::machine::Handle;
use components::{Components, Environment, Limits, Raft};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{broadcast, mpsc, watch};
use uuid::Uuid;

/// A snapshot transfer counts as lost if the receiving member reads no chunk for this many raft
/// ticks. The snapshot is then offered again. With the default tick this is 5 s, which is also how
/// long a connection gets to recover.
const SNAPSHOT_TIMEOUT_TICKS: u64 = 100;

/// How often the wall clock is sampled. Frequent samples are needed to tell a brief jump of the
/// clock from a lasting change.
const WALL_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// The cluster members that are registered in this replica's ledger.
#[derive(Clone, Debug, Default)]
pub struct Registered {
    /// The ledger revision at which the members last changed.
    pub revision: Revision,
    /// The members. Empty until the first one is registered.
    pub rows: Vec<Arc<Member>>,
}

/// The client identities that have revoked certificates, according to the log entries that this
/// replica has applied.
pub type Revoked = BTreeMap<id::Principal, Arc<berth_domain::row::Identity>>;

pub struct EngineOptions {
    pub directory: Directory,
    /// Says whether the replica bootstraps a new cluster, joins an existing one, or recovers.
    pub start: Start,
    pub tick: Duration,
    /// The number of log entries after which a new snapshot is taken.
    pub snapshot_every_entries: u64,
    /// When the log is compacted after a snapshot, this many entries from before the snapshot are
    /// kept.
    pub snapshot_keep_entries: u64,
    pub transport: Box<dyn Transport>,
    /// Fetches snapshots from other replicas.
    pub snapshots: Box<dyn SnapshotSource>,
    /// Fetches history events from other replicas, for changes that this replica never applied
    /// itself.
    pub histories: Box<dyn history::Source>,
    /// The members' client endpoints, as far as they are known at startup. With these, a follower
    /// can redirect clients to the leader even before the members are registered in its ledger.
    pub client_endpoints: BTreeMap<MemberId, Endpoint>,
    /// The cluster version that a new cluster starts with, if this replica becomes its first
    /// leader.
    pub first_version: ClusterVersion,
    pub cloud: Option<Provision>,
    pub session_times: sessions::Times,
    pub retention: history::Retention,
}

/// The fault that stopped a replica, as a single line that includes all its causes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Stopped(pub String);

/// The reason why a replica failed to start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stores in the data directory could not be opened.
    #[error("cannot open the data directory")]
    Store(#[from] berth_store::Error),
    /// The data directory's identity file has an invalid cluster ID.
    #[error(
        "the data directory's identity file has an invalid cluster id (move the directory aside, then start with --rejoin if other \
         servers are running, or else restore a backup)"
    )]
    Cluster(#[from] id::Error),
    /// The raft driver failed to start.
    #[error("cannot start replication")]
    Raft(#[from] driver::Error),
    /// The operating system could not start a thread.
    #[error("cannot start a thread")]
    Thread(#[from] io::Error),
}

/// A running server replica, which owns the raft driver, the history writer and the actors.
pub struct Engine {
    backend: Backend,
    handle: Handle,
    components: Components,
    stopped: mpsc::UnboundedReceiver<Stopped>,
    running: Running,
    history: history::Writer,
    space: tokio::task::JoinHandle<()>,
}

// === impl Engine ===

impl Engine {
    /// Opens the data directory and starts the replica. Must be called on a `LocalSet`, because the
    /// actors run on the calling thread. The snapshot is restored and the log is replayed before
    /// this returns.
    pub fn start(options: EngineOptions) -> Result<Self, Error> {
        let identity = options.directory.identity().clone();
        let cluster = ClusterId::new(&identity.cluster_id)?;
        let log = options.directory.log()?;
        let (store, reader) = options.directory.history()?;
        let raft = Raft::default();
        let (faults, stopped) = mpsc::unbounded_channel();
        let reports = reports(&raft, faults.clone());
        let (history, feeder, progress) = history::Writer::start(
            store,
            reader.clone(),
            Some(options.histories),
            reports,
            options.retention,
        )?;

        let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::start());
        let boot = Uuid::new_v4();
        let (components, machine, sink) = Components::new(Environment {
            cluster,
            boot: boot.into_bytes(),
            wall: wall_clock(Arc::clone(&clock)),
            spawner: Spawner::new(clock),
            aside: blocking_spawner(),
            raft: Arc::clone(&raft),
            feeder,
            progress: Arc::clone(&progress),
            client_endpoints: options.client_endpoints,
            faults,
            limits: Limits::default(),
            first_version: options.first_version,
            cloud: options.cloud,
            session_times: options.session_times,
        });
        let (handle, running) = driver::run(driver::Parts {
            options: Options {
                #[cfg(feature = "planted")]
                mutant: berthd_replica::planted::mutant(),
                tick: options.tick,
                snapshot_every_entries: options.snapshot_every_entries,
                keep_entries: options.snapshot_keep_entries,
                snapshot_patience_ticks: SNAPSHOT_TIMEOUT_TICKS,
                ..Options::new(identity.member_id, boot.into_bytes(), boot.as_u64_pair().0)
            },
            start: options.start,
            store: log,
            machine,
            transport: options.transport,
            source: options.snapshots,
            sink,
        })?;
        // Tell raft up to which log index the history is safely on disk. The history writer may
        // have reported this already, but any report made before the raft handle existed was lost.
        handle.set_durable_elsewhere(reader.through().index);
        raft.get_or_init(|| handle.clone());

        let disk = Disk::default();
        let mut history_reader = history::Reader::new(reader, progress);
        history_reader.limit_bytes = options.retention.bytes;
        let backend = components.backend(handle.clone(), history_reader, disk.clone());
        let space =
            tokio::task::spawn_local(space::watch(options.directory, disk, backend.reads.clone()));
        Ok(Self {
            backend,
            handle,
            components,
            stopped,
            running,
            history,
            space,
        })
    }

    pub fn backend(&self) -> Backend {
        self.backend.clone()
    }

    /// Returns the handle of the raft driver, which takes messages from other replicas and
    /// membership changes.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Returns a receiver for this replica's raft role, including the current leader. Its `ready`
    /// flag is set once the leader's actors have started.
    pub fn role(&self) -> watch::Receiver<Role> {
        self.components.role.clone()
    }

    pub fn members(&self) -> watch::Receiver<Registered> {
        self.components.members.clone()
    }

    pub fn revoked(&self) -> watch::Receiver<Revoked> {
        self.components.revoked.clone()
    }

    /// Returns the channel that broadcasts every change this replica applies, whether or not it is
    /// the leader. A subscriber receives the changes from the time it subscribes.
    pub fn applied(&self) -> broadcast::Sender<Applied> {
        self.components.applied.clone()
    }

    /// Waits until a fault stops the replica, and returns the fault. The process should then report
    /// it and exit.
    pub async fn stopped(&mut self) -> Stopped {
        match self.stopped.recv().await {
            Some(stopped) => stopped,
            // All senders were dropped without reporting a fault.
            None => Stopped(
                "the server's threads exited unexpectedly; this is a bug, please report it".into(),
            ),
        }
    }

    /// Stops the replica, after writing all applied changes durably to the history. Call
    /// [`Reads::transfer_leadership`] first, so that the other replicas need no election.
    pub async fn shutdown(self) {
        self.space.abort();
        // Wait for the disk space task to end, because it holds the data directory's lock. Its
        // cancellation error is expected.
        drop(self.space.await);
        self.handle.shutdown();
        let running = self.running;
        let history = self.history;
        let ended = tokio::task::spawn_blocking(move || {
            if running.join().is_err() {
                tracing::error!("the raft thread panicked; this is a bug, please report it");
            }
            history.finish();
        });
        if let Err(error) = ended.await {
            tracing::error!(%error, "the server's storage threads did not shut down cleanly; this is a bug, please report it");
        }
        self.components.router.stop();
        self.components.journal.stop();
    }
}

/// Creates the history writer's two callbacks. One reports faults. The other tells raft up to which
/// log index the history is on disk, so that raft keeps all later entries when it compacts the log.
fn reports(raft: &Raft, faults: mpsc::UnboundedSender<Stopped>) -> history::Reports {
    let raft = Arc::clone(raft);
    history::Reports {
        durable: Box::new(move |index| {
            if let Some(handle) = raft.get() {
                handle.set_durable_elsewhere(index);
            }
        }),
        failed: Box::new(move |error| observer::report_fault(&faults, &error)),
    }
}

/// Returns a function that runs slow work on the tokio runtime's blocking threads.
fn blocking_spawner() -> SpawnBlocking {
    let runtime = tokio::runtime::Handle::current();
    // The join handle is not needed, because the work delivers its own result.
    Arc::new(move |work| drop(runtime.spawn_blocking(work)))
}

/// Returns the replica's wall clock. Also starts a task that samples it every second until the
/// clock is dropped, so this must be called on a `LocalSet`.
fn wall_clock(monotonic: Arc<dyn Clock>) -> WallClock {
    let steady = Mutex::new(SteadyClock::default());
    let clock: WallClock = Arc::new(move || {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        // Treat a system time before 1970 as 0.
        let wall_ms = since_1970.unwrap_or_default().as_millis();
        let wall_ms = u64::try_from(wall_ms).unwrap_or(u64::MAX);
        let mut steady = steady.lock();
        steady.timestamp_ms(monotonic.now_ms(), wall_ms)
    });
    let watched = Arc::downgrade(&clock);
    tokio::task::spawn_local(async move {
        let mut ticks = berthd_replica::ticker::every(WALL_CLOCK_EVERY);
        while let Some(clock) = watched.upgrade() {
            clock();
            drop(clock);
            ticks.tick().await;
        }
    });
    clock
}
