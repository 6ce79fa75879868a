//! Streams the watched Kubernetes objects to Berth's servers: first the complete state, then each
//! change.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use berth_client::{Client, Facts, FactsSession, FactsSource, PolicyReporting};
use berth_proto::v1::NetworkPolicyMode;
use berth_proto::v1::facts_report::Report;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::Error;
use crate::arguments::Arguments;
use crate::events::Events;
use crate::follower::{Follower, FollowerUpdate};
use crate::health::Health;
use crate::known::{Directory, KnownObjects};
use crate::network::{failed_sandboxes, surroundings};
use crate::objects::{CronJob, DaemonSet, Job, Rollout};
use crate::objects::{
    Deployment, EndpointSlice, Namespace, NetworkPolicy, Node, Object, Pod, Service, StatefulSet,
};
use crate::objects::{Instance, IpamClaim, Migration, VirtualMachine};
use crate::runner::Runner;

/// The capacity of the channel from the watch tasks to Berth's client. The client only stores the
/// reports in memory, so a small buffer is enough.
const CHANNEL_CAPACITY: usize = 64;
/// The longest time to spend closing the stream to the servers. It is short because it delays the
/// operator's shutdown.
const END_WITHIN: Duration = Duration::from_secs(2);
/// How long the servers may take to acknowledge the operator's reports before a warning is logged.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(10);
/// At startup, the operator waits for the servers to acknowledge its first report before it applies
/// custom resources. This is the longest time that it waits. After that, it applies them anyway.
const SYNCED_WITHIN: Duration = Duration::from_secs(30);
/// Once the operator's last report of Services is this old, the agents stop handling Services and
/// leave them to kube-proxy.
const OUTDATED: Duration = Duration::from_secs(25);

/// Watches Kubernetes objects, and reports them to Berth's servers.
pub struct Feed {
    followers: JoinSet<Error>,
    updates: mpsc::Receiver<FollowerUpdate>,
    runner: Runner,
    kubernetes: kube::Client,
    objects: Directory,
    /// The cluster's NetworkPolicy mode, which can change while the operator runs.
    mode: watch::Receiver<NetworkPolicyMode>,
    restores: watch::Receiver<()>,
    followed: WatchFreshness,
    /// The stream to the servers. It is `None` until every kind has been listed once.
    session: Option<FactsSession>,
    /// True once the servers have acknowledged the first report, which includes the networks that
    /// the cluster already uses. It starts as true if this operator does not report those networks.
    is_synced: watch::Sender<bool>,
}

/// Tracks how up to date the watch of each kind is.
#[derive(Default)]
struct WatchFreshness {
    /// Maps each kind to the last time at which its watch was known to be up to date. Kinds that
    /// have not been listed yet, or that RBAC forbids, are absent.
    confirmations: HashMap<&'static str, Instant>,
    /// The time since which the Node watch has run without interruption and without seeing a
    /// deletion. Any Node that is missing now has been missing at least since then.
    nodes_missing_since: Option<Instant>,
}

// === impl Followed ===

impl WatchFreshness {
    fn record(&mut self, update: &FollowerUpdate) {
        let is_deletion = |fact: &Report| matches!(fact, Report::Node(node) if node.gone);
        match update {
            FollowerUpdate::Listing(Node::KIND) | FollowerUpdate::Interrupted(Node::KIND) => {
                self.nodes_missing_since = None
            }
            FollowerUpdate::Facts(facts) if facts.iter().any(is_deletion) => {
                self.nodes_missing_since = None
            }
            FollowerUpdate::Confirmed(kind, at) => {
                self.confirmations.insert(kind, *at);
                if *kind == Node::KIND {
                    self.nodes_missing_since.get_or_insert_with(Instant::now);
                }
            }
            FollowerUpdate::Interrupted(kind) => self.interrupt(kind),
            FollowerUpdate::Forbidden(kind) => _ = self.confirmations.remove(kind),
            FollowerUpdate::Listing(_) | FollowerUpdate::Facts(_) => {}
        }
    }

    /// Returns a lower bound on how long each missing Node has been missing.
    ///
    /// A hanging watch would not show that a Node has come back. So the time counts only up to the
    /// moment when the watch was last known to be up to date.
    fn nodes_missing_for(&self) -> Duration {
        match (self.nodes_missing_since, self.confirmations.get(Node::KIND)) {
            (Some(since), Some(confirmed_at)) => confirmed_at.saturating_duration_since(since),
            _ => Duration::ZERO,
        }
    }

    /// Returns the last time at which all watches that matter for NetworkPolicies and Services were
    /// known to be up to date.
    fn confirmed_at(&self) -> Instant {
        let kinds = [
            Node::KIND,
            Namespace::KIND,
            Pod::KIND,
            NetworkPolicy::KIND,
            Service::KIND,
            EndpointSlice::KIND,
        ];
        let times = kinds
            .into_iter()
            .filter_map(|kind| self.confirmations.get(kind).copied());
        times.fold(Instant::now(), Instant::min)
    }

    /// Marks Services or EndpointSlices as outdated as soon as their watch is interrupted. The
    /// nodes then leave Services to kube-proxy, whose own watch may still work.
    fn interrupt(&mut self, kind: &str) {
        if [Service::KIND, EndpointSlice::KIND].contains(&kind)
            && let Some(at) = self.confirmations.get_mut(kind)
            && let Some(outdated) = Instant::now().checked_sub(OUTDATED)
        {
            *at = outdated.min(*at);
        }
    }

    fn policies(&self, mode: NetworkPolicyMode) -> PolicyReporting {
        let is_complete = self.confirmations.contains_key(NetworkPolicy::KIND);
        PolicyReporting { is_complete, mode }
    }

    /// Returns true if both Services and EndpointSlices are being watched. Both are needed, because
    /// a Service that is reported without its EndpointSlices would refuse every connection.
    fn has_services(&self) -> bool {
        self.confirmations.contains_key(Service::KIND)
            && self.confirmations.contains_key(EndpointSlice::KIND)
    }
}

// === impl Feed ===

impl Feed {
    /// Starts a watch task for each kind that the operator reports. Must be called within a tokio
    /// runtime.
    pub fn start(
        kubernetes: &kube::Client,
        runner: &Runner,
        mode: watch::Receiver<NetworkPolicyMode>,
        restores: watch::Receiver<()>,
        arguments: &Arguments,
    ) -> Self {
        let (sender, updates) = mpsc::channel(CHANNEL_CAPACITY);
        let mut feed = Self {
            followers: JoinSet::new(),
            updates,
            runner: runner.clone(),
            kubernetes: kubernetes.clone(),
            objects: Directory::default(),
            mode,
            restores,
            followed: WatchFreshness::default(),
            session: None,
            is_synced: watch::Sender::new(arguments.chart.network.is_none()),
        };
        feed.follow::<Node>(kubernetes, &sender);
        feed.follow::<Namespace>(kubernetes, &sender);
        feed.follow::<StatefulSet>(kubernetes, &sender);
        feed.follow::<Deployment>(kubernetes, &sender);
        feed.follow::<DaemonSet>(kubernetes, &sender);
        feed.follow::<CronJob>(kubernetes, &sender);
        feed.follow::<Job>(kubernetes, &sender);
        feed.follow::<Rollout>(kubernetes, &sender);
        feed.follow::<Pod>(kubernetes, &sender);
        feed.follow::<NetworkPolicy>(kubernetes, &sender);
        if arguments.services {
            feed.follow::<Service>(kubernetes, &sender);
            feed.follow::<EndpointSlice>(kubernetes, &sender);
        }
        if arguments.objects.enabled || arguments.chart.subnets.is_some() {
            feed.follow::<VirtualMachine>(kubernetes, &sender);
            feed.follow::<Instance>(kubernetes, &sender);
            feed.follow::<Migration>(kubernetes, &sender);
            feed.follow::<IpamClaim>(kubernetes, &sender);
            crate::resources::follow(&mut feed, kubernetes, &sender);
        }
        if arguments.chart.network.is_some() {
            let kubernetes = kubernetes.clone();
            let namespace = arguments.lease.lease_namespace.clone();
            let runner = runner.clone();
            feed.followers.spawn(async move {
                tokio::select! {
                    never = surroundings::report(&kubernetes, &namespace, &sender) => match never {},
                    never = failed_sandboxes::report(&kubernetes, &runner, &sender) => match never {},
                }
            });
        }
        feed
    }

    /// Returns a future that completes once the servers know which networks the cluster already
    /// uses. The servers need these to check a new subnet for overlaps. The future also completes
    /// after `SYNCED_WITHIN`, even if the servers have not answered.
    pub fn synced(&self) -> impl Future<Output = ()> + use<> {
        let mut is_synced = self.is_synced.subscribe();
        async move { drop(timeout(SYNCED_WITHIN, is_synced.wait_for(|is| *is)).await) }
    }

    pub fn objects(&self) -> Directory {
        self.objects.clone()
    }

    pub(crate) fn follow<K: Object>(
        &mut self,
        kubernetes: &kube::Client,
        sender: &mpsc::Sender<FollowerUpdate>,
    ) {
        let known = KnownObjects::default();
        let seen = self.runner.health.kind_metrics(K::KIND);
        self.objects.add::<K>(&known);
        let follower = Follower::new::<K>(kubernetes.clone(), sender.clone(), known, seen);
        self.followers.spawn(follower.run(self.restores.clone()));
    }

    /// Reports the Kubernetes state to the servers. Also publishes the problems that the servers
    /// find as Kubernetes events. Returns only with a fatal error.
    pub async fn run(&mut self, source: FactsSource, berth: &Client) -> Error {
        let everything = match self.collect_initial_state().await {
            Ok(everything) => everything,
            Err(error) => return error,
        };
        info!("listed all Kubernetes objects; sending them to Berth's servers");
        let kubernetes = self.kubernetes.clone();
        let objects = self.objects.clone();
        let events = Events::new(kubernetes, &source.cluster, objects);
        let source = source
            .with_policies(self.followed.policies(*self.mode.borrow_and_update()))
            .confirmed_at(self.followed.confirmed_at())
            .with_services(self.followed.has_services());
        let session = self
            .session
            .insert(source.start_with(berth.clone(), everything));
        let runner = &self.runner;
        tokio::select! {
            error = first_follower_error(&mut self.followers) => error,
            never = forward(&mut self.updates, &mut self.mode, &mut self.followed, session, runner) => never,
            never = events.run(berth, runner) => match never {},
            never = runner.report_findings(|fact| session.report(fact)) => match never {},
            refused = monitor_session(session, &runner.health, &self.is_synced) => refused,
        }
    }

    /// Waits until every kind has been listed once. Returns the listed objects, together with the
    /// changes that arrived in the meantime, in order.
    async fn collect_initial_state(&mut self) -> Result<Facts, Error> {
        let mut answered = HashSet::new();
        let mut everything = Facts::default();
        while answered.len() < self.followers.len() {
            tokio::select! {
                error = first_follower_error(&mut self.followers) => return Err(error),
                Some(update) = self.updates.recv() => {
                    self.followed.record(&update);
                    match update {
                        FollowerUpdate::Facts(facts) => everything.extend(facts),
                        FollowerUpdate::Confirmed(kind, _) | FollowerUpdate::Forbidden(kind) => _ = answered.insert(kind),
                        FollowerUpdate::Listing(_) | FollowerUpdate::Interrupted(_) => {}
                    }
                }
            }
        }
        Ok(everything)
    }

    /// Closes the stream on a deliberate shutdown, so that the servers do not wait for the operator
    /// to come back.
    pub async fn end(self) {
        if let Some(session) = self.session {
            session.end(END_WITHIN).await;
        }
    }
}

/// Waits for the first watch task to end, and returns its error. These tasks end only on a fatal
/// error. If there are none, this waits forever.
async fn first_follower_error(followers: &mut JoinSet<Error>) -> Error {
    match followers.join_next().await {
        Some(Ok(error)) => error,
        Some(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
        None => std::future::pending().await,
    }
}

async fn forward<T>(
    updates: &mut mpsc::Receiver<FollowerUpdate>,
    mode: &mut watch::Receiver<NetworkPolicyMode>,
    followed: &mut WatchFreshness,
    session: &FactsSession,
    runner: &Runner,
) -> T {
    loop {
        tokio::select! {
            Some(updates) = updates.recv() => {
                followed.record(&updates);
                match updates {
                    FollowerUpdate::Facts(facts) => facts.into_iter().for_each(|fact| session.report(fact)),
                    // Make the operator's caches list their objects again. If this watch is
                    // hanging, theirs may be too, and kube's watcher would not report that.
                    FollowerUpdate::Interrupted(_) => runner.relist(),
                    FollowerUpdate::Listing(_) | FollowerUpdate::Confirmed(..) | FollowerUpdate::Forbidden(_) => {}
                }
            }
            Ok(()) = mode.changed() => {}
            else => return std::future::pending().await,
        }
        session.set_policies(followed.policies(*mode.borrow_and_update()));
        session.set_services(followed.has_services());
        session.confirm(followed.confirmed_at(), followed.nodes_missing_for());
    }
}

/// Monitors whether the servers acknowledge the operator's reports, and shows the result in the log
/// and the metrics. Returns only if the servers reject this operator permanently.
async fn monitor_session(
    session: &FactsSession,
    health: &Health,
    is_synced: &watch::Sender<bool>,
) -> Error {
    let mut was_settled = false;
    loop {
        let settled = session.settled(ACKNOWLEDGED_WITHIN).await;
        health.set_settled(settled.is_ok());
        is_synced.send_modify(|is| *is |= settled.is_ok());
        match &settled {
            Ok(()) if was_settled => sleep(ACKNOWLEDGED_WITHIN).await,
            Ok(()) => info!("Berth's servers are in sync with Kubernetes"),
            Err(reason) if session.is_over() => return Error::Refused(reason.to_string()),
            Err(reason) => {
                warn!(%reason, "Berth's servers have not acknowledged the latest Kubernetes state; still trying")
            }
        }
        was_settled = settled.is_ok();
    }
}

#[cfg(test)]
mod tests;
