//! The stream from which nodes learn about the pod network: its subnets, the other nodes, and which
//! node has each address.
//!
//! Each replica turns the ledger's changes into encoded batches (see `feed`), and keeps the recent
//! ones in a backlog. Followers do this too, so that a new leader can resume the streams of the
//! previous one. All watchers share the backlog, and a [`Watcher`] only stores how far it has got.
//!
//! None of this runs on the threads that serve ADDs.

mod backlog;
mod changes;
mod feed;
mod settings;
#[cfg(feature = "planted")]
pub mod stepped;
mod strays;
#[cfg(test)]
mod tests;
mod wire;

use berthd_replica::feed::Applied;
pub use settings::{bgp_peer, outside};
pub use wire::endpoint;

use backlog::Backlog;
use berth_domain::id::{NodeId, NodeName, Revision};
use berth_domain::outcome::Refusal;
use berthd_leader::Reads;
use berthd_replica::failure::Failure;
use bytes::Bytes;
use changes::{Head, Tracker};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, broadcast, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// How often an empty update is sent when nothing changes. network.proto promises an update at
/// least every 15 s.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long a snapshot is reused, so that nodes which start together share it. A node that starts
/// later gets a new snapshot, rather than an old one followed by many batches.
const SNAPSHOT_REUSE: Duration = Duration::from_secs(5);
/// With many watchers, a snapshot is reused for longer: this time multiplied by the number of
/// watchers. In a large cluster a snapshot is expensive to build, and fewer batches follow it
/// because they are sent less often.
const SNAPSHOT_REUSE_PER_WATCHER: Duration = Duration::from_millis(5);

/// The source of the nodes' network streams. There is one per process, which all clones share.
#[derive(Clone)]
pub struct Network(Arc<Shared>);

struct Shared {
    reads: Reads,
    /// The recent batches of changes. Each watcher holds a receiver, and is only woken if there is
    /// something to send.
    backlog: watch::Sender<Backlog>,
    /// The ledger revision that the backlog has reached, or `None` until the ledger has first been
    /// read.
    backlog_revision: watch::Sender<Option<Revision>>,
    /// The most recent snapshot, kept for reuse.
    snapshot: Mutex<Option<Snapshot>>,
    watchers: Thread,
    /// The thread that follows the ledger. It is separate from the watchers' thread, so that
    /// sending a thousand snapshots cannot make it miss changes.
    feeder: Thread,
}

#[derive(Clone)]
struct Snapshot {
    head: Head,
    messages: Vec<Bytes>,
    made: Instant,
}

/// A dedicated thread that runs a single-threaded tokio runtime. The thread ends when this value is
/// dropped.
pub struct Thread {
    pub runtime: Handle,
    _alive: oneshot::Sender<()>,
}

/// One node's position in the network stream.
pub struct Watcher {
    network: Network,
    backlog: watch::Receiver<Backlog>,
    node: (NodeId, NodeName),
    /// `origin` identifies a ledger, and changes when that ledger is restored or replaced. The node
    /// has received all of that ledger's changes up to `revision`.
    origin: String,
    revision: Revision,
    /// The next messages are only sent once the backlog has reached this revision. It starts as the
    /// ledger's revision when the watch began, and is `None` once the node has caught up.
    begins_at: Option<Revision>,
}

impl Network {
    /// Starts the thread that follows the ledger, and the one that serves the watchers. Abort the
    /// returned task to stop following the ledger.
    pub fn start(
        reads: Reads,
        applied: broadcast::Receiver<Applied>,
    ) -> io::Result<(Self, JoinHandle<()>)> {
        let shared = Arc::new(Shared {
            reads,
            backlog: watch::Sender::default(),
            backlog_revision: watch::Sender::default(),
            snapshot: Mutex::default(),
            watchers: Thread::start("watchers")?,
            feeder: Thread::start("network-feed")?,
        });
        let feed = feed::run(Arc::clone(&shared), applied);
        let feed = shared.feeder.runtime.spawn(feed);
        Ok((Self(shared), feed))
    }

    /// Returns the runtime on which the watch streams, and the connections that carry them, should
    /// run.
    pub fn runtime(&self) -> &Handle {
        &self.0.watchers.runtime
    }

    /// Starts a stream for a registered node. `origin` and `revision` say which ledger the node has
    /// followed so far, and up to which change.
    ///
    /// This only works on the leader. A follower learns of a commit one heartbeat later, and cannot
    /// tell how far behind it is.
    pub async fn watch(
        &self,
        name: NodeName,
        origin: String,
        revision: Revision,
    ) -> Result<Watcher, Failure> {
        let wanted = name.clone();
        let read = self.0.reads.read(move |ledger| {
            let id = ledger.node_named(&wanted).map(|node| node.id);
            (id, ledger.revision())
        });
        let (id, newest) = read.await?;
        Ok(Watcher {
            network: self.clone(),
            backlog: self.0.backlog.subscribe(),
            node: (id.ok_or_else(|| unregistered(&name))?, name),
            // A revision ahead of the leader's cannot be from this ledger, so clear the origin to
            // force a snapshot.
            origin: if revision <= newest {
                origin
            } else {
                String::new()
            },
            revision,
            begins_at: Some(newest),
        })
    }

    /// Waits until this replica is no longer the leader, and returns an error that names the new
    /// leader if it is known.
    pub async fn deposed(&self) -> Failure {
        self.0.reads.wait_until_not_leader().await
    }

    async fn wait_for_backlog(&self, revision: Revision) {
        let mut fed = self.0.backlog_revision.subscribe();
        // The wait cannot fail, because `self` keeps the sender alive.
        drop(fed.wait_for(|fed| *fed >= Some(revision)).await);
    }

    /// Returns a snapshot of the whole network. Reuses a recent snapshot if the backlog still has
    /// all changes made since then. Concurrent callers wait for the same snapshot instead of each
    /// building one.
    async fn snapshot(&self) -> Result<Snapshot, Failure> {
        let mut kept = self.0.snapshot.lock().await;
        let age_max = SNAPSHOT_REUSE.max(SNAPSHOT_REUSE_PER_WATCHER * feed::watchers(&self.0));
        let is_usable = |kept: &&Snapshot| {
            let Head {
                origin, revision, ..
            } = &kept.head;
            kept.made.elapsed() < age_max && self.0.backlog.borrow().can_resume(origin, *revision)
        };
        if let Some(snapshot) = kept.as_ref().filter(is_usable) {
            return Ok(snapshot.clone());
        }
        let ledger = self.0.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let encoded = tokio::task::spawn_blocking(move || {
            let tracker = Tracker::new(&ledger);
            let messages = wire::snapshot(tracker.head(), &tracker.full_state(&ledger));
            (tracker.head().clone(), messages)
        });
        let (head, messages) = encoded.await.map_err(|_| Failure::Unavailable {
            reason: "this server is shutting down; try another one".into(),
        })?;
        self.wait_for_backlog(head.revision).await;
        let made = Instant::now();
        Ok(kept
            .insert(Snapshot {
                head,
                messages,
                made,
            })
            .clone())
    }
}

impl Watcher {
    /// Waits for the next encoded gRPC messages to send to the node. Their bytes are shared with
    /// all other watchers.
    pub async fn next(&mut self) -> Result<Vec<Bytes>, Failure> {
        match self.begins_at {
            Some(revision) => self.network.wait_for_backlog(revision).await,
            None => drop(timeout(HEARTBEAT, self.backlog.changed()).await),
        }
        if let Some(messages) = self.catch_up()? {
            self.begins_at = None;
            return Ok(messages);
        }
        let Snapshot { head, messages, .. } = self.network.snapshot().await?;
        self.origin = head.origin;
        self.revision = head.revision;
        self.begins_at = Some(head.revision);
        Ok(messages)
    }

    /// Returns the messages that bring this node up to date, or `None` if the backlog does not
    /// reach back far enough and a snapshot is needed.
    fn catch_up(&mut self) -> Result<Option<Vec<Bytes>>, Failure> {
        let backlog = self.backlog.borrow_and_update();
        if !backlog.has_node(self.node.0) {
            return Err(unregistered(&self.node.1));
        }
        let messages = backlog.since(&self.origin, self.revision);
        if messages.is_some() {
            self.revision = backlog.revision();
        }
        Ok(messages)
    }
}

fn unregistered(name: &NodeName) -> Failure {
    Failure::Refused(Refusal::NotFound {
        what: "node",
        name: name.to_string(),
    })
}

impl Thread {
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name(name)
            .build()?;
        let (_alive, dropped) = oneshot::channel();
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name(name.into())
            .spawn(move || drop(runtime.block_on(dropped)))?;
        Ok(Self {
            runtime: handle,
            _alive,
        })
    }
}
