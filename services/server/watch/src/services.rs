//! One node's stream of Kubernetes' Services. It pulls from the facts' logs, so a slow node holds no queue.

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

/// A node that misses two of these updates leaves its Services to kube-proxy.
const AGE_EVERY: Duration = Duration::from_secs(1);
/// A change costs one update per watcher, so the pause after an update grows with their number. Changes during the pause coalesce.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// Makes the watchers of one listener, and counts them.
#[derive(Clone)]
pub struct Services(Arc<Reads>);

/// One node's place in the stream.
pub struct Watcher {
    services: Services,
    node: NodeName,
    /// None while the cluster's Services are not known.
    reader: Option<Reader>,
}

struct Reader {
    logs: ServiceLogs,
    /// In the common log, and in that of the opt-outs. None = a snapshot is due.
    positions: Option<(u64, u64)>,
    is_synced: bool,
    /// As the node was last told.
    has_source: bool,
    pause_until: Instant,
    /// The node's pods may have changed.
    are_pods_due: bool,
    pods: Option<ScheduledPods>,
}

impl Services {
    /// Costs nothing until a node watches.
    pub fn new(reads: Reads) -> Self {
        Self(Arc::new(reads))
    }

    /// Begins a stream. Only the leader does, because only it has facts.
    pub async fn watch(&self, node: NodeName) -> Result<Watcher, Failure> {
        self.0.read(|_| ()).await?;
        Ok(Watcher {
            services: self.clone(),
            node,
            reader: None,
        })
    }

    /// Each watcher has a clone.
    fn pause(&self) -> Duration {
        let watchers = u32::try_from(Arc::strong_count(&self.0)).unwrap_or(u32::MAX);
        (PAUSE_PER_WATCHER * watchers).min(PAUSE_MAX)
    }
}

impl Watcher {
    /// Waits for the next gRPC messages to send.
    pub async fn next(&mut self) -> Vec<Bytes> {
        if let Ok(news) = timeout_at(Instant::now() + AGE_EVERY, self.news()).await {
            return news;
        }
        let Some(reader) = &mut self.reader else {
            return vec![encode(&ServiceUpdate::default())];
        };
        // The age must cover changes that still wait for the end of a pause.
        reader.is_synced = false;
        reader.pull(self.services.0.facts(), &self.node)
    }

    async fn news(&mut self) -> Vec<Bytes> {
        loop {
            let Some(reader) = &mut self.reader else {
                match self.services.0.facts().service_logs(self.node.as_str()) {
                    Ok(logs) => self.reader = Some(Reader::new(logs)),
                    // The facts hold the sender, so this cannot fail.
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

    /// None if the logs have closed. An opt-out ends a pause, because its pod is about to start.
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

    /// Returns whether they have changed.
    fn refresh_pods(&mut self, facts: &Facts, node: &NodeName) -> bool {
        if !std::mem::take(&mut self.are_pods_due) {
            return false;
        }
        let pods = facts.scheduled_pods(&self.logs.cluster, node.as_str());
        std::mem::replace(&mut self.pods, pods) != self.pods
    }

    /// Empty if the node lacks nothing.
    fn pull(&mut self, facts: &Facts, node: &NodeName) -> Vec<Bytes> {
        // Both before the logs, so that the node has all the changes and opt-outs that they vouch for.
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
        let changes = { self.positions }
            .and_then(|(one, other)| common.since(one).zip(opt_outs.since(other)));
        let scheduled = self
            .pods
            .as_ref()
            .filter(|_| has_new_pods || changes.is_none())
            .cloned();
        let mut messages = Vec::from_iter(changes.is_none().then(snapshot_marker));
        let (one, other) = changes.unwrap_or_else(|| (common.snapshot(), opt_outs.snapshot()));
        self.positions = Some((one.position, other.position));
        messages.extend(one.messages.into_iter().chain(other.messages));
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
