//! Everything that is followed, told to Berth: first all that there is, then what changes.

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
use crate::follower::{Follower, Told};
use crate::health::Health;
use crate::known::{Directory, Known};
use crate::network::{failed_sandboxes, surroundings};
use crate::objects::{CronJob, DaemonSet, Job, Rollout};
use crate::objects::{
    Deployment, EndpointSlice, Namespace, NetworkPolicy, Node, Object, Pod, Service, StatefulSet,
};
use crate::objects::{Instance, IpamClaim, Migration, VirtualMachine};
use crate::runner::Runner;

/// Read ahead of what Berth's client takes in, which is memory alone.
const AHEAD: usize = 64;
/// For the end of a stream; whoever stops the operator waits for it.
const END_WITHIN: Duration = Duration::from_secs(2);
/// Facts that nobody has taken for so long are worth a line in the log.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);
/// Objects are applied without the first list after so long.
const SYNCED_WITHIN: Duration = Duration::from_secs(30);
/// From this age on, nodes leave their Services to kube-proxy.
const OUTDATED: Duration = Duration::from_secs(25);

/// Follows, and tells.
pub struct Feed {
    followers: JoinSet<Error>,
    told: mpsc::Receiver<Told>,
    runner: Runner,
    kubernetes: kube::Client,
    objects: Directory,
    /// The cluster's choice, which may change.
    mode: watch::Receiver<NetworkPolicyMode>,
    restores: watch::Receiver<()>,
    followed: Followed,
    /// None until everything was listed once.
    session: Option<FactsSession>,
    /// The servers have the cluster's networks, or this operator reports none.
    is_synced: watch::Sender<bool>,
}

#[derive(Default)]
struct Followed {
    /// The kinds that were listed, and are not forbidden now, with their last confirmations.
    confirmations: HashMap<&'static str, Instant>,
    /// Since then, the watch of Nodes has had no break and has shown no deletion.
    nodes_missing_since: Option<Instant>,
}

// === impl Followed ===

impl Followed {
    fn record(&mut self, told: &Told) {
        let is_deletion = |fact: &Report| matches!(fact, Report::Node(node) if node.gone);
        match told {
            Told::Listing(Node::KIND) | Told::Interrupted(Node::KIND) => {
                self.nodes_missing_since = None
            }
            Told::Facts(facts) if facts.iter().any(is_deletion) => self.nodes_missing_since = None,
            Told::Confirmed(kind, at) => {
                self.confirmations.insert(kind, *at);
                if *kind == Node::KIND {
                    self.nodes_missing_since.get_or_insert_with(Instant::now);
                }
            }
            Told::Interrupted(kind) => self.interrupt(kind),
            Told::Forbidden(kind) => _ = self.confirmations.remove(kind),
            Told::Listing(_) | Told::Facts(_) => {}
        }
    }

    /// Counts only up to the last confirmation, because a watch that hangs shows nothing.
    fn nodes_missing_for(&self) -> Duration {
        match (self.nodes_missing_since, self.confirmations.get(Node::KIND)) {
            (Some(since), Some(confirmed_at)) => confirmed_at.saturating_duration_since(since),
            _ => Duration::ZERO,
        }
    }

    /// The oldest among the kinds that nodes' policies and Services are made of.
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

    /// Withdraws the last confirmation of Services, because kube-proxy's own watch may still work.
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

    /// Services without their slices would refuse every connection.
    fn has_services(&self) -> bool {
        self.confirmations.contains_key(Service::KIND)
            && self.confirmations.contains_key(EndpointSlice::KIND)
    }
}

// === impl Feed ===

impl Feed {
    /// Begins to follow. Needs a tokio runtime.
    pub fn start(
        kubernetes: &kube::Client,
        runner: &Runner,
        mode: watch::Receiver<NetworkPolicyMode>,
        restores: watch::Receiver<()>,
        arguments: &Arguments,
    ) -> Self {
        let (tell, told) = mpsc::channel(AHEAD);
        let mut feed = Self {
            followers: JoinSet::new(),
            told,
            runner: runner.clone(),
            kubernetes: kubernetes.clone(),
            objects: Directory::default(),
            mode,
            restores,
            followed: Followed::default(),
            session: None,
            is_synced: watch::Sender::new(arguments.chart.network.is_none()),
        };
        feed.follow::<Node>(kubernetes, &tell);
        feed.follow::<Namespace>(kubernetes, &tell);
        feed.follow::<StatefulSet>(kubernetes, &tell);
        feed.follow::<Deployment>(kubernetes, &tell);
        feed.follow::<DaemonSet>(kubernetes, &tell);
        feed.follow::<CronJob>(kubernetes, &tell);
        feed.follow::<Job>(kubernetes, &tell);
        feed.follow::<Rollout>(kubernetes, &tell);
        feed.follow::<Pod>(kubernetes, &tell);
        feed.follow::<NetworkPolicy>(kubernetes, &tell);
        if arguments.services {
            feed.follow::<Service>(kubernetes, &tell);
            feed.follow::<EndpointSlice>(kubernetes, &tell);
        }
        if arguments.objects.enabled || arguments.chart.subnets.is_some() {
            feed.follow::<VirtualMachine>(kubernetes, &tell);
            feed.follow::<Instance>(kubernetes, &tell);
            feed.follow::<Migration>(kubernetes, &tell);
            feed.follow::<IpamClaim>(kubernetes, &tell);
            crate::resources::follow(&mut feed, kubernetes, &tell);
        }
        if arguments.chart.network.is_some() {
            let kubernetes = kubernetes.clone();
            let namespace = arguments.lease.lease_namespace.clone();
            let runner = runner.clone();
            feed.followers.spawn(async move {
                tokio::select! {
                    never = surroundings::report(&kubernetes, &namespace, &tell) => match never {},
                    never = failed_sandboxes::report(&kubernetes, &runner, &tell) => match never {},
                }
            });
        }
        feed
    }

    /// Waits until the servers can compare a subnet with the cluster's networks.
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
        tell: &mpsc::Sender<Told>,
    ) {
        let (known, seen) = (Known::default(), self.runner.health.seen(K::KIND));
        self.objects.add::<K>(&known);
        let follower = Follower::new::<K>(kubernetes.clone(), tell.clone(), known, seen);
        self.followers.spawn(follower.run(self.restores.clone()));
    }

    /// Tells Berth for as long as Kubernetes can be followed; why it cannot any more.
    pub async fn run(&mut self, source: FactsSource, berth: &Client) -> Error {
        let everything = match self.everything().await {
            Ok(everything) => everything,
            Err(error) => return error,
        };
        info!("listed all Kubernetes objects; sending them to Berth's servers");
        let (kubernetes, objects) = (self.kubernetes.clone(), self.objects.clone());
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
            error = ended(&mut self.followers) => error,
            never = forward(&mut self.told, &mut self.mode, &mut self.followed, session, runner) => never,
            never = events.run(berth, runner) => match never {},
            never = runner.report_findings(|fact| session.report(fact)) => match never {},
            refused = look_after(session, &runner.health, &self.is_synced) => refused,
        }
    }

    /// All kinds' first lists, and what has changed since, in order.
    async fn everything(&mut self) -> Result<Facts, Error> {
        let mut answered = HashSet::new();
        let mut everything = Facts::default();
        while answered.len() < self.followers.len() {
            tokio::select! {
                error = ended(&mut self.followers) => return Err(error),
                Some(told) = self.told.recv() => {
                    self.followed.record(&told);
                    match told {
                        Told::Facts(facts) => everything.extend(facts),
                        Told::Confirmed(kind, _) | Told::Forbidden(kind) => _ = answered.insert(kind),
                        Told::Listing(_) | Told::Interrupted(_) => {}
                    }
                }
            }
        }
        Ok(everything)
    }

    /// Somebody stops the operator: Berth shall not wait for it to come back.
    pub async fn end(self) {
        if let Some(session) = self.session {
            session.end(END_WITHIN).await;
        }
    }
}

/// The first follower's end. They are never done, so there is one to wait for as long as there are any.
async fn ended(followers: &mut JoinSet<Error>) -> Error {
    match followers.join_next().await {
        Some(Ok(error)) => error,
        Some(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
        None => std::future::pending().await,
    }
}

async fn forward<T>(
    told: &mut mpsc::Receiver<Told>,
    mode: &mut watch::Receiver<NetworkPolicyMode>,
    followed: &mut Followed,
    session: &FactsSession,
    runner: &Runner,
) -> T {
    loop {
        tokio::select! {
            Some(told) = told.recv() => {
                followed.record(&told);
                match told {
                    Told::Facts(facts) => facts.into_iter().for_each(|fact| session.report(fact)),
                    // The caches' watches may hang too, and kube's watcher would not say so.
                    Told::Interrupted(_) => runner.relist(),
                    Told::Listing(_) | Told::Confirmed(..) | Told::Forbidden(_) => {}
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

/// Says when Berth does not take what it is told; ends when it never will.
async fn look_after(
    session: &FactsSession,
    health: &Health,
    is_synced: &watch::Sender<bool>,
) -> Error {
    let mut was_settled = false;
    loop {
        let settled = session.settled(SETTLED_WITHIN).await;
        health.settled(settled.is_ok());
        is_synced.send_modify(|is| *is |= settled.is_ok());
        match &settled {
            Ok(()) if was_settled => sleep(SETTLED_WITHIN).await,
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
