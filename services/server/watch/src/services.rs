//! The stream that sends Kubernetes Services to one node. Each stream reads from shared change logs
//! at its own pace, so a slow node needs no queue of its own.

use berth_client::http2::encode;
use berth_domain::id::NodeName;
use berth_proto::v1::{ScheduledPods, ServiceUpdate};
use berthd_facts::{Facts, ServiceLogs};
use berthd_leader::Reads;
use berthd_replica::failure::Failure;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How often a node is told how old its Service data is, if nothing else is sent. A node that
/// misses two of these updates hands its Services over to kube-proxy.
const AGE_EVERY: Duration = Duration::from_secs(1);
/// The pause after an update is this time multiplied by the number of watchers, because a change
/// costs one update per watcher. Changes made during the pause are sent together.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(100);
/// The longest pause after an update, however many nodes are watching.
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// Creates the Service watchers for one listener. Its reference count gives the number of watchers.
#[derive(Clone)]
pub struct Services(Arc<Reads>);

/// One node's position in the stream of Services.
pub struct Watcher {
    services: Services,
    node: NodeName,
    /// Reads the change logs of the node's cluster. `None` while that cluster's Services are not
    /// known.
    reader: Option<Reader>,
}

struct Reader {
    logs: ServiceLogs,
    /// How far this node has read two change logs, or `None` if it needs a snapshot. The first log
    /// has the cluster's Services. The second has the node's pods that opt out of having Service
    /// addresses translated in their sockets.
    positions: Option<(u64, u64)>,
    is_synced: bool,
    /// True if an operator was connected when the node was last updated.
    has_source: bool,
    pause_until: Instant,
    /// True if the pods scheduled on the node may have changed, so that they must be read again.
    are_pods_due: bool,
    pods: Option<ScheduledPods>,
}

impl Services {
    /// Creates the source of Service streams. It does no work until a node starts watching.
    pub fn new(reads: Reads) -> Self {
        Self(Arc::new(reads))
    }

    /// Starts a node's stream of Services. This only works on the leader, because only the leader
    /// receives the operator's reports.
    pub async fn watch(&self, node: NodeName) -> Result<Watcher, Failure> {
        self.0.read(|_| ()).await?;
        Ok(Watcher {
            services: self.clone(),
            node,
            reader: None,
        })
    }

    /// Returns how long a watcher pauses after an update. The number of watchers is taken from the
    /// reference count, because each one holds a clone.
    fn pause(&self) -> Duration {
        let watchers = u32::try_from(Arc::strong_count(&self.0)).unwrap_or(u32::MAX);
        (PAUSE_PER_WATCHER * watchers).min(PAUSE_MAX)
    }
}

impl Watcher {
    /// Waits for the next encoded gRPC messages to send to the node. Returns at least once per
    /// `AGE_EVERY`.
    pub async fn next(&mut self) -> Vec<Bytes> {
        if let Ok(news) = timeout_at(Instant::now() + AGE_EVERY, self.next_changes()).await {
            return news;
        }
        let Some(reader) = &mut self.reader else {
            return vec![encode(&ServiceUpdate::default())];
        };
        // Also send any changes that are being held back by a pause. This update tells the node how
        // old its data is, and that age assumes that the node has those changes.
        reader.is_synced = false;
        reader.pull(self.services.0.facts(), &self.node)
    }

    async fn next_changes(&mut self) -> Vec<Bytes> {
        loop {
            let Some(reader) = &mut self.reader else {
                match self.services.0.facts().service_logs(self.node.as_str()) {
                    Ok(logs) => self.reader = Some(Reader::new(logs)),
                    // The wait cannot fail, because the sender lives as long as the store of the
                    // operator's reports.
                    Err(mut news) => drop(news.changed().await),
                }
                continue;
            };
            if reader.changed().await.is_none() {
                self.reader = None;
                continue;
            }
            let messages = reader.pull(self.services.0.facts(), &self.node);
            if !messages.is_empty() {
                reader.pause_until = Instant::now() + self.services.pause();
                return messages;
            }
        }
    }
}

impl Reader {
    fn new(logs: ServiceLogs) -> Self {
        Self {
            logs,
            positions: None,
            is_synced: false,
            has_source: false,
            pause_until: Instant::now(),
            are_pods_due: true,
            pods: None,
        }
    }

    /// Waits until there may be something to send. Returns `None` if the logs have been closed.
    ///
    /// Normally waits for the pause after the last update to end. Returns at once if a pod opts out
    /// of the translation of Service addresses, because that pod is about to start.
    async fn changed(&mut self) -> Option<()> {
        if !self.is_synced {
            return Some(());
        }
        let common = async {
            sleep_until(self.pause_until).await;
            self.logs.common.changed().await
        };
        tokio::select! {
            changed = common => changed.ok(),
            changed = self.logs.opt_outs.changed() => {
                self.are_pods_due = true;
                changed.ok()
            }
        }
    }

    /// Reads the pods scheduled on the node again, if they may have changed. Returns true if they
    /// did change.
    fn refresh_pods(&mut self, facts: &Facts, node: &NodeName) -> bool {
        if !std::mem::take(&mut self.are_pods_due) {
            return false;
        }
        let pods = facts.scheduled_pods(&self.logs.cluster, node.as_str());
        std::mem::replace(&mut self.pods, pods) != self.pods
    }

    /// Returns the messages that the node still needs, or an empty list if it is up to date.
    fn pull(&mut self, facts: &Facts, node: &NodeName) -> Vec<Bytes> {
        // Read the data's age and the node's pods before reading the logs. The logs are then at
        // least as recent, so the node is not told about a state whose changes it has not received.
        let age_ms = facts.live_age_ms(&self.logs.cluster);
        self.is_synced &= self.has_source == age_ms.is_some();
        self.has_source = age_ms.is_some();
        let has_new_pods = self.refresh_pods(facts, node);
        let common = self.logs.common.borrow_and_update();
        let opt_outs = self.logs.opt_outs.borrow();
        let last = Some((common.last(), opt_outs.last()));
        if self.positions == last && self.is_synced && !has_new_pods {
            return Vec::new();
        }
        let changes = { self.positions }.and_then(|(common_position, opt_out_position)| {
            common
                .since(common_position)
                .zip(opt_outs.since(opt_out_position))
        });
        let scheduled = self
            .pods
            .as_ref()
            .filter(|_| has_new_pods || changes.is_none())
            .cloned();
        let mut messages = Vec::from_iter(changes.is_none().then(snapshot_marker));
        let (common_changes, opt_out_changes) =
            changes.unwrap_or_else(|| (common.snapshot(), opt_outs.snapshot()));
        self.positions = Some((common_changes.position, opt_out_changes.position));
        messages.extend(
            common_changes
                .messages
                .into_iter()
                .chain(opt_out_changes.messages),
        );
        self.is_synced = self.positions == last;
        messages.push(encode(&ServiceUpdate {
            synced: self.is_synced,
            age_ms: self.is_synced.then_some(age_ms.unwrap_or(u64::MAX)),
            scheduled,
            ..ServiceUpdate::default()
        }));
        messages
    }
}

fn snapshot_marker() -> Bytes {
    encode(&ServiceUpdate {
        begins_snapshot: true,
        ..ServiceUpdate::default()
    })
}
