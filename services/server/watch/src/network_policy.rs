//! NetworkPolicies on the leader. This module streams each node's rules, receives the nodes'
//! reports, and answers administrators' queries.
//!
//! The policy logic is in `berth-policy`, which keeps a model of each cluster's pods and policies.
//! The models only exist while some node enforces policies, and they run on a dedicated thread (see
//! `feed`). Queries do not use the models. They read the ledger and the Kubernetes state that the
//! operator reports.

mod addresses;
mod denials;
mod enforcement;
mod explain;
mod feed;
mod hub;
mod nodes;
mod revocation;
mod service;
mod stale_peers;
#[cfg(feature = "planted")]
pub mod stepped;
mod trace;
mod troubles;

pub use trace::{Target, TraceQuery};

use crate::network::Thread;
use berth_domain::Ledger;
use berth_policy::WatcherId;
use berth_proto::v1;
use berthd_facts::AGE_EVERY;
use berthd_leader::Reads;
use berthd_replica::failure::Failure;
use berthd_replica::feed::Applied;
use denials::Denials;
use hub::Hub;
use nodes::Nodes;
use parking_lot::Mutex;
use stale_peers::Reuse;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Notify, broadcast};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// The leader's NetworkPolicy service. There is one per process, which all clones share.
#[derive(Clone)]
pub struct NetworkPolicies(Arc<Shared>);

struct Shared {
    reads: Reads,
    /// The policy models and the nodes' streams. Only code that runs on `thread` may take this
    /// lock, because the lock can be held for up to a second.
    hub: Mutex<Hub>,
    nodes: Mutex<Nodes>,
    denials: Mutex<Denials>,
    reuses: Mutex<BTreeSet<Reuse>>,
    /// Wakes the feed task when the reported Kubernetes state has changed, or a node's stream has
    /// started or ended.
    wake: Arc<Notify>,
    thread: Thread,
}

/// One node's stream of NetworkPolicy rules. It must be used and dropped on
/// [`NetworkPolicies::runtime`].
pub struct Watcher {
    shared: Arc<Shared>,
    id: WatcherId,
    node: String,
    has_news: Arc<Notify>,
}

impl NetworkPolicies {
    /// Starts the thread for NetworkPolicies. Abort the returned task to stop following the ledger.
    pub fn start(
        reads: Reads,
        applied: broadcast::Sender<Applied>,
    ) -> io::Result<(Self, JoinHandle<()>)> {
        let policies = Self::without_feed(reads)?;
        let feed = feed::run(Arc::clone(&policies.0), applied);
        let feed = policies.runtime().spawn(feed);
        Ok((policies, feed))
    }

    /// Creates the service without the task that follows the ledger. The simulator needs this,
    /// because a task on another thread would make its runs differ.
    pub fn without_feed(reads: Reads) -> io::Result<Self> {
        Ok(Self(Arc::new(Shared {
            reads,
            hub: Mutex::default(),
            nodes: Mutex::default(),
            denials: Mutex::default(),
            reuses: Mutex::default(),
            wake: Arc::default(),
            thread: Thread::start("policies")?,
        })))
    }

    /// Returns the runtime on which the nodes' NetworkPolicy calls must run.
    pub fn runtime(&self) -> &Handle {
        &self.0.thread.runtime
    }

    /// Starts a node's stream of rules. Its first snapshot will include every allocation whose ADD
    /// was answered before this call.
    pub async fn watch(&self, request: v1::WatchPoliciesRequest) -> Result<Watcher, Failure> {
        let node = request.node.clone();
        let revision = self.0.reads.read(Ledger::revision).await?;
        let (id, has_news) = self.0.hub.lock().open(request, revision);
        self.0.nodes.lock().opened(&node);
        self.0.wake.notify_one();
        Ok(Watcher {
            shared: Arc::clone(&self.0),
            id,
            node,
            has_news,
        })
    }

    /// Processes a node's report about its NetworkPolicy enforcement and denied connections. The
    /// caller must already have sanitised its texts.
    pub async fn report(&self, mut report: v1::PolicyReport) -> Result<(), Failure> {
        let reads = &self.0.reads;
        if !reads.role().leads() {
            return Err(reads.not_leader());
        }
        self.0.hub.lock().stale_peers.acknowledged(
            &report.node,
            report.applied_serial,
            Instant::now(),
        );
        let denials = std::mem::take(&mut report.denials);
        if !denials.is_empty() {
            let ledger = reads.read_stale(|ledger, _| ledger.clone()).await?;
            let now_wall_ms = berthd_leader::wall_clock::now_wall_ms();
            for denial in denials {
                let denial = denials::with_pod_names(
                    denial,
                    &report.node,
                    &ledger,
                    reads.facts(),
                    now_wall_ms,
                );
                self.0.denials.lock().add(denial);
            }
        }
        self.0.nodes.lock().reported(report, Instant::now());
        Ok(())
    }

    /// Returns the denied connections that match the filter, newest first. Fails on a follower.
    pub async fn denials(
        &self,
        filter: &v1::ListDenialsRequest,
    ) -> Result<v1::ListDenialsResponse, Failure> {
        self.0.reads.read(|_| ()).await?;
        Ok(self.0.denials.lock().list(filter))
    }
}

impl Watcher {
    /// Waits for the next updates to send to the node, or returns a heartbeat if there are none.
    /// Fails when this replica is no longer the leader.
    pub async fn next(&mut self) -> Result<Vec<v1::PolicyUpdate>, Failure> {
        let heartbeat_at = Instant::now() + AGE_EVERY;
        loop {
            let is_silent = tokio::select! {
                biased;
                failure = self.shared.reads.wait_until_not_leader() => return Err(failure),
                news = timeout_at(heartbeat_at, self.has_news.notified()) => news.is_err(),
            };
            let mut hub = self.shared.hub.lock();
            if hub.must_restart(self.id) {
                return Err(Failure::Unavailable {
                    reason:
                        "the node's rules must be compared with the ledger again; restart the watch"
                            .into(),
                });
            }
            let updates = hub.updates(self.id, Instant::now());
            if !updates.is_empty() {
                return Ok(updates);
            }
            if is_silent || Instant::now() >= heartbeat_at {
                return Ok(vec![hub.heartbeat(self.id, Instant::now())]);
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.hub.lock().close(self.id);
        self.shared.nodes.lock().closed(&self.node, Instant::now());
        self.shared.wake.notify_one();
    }
}
