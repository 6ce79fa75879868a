//! Records the cluster's members, or chooses the first one, and carries out what `plan` and `votes` derive from them.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::ListMembersResponse;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use kube::runtime::watcher::Config;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use super::apis::{Apis, delete};
use super::isolation::Isolation;
use super::plan::{ClusterState, Server, first_server, in_a_voters_way, intruder};
use super::rebuild::{Rebuilder, poll};
use super::record::{Members, Record};
use super::snapshot::{Snapshot, Timers};
use super::votes::{Layout, Place, Step};
use super::{GATHER, budget, follow_pods, node_of, nodes, scale, steps};
use crate::cache::Cache;
use crate::failure::{Failure, within};
use crate::runner::{Runner, TaskError};
use crate::subnets;

const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// Longer than the scheduler's backoff, so that a waiting voter is next in its queue.
const IN_THE_WAY_FOR: Duration = Duration::from_secs(20);

/// The controller for the servers of one namespace.
pub struct Membership<'a> {
    apis: &'a Apis,
    berth: &'a Client,
    nodes: Cache<Node>,
    operators: Cache<Pod>,
    rebuilder: Rebuilder<'a>,
    restores: watch::Receiver<()>,
    timers: Timers,
    /// Starts the next round at once.
    again: watch::Sender<()>,
    pub isolation: watch::Sender<Isolation>,
}

impl<'a> Membership<'a> {
    pub fn new(
        apis: &'a Apis,
        berth: &'a Client,
        runner: &Runner,
        rebuilder: Rebuilder<'a>,
        restores: watch::Receiver<()>,
    ) -> Self {
        Self {
            apis,
            berth,
            nodes: Cache::start(runner, apis.nodes.clone(), Config::default(), nodes::trim),
            operators: follow_pods(apis, runner, budget::OPERATORS),
            rebuilder,
            restores,
            timers: Timers::default(),
            again: watch::Sender::default(),
            isolation: watch::Sender::default(),
        }
    }

    pub async fn run(mut self, runner: &Runner) -> Infallible {
        let pods = follow_pods(
            self.apis,
            runner,
            self.apis
                .selector
                .label_selector
                .as_deref()
                .unwrap_or_default(),
        );
        let task = runner
            .task("match the servers to the cluster's nodes")
            .at_most_every(GATHER);
        let task = task
            .on(pods.changes())
            .on(self.nodes.changes())
            .on(self.again.subscribe());
        task.run(async || self.reconcile().await).await
    }

    async fn reconcile(&mut self) -> Result<(), TaskError> {
        self.timers.next_round();
        let answer = timeout(LEADER_WITHIN, self.berth.list_members(Default::default())).await;
        let nodes = self.nodes.store().await?.state();
        let Some(mut snapshot) =
            Snapshot::read(self.apis, nodes, self.operators.list().await?).await?
        else {
            return Ok(());
        };
        // A new leader lists itself without a name until it has registered.
        let is_whole = |list: &ListMembersResponse| {
            list.members
                .iter()
                .any(|one| one.id == list.leader_id && !one.name.is_empty())
        };
        let list = answer.ok().and_then(Result::ok).filter(is_whole);
        self.isolation
            .send_replace(Isolation::of(&snapshot, list.is_some(), &mut self.timers));
        self.rebuilder
            .update_lock(&snapshot, list.as_ref(), &mut self.timers)
            .await?;
        let list = list.filter(|list| self.rebuilder.accepts(list));
        let has_begun = self.has_begun(list.is_some()).await?;
        let record = Record::read(self.apis).await?;
        let mut members = self
            .members(&snapshot, &record, list.as_ref(), has_begun)
            .await?;
        let mut layout = snapshot.layout(&members, list.as_ref(), &mut self.timers);
        let may_act =
            !self.rebuilder.is_manual && list.as_ref().map_or(!has_begun, |list| !list.changing);
        let next_step = |layout: &Layout| {
            if has_begun {
                layout.next_step()
            } else {
                clear_for_new_cluster(layout)
            }
        };
        if may_act && next_step(&layout).is_some() {
            snapshot.nodes = nodes::list(&self.apis.nodes).await?;
            layout = snapshot.layout(&members, list.as_ref(), &mut self.timers);
        }
        let step = next_step(&layout).filter(|_| may_act);
        // The record and the marks come before the step, so that neither a crash nor an eviction can come in between.
        if let Some(Step::Remove(name) | Step::Discard(name)) = &step {
            members
                .retiring
                .extend(snapshot.server(name).and_then(|server| server.claim.uid()));
        }
        if list.is_some() && members.hosts != record.members().hosts {
            poll::stamp(self.apis).await?;
        }
        if members != record.members() {
            record.write(self.apis, &members).await?;
            info!(voters = ?members.voters, learners = ?members.learners, "recorded the cluster's members");
        }
        if members.hosts.is_empty() || list.is_some() {
            self.restores.mark_unchanged();
        }
        let state = ClusterState {
            members: &members,
            has_begun,
            may_grow: snapshot.scheduled() >= snapshot.min_voters().max(3),
            layout: &layout,
            rebuild: self.rebuilder.lock.as_ref(),
            declared: &json!(snapshot.set.spec)["template"]["metadata"]["annotations"],
        };
        // The proof's times must not depend on the writes below.
        let pods_kept = self.keep_pods(&snapshot, &state).await;
        if has_begun
            && self
                .rebuilder
                .reconcile(&mut snapshot, &members, list.is_some(), &mut self.timers)
                .await?
        {
            self.again.send_replace(());
        }
        pods_kept?;
        if let Some(step) = step {
            steps::take(
                self.apis,
                self.berth,
                step,
                &snapshot,
                &list.unwrap_or_default(),
            )
            .await?;
            self.again.send_replace(());
            return Ok(());
        }
        if self.rebuilder.lock.is_none() {
            steps::report_stranded(self.apis, &snapshot, &layout).await;
        }
        let is_crowded = list.is_none() && snapshot.free_nodes() == 0;
        // A new pod may win the node again, so this is repeated.
        if let Some(server) = in_a_voters_way(&snapshot.servers, &members).filter(|_| is_crowded)
            && self
                .timers
                .lasted(&format!("{:?} is in the way", server.pod.uid()))
                > IN_THE_WAY_FOR
        {
            delete(&self.apis.pods, &server.pod).await?;
        }
        scale::follow_nodes(self.apis, &snapshot, &members, self.rebuilder.is_manual).await?;
        let is_needed =
            members.voters.len() > 1 || layout.replicas.iter().any(|one| layout.must_stay(one));
        Ok(budget::set(
            self.apis,
            &snapshot,
            is_needed && budget::is_possible(&snapshot),
        )
        .await?)
    }

    async fn has_begun(&self, has_leader: bool) -> Result<bool, Failure> {
        if within(self.apis.maps.get_opt(subnets::NOTE))
            .await?
            .is_some()
        {
            return Ok(true);
        }
        if has_leader {
            subnets::record_begun(&self.apis.maps).await?;
        }
        // The first pods wait for the next round.
        self.again.send_replace(());
        Ok(has_leader)
    }

    async fn members(
        &self,
        snapshot: &Snapshot,
        record: &Record,
        list: Option<&ListMembersResponse>,
        has_begun: bool,
    ) -> Result<Members, Failure> {
        let mut recorded = record.members();
        // After a restore of Kubernetes, the votes may have left the recorded nodes long ago.
        if self.restores.has_changed().unwrap_or(false) {
            recorded.hosts.clear();
        }
        let mut members = match list {
            Some(list) => snapshot.members(list, &recorded),
            None if has_begun || self.has_first_claim(&recorded).await? => return Ok(recorded),
            None => return Ok(first_server(&snapshot.servers).unwrap_or_default()),
        };
        members.retiring.extend(
            self.rebuilder
                .lock
                .iter()
                .flat_map(|lock| lock.outdated_claims.clone()),
        );
        // Only a server that has a pod shows its claim.
        if snapshot.set.spec.as_ref().and_then(|spec| spec.replicas)
            == Some(snapshot.servers.len() as i32)
            && snapshot.unclaimed.is_empty()
        {
            members.retiring.retain(|uid| {
                snapshot
                    .servers
                    .iter()
                    .any(|server| server.claim.metadata.uid.as_ref() == Some(uid))
            });
        }
        Ok(members)
    }

    async fn keep_pods(
        &self,
        snapshot: &Snapshot,
        state: &ClusterState<'_>,
    ) -> Result<(), Failure> {
        for server in &snapshot.servers {
            self.mark(&server.pod, state.marks(server)).await?;
        }
        for (pod, claim) in &snapshot.unclaimed {
            // A running pod keeps its claim from going, and a StatefulSet makes a missing claim together with a pod.
            let is_in_the_way = match claim {
                Some(uid) => node_of(pod).is_some() && state.members.retiring.contains(uid),
                None => node_of(pod).is_none(),
            };
            if is_in_the_way && pod.metadata.deletion_timestamp.is_none() {
                delete(&self.apis.pods, pod).await?;
            }
            if is_in_the_way || node_of(pod).is_none() {
                self.again.send_replace(());
            }
        }
        // The server that rebuilds has the only data that count.
        let is_builder = |server: &&Server| {
            state
                .rebuild
                .is_some_and(|lock| lock.order_for(server).is_some())
        };
        let builder = snapshot.servers.iter().find(is_builder);
        let builder = builder.map(|server| Members {
            voters: [server.pod.name_any()].into(),
            ..Members::default()
        });
        match intruder(&snapshot.servers, builder.as_ref().unwrap_or(state.members)) {
            Some(intruder) => self.evict(intruder, &snapshot.servers).await,
            None => Ok(()),
        }
    }

    /// The choice of the first server stands for as long as its claim exists, which may hold a cluster already.
    async fn has_first_claim(&self, members: &Members) -> Result<bool, Failure> {
        let Some(name) = members
            .voters
            .first()
            .filter(|_| members.bootstrap_claim.is_some())
        else {
            return Ok(false);
        };
        let claim = within(self.apis.claims.get_opt(&format!("data-{name}"))).await?;
        Ok(claim.is_some_and(|claim| claim.uid() == members.bootstrap_claim))
    }

    async fn mark(&self, pod: &Pod, mut marks: Value) -> Result<(), Failure> {
        let present = json!({"labels": pod.labels(), "annotations": pod.annotations()});
        let is_current = ["labels", "annotations"].iter().all(|part| {
            let mut wanted = marks[part].as_object().into_iter().flatten();
            wanted.all(|(key, value)| present[part][key] == *value)
        });
        if !is_current {
            // The uid keeps the patch from a later pod of this name, which may have another claim.
            marks["uid"] = json!(pod.uid());
            let patch = Patch::Merge(json!({"metadata": marks}));
            within(
                self.apis
                    .pods
                    .patch(&pod.name_any(), &PatchParams::default(), &patch),
            )
            .await?;
        }
        Ok(())
    }

    /// Also re-creates the servers that wait for any node. That puts them behind the member in the scheduler's queue.
    async fn evict(&self, intruder: &Server, servers: &[Server]) -> Result<(), Failure> {
        for waiting in servers.iter().filter(|one| one.node().is_none()) {
            delete(&self.apis.pods, &waiting.pod).await?;
        }
        delete(&self.apis.claims, &intruder.claim).await?;
        delete(&self.apis.pods, &intruder.pod).await?;
        info!(
            server = intruder.pod.name_any(),
            "took an empty server off the node that has a member's data"
        );
        Ok(())
    }
}

/// Before a cluster has begun, no server has data to lose.
fn clear_for_new_cluster(layout: &Layout) -> Option<Step> {
    let stranded = layout
        .replicas
        .iter()
        .find(|one| one.place == Place::Deleted && one.is_tied)?;
    Some(Step::Discard(stranded.name.clone()))
}
