//! The stream that tells nodes about their cluster: subnets, nodes, and where each address is.
//!
//! Every replica turns applied changes into encoded batches (`feed`), so that a new leader can resume its predecessor's streams.
//! A [`Watcher`] is only a revision in that shared backlog. None of this runs on the threads that serve ADDs.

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
pub use wire::{Encoding, endpoint};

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

/// network.proto promises an update every 15 s.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Nodes that start together share a snapshot. A later one gets a new snapshot, rather than many batches after an old one.
const SNAPSHOT_REUSE: Duration = Duration::from_secs(5);
/// A snapshot is kept longer among many watchers, because it is dear then and batches are rare.
const SNAPSHOT_REUSE_PER_WATCHER: Duration = Duration::from_millis(5);

/// One per process; clones share it.
#[derive(Clone)]
pub struct Network(Arc<Shared>);

struct Shared {
    reads: Reads,
    /// Its receivers are the watchers. Only a change on the wire wakes them.
    backlog: watch::Sender<Backlog>,
    /// How far the backlog is; none before the first look at the ledger.
    fed: watch::Sender<Option<Revision>>,
    /// The last snapshot of each [`Encoding`].
    snapshots: [Mutex<Option<Snapshot>>; 2],
    watchers: Thread,
    /// Apart from the watchers, so that a thousand snapshots do not make it miss changes.
    feeder: Thread,
}

#[derive(Clone)]
struct Snapshot {
    head: Head,
    messages: Vec<Bytes>,
    made: Instant,
}

/// A runtime on a thread that ends when this is dropped.
pub struct Thread {
    pub runtime: Handle,
    _alive: oneshot::Sender<()>,
}

/// One node's place in the stream.
pub struct Watcher {
    network: Network,
    backlog: watch::Receiver<Backlog>,
    node: (NodeId, NodeName),
    encoding: Encoding,
    /// The node has everything up to here.
    origin: String,
    revision: Revision,
    /// The ledger's revision when the call came; none once the node has been synced.
    begins_at: Option<Revision>,
}

impl Network {
    /// Starts both threads. Abort the returned task to stop following the ledger.
    pub fn start(
        reads: Reads,
        applied: broadcast::Receiver<Applied>,
    ) -> io::Result<(Self, JoinHandle<()>)> {
        let shared = Arc::new(Shared {
            reads,
            backlog: watch::Sender::default(),
            fed: watch::Sender::default(),
            snapshots: Default::default(),
            watchers: Thread::start("watchers")?,
            feeder: Thread::start("network-feed")?,
        });
        let feed = feed::run(Arc::clone(&shared), applied);
        let feed = shared.feeder.runtime.spawn(feed);
        Ok((Self(shared), feed))
    }

    /// Where streams, and the connections that carry them, should run.
    pub fn runtime(&self) -> &Handle {
        &self.0.watchers.runtime
    }

    /// Begins a stream for a registered node that has everything up to `revision` of `origin`.
    ///
    /// Only the leader does: a follower learns of a commit a heartbeat later, and cannot tell how far behind it is.
    pub async fn watch(
        &self,
        name: NodeName,
        origin: String,
        revision: Revision,
        encoding: Encoding,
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
            encoding,
            // What is ahead of the leader is not of this ledger.
            origin: if revision <= newest {
                origin
            } else {
                String::new()
            },
            revision,
            begins_at: Some(newest),
        })
    }

    /// Returns when this replica has stopped leading, with where to go instead.
    pub async fn deposed(&self) -> Failure {
        self.0.reads.deposed().await
    }

    async fn until_fed(&self, revision: Revision) {
        let mut fed = self.0.fed.subscribe();
        // `self` holds the sender, so this cannot fail.
        drop(fed.wait_for(|fed| *fed >= Some(revision)).await);
    }

    /// A snapshot from which the backlog goes on. The lock makes all who need one wait for the same.
    async fn snapshot(&self, encoding: Encoding) -> Result<Snapshot, Failure> {
        let mut kept = self.0.snapshots[encoding as usize].lock().await;
        let age_max = SNAPSHOT_REUSE.max(SNAPSHOT_REUSE_PER_WATCHER * feed::watchers(&self.0));
        let is_usable = |kept: &&Snapshot| {
            let Head {
                origin, revision, ..
            } = &kept.head;
            kept.made.elapsed() < age_max && self.0.backlog.borrow().resumes(origin, *revision)
        };
        if let Some(snapshot) = kept.as_ref().filter(is_usable) {
            return Ok(snapshot.clone());
        }
        let ledger = self.0.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let encoded = tokio::task::spawn_blocking(move || {
            let tracker = Tracker::new(&ledger);
            let messages = wire::snapshot(tracker.head(), &tracker.everything(&ledger), encoding);
            (tracker.head().clone(), messages)
        });
        let (head, messages) = encoded.await.map_err(|_| Failure::Unavailable {
            reason: "this server is shutting down; try another one".into(),
        })?;
        self.until_fed(head.revision).await;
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
    /// Waits for the next gRPC messages to send. Their bytes are shared with all other watchers.
    pub async fn next(&mut self) -> Result<Vec<Bytes>, Failure> {
        match self.begins_at {
            Some(revision) => self.network.until_fed(revision).await,
            None => drop(timeout(HEARTBEAT, self.backlog.changed()).await),
        }
        if let Some(messages) = self.catch_up()? {
            self.begins_at = None;
            return Ok(messages);
        }
        let Snapshot { head, messages, .. } = self.network.snapshot(self.encoding).await?;
        (self.origin, self.revision) = (head.origin, head.revision);
        self.begins_at = Some(head.revision);
        Ok(messages)
    }

    /// None if the backlog does not reach back far enough.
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
