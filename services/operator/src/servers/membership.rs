//! Runs the controller for the servers' raft membership. It records the members or chooses the
//! first one, and carries out the steps that the modules `plan` and `votes` compute.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::reason::Reason;
use berth_proto::v1::ListMembersResponse;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::runtime::watcher::Config;
use kube::{Resource, ResourceExt};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use super::apis::{Apis, delete};
use super::disks::{self, Inventory};
use super::folder_search::Survey;
use super::founding::Founding;
use super::isolation::Isolation;
use super::plan::{ClusterState, in_a_voters_way};
use super::rebuild::{Progress, Rebuilder, poll};
use super::record::{Members, Record};
use super::snapshot::{Snapshot, Timers};
use super::votes::{Layout, NodeState, Step};
use super::{DEBOUNCE, budget, follow_pods, nodes, placement, pods, scale, steps};
use crate::cache::Cache;
use crate::failure::{Failure, with_timeout};
use crate::runner::{Runner, TaskError};
use crate::subnets;

/// How long each round waits for the leader's member list before it continues without one.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// For this long after a rebuild starts, the controller runs its rounds back to back instead of
/// waiting for a trigger. New pods get no addresses until the rebuild is done, so it should finish
/// quickly.
const REBUILT_WITHIN: Duration = Duration::from_secs(60);
/// If a non-voting server occupies a node that a voter needs, its pod is deleted after this time.
/// The time is longer than the scheduler's backoff, so the waiting voter is first in the
/// scheduler's queue when the node becomes free.
const IN_THE_WAY_FOR: Duration = Duration::from_secs(20);

/// The controller that adjusts the server pods and the raft membership as the cluster's nodes come
/// and go.
pub struct Membership<'a> {
    apis: &'a Apis,
    berth: &'a Client,
    runner: &'a Runner,
    nodes: Cache<Node>,
    operators: Cache<Pod>,
    rebuilder: Rebuilder<'a>,
    restores: watch::Receiver<()>,
    timers: Timers,
    survey: Survey,
    founding: Founding,
    /// Sending on this channel triggers the next round immediately.
    next_round: watch::Sender<()>,
    pub isolation: watch::Sender<Isolation>,
}

impl<'a> Membership<'a> {
    pub fn new(
        apis: &'a Apis,
        berth: &'a Client,
        runner: &'a Runner,
        rebuilder: Rebuilder<'a>,
        restores: watch::Receiver<()>,
    ) -> Self {
        Self {
            apis,
            berth,
            runner,
            survey: Survey::default(),
            founding: Founding::default(),
            nodes: Cache::start(runner, apis.nodes.clone(), Config::default(), nodes::trim),
            operators: follow_pods(apis, runner, budget::OPERATORS),
            rebuilder,
            restores,
            timers: Timers::default(),
            next_round: watch::Sender::default(),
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
            .at_most_every(DEBOUNCE)
            .on(pods.changes())
            .on(self.nodes.changes())
            .on(self.next_round.subscribe());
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
        // Ignore the member list if the leader's own entry has no name. A newly elected leader
        // appears without a name until it has registered itself.
        let is_whole = |list: &ListMembersResponse| {
            list.members
                .iter()
                .any(|member| member.id == list.leader_id && !member.name.is_empty())
        };
        let list = answer.ok().and_then(Result::ok).filter(is_whole);
        self.isolation.send_replace(Isolation::detect(
            &snapshot,
            list.is_some(),
            &mut self.timers,
        ));
        self.rebuilder
            .update_lock(&snapshot, list.as_ref(), &mut self.timers)
            .await?;
        let list = list.filter(|list| self.rebuilder.accepts(list));
        let has_begun = self.is_cluster_created(list.is_some()).await?;
        self.ask_disks(&mut snapshot, list.as_ref(), has_begun)
            .await?;
        let record = Record::read(self.apis).await?;
        let mut members = self
            .members(&mut snapshot, &record, list.as_ref(), has_begun)
            .await?;
        let mut layout = snapshot.layout(&members, list.as_ref(), &mut self.timers);
        if has_begun {
            self.place(&snapshot, &mut members, &layout, list.is_some())
                .await;
        }
        let copy = snapshot
            .inventory
            .lineage
            .as_ref()
            .map(|copy| &copy.summary);
        let outdated = snapshot.servers.iter().find(|server| {
            list.iter()
                .any(|list| placement::is_outdated(server, list, copy))
        });
        let discard = outdated.map(|server| Step::Discard(server.pod.name_any()));
        let may_act = !self.rebuilder.is_manual
            && members.placements.is_empty()
            && list.as_ref().map_or(!has_begun, |list| !list.changing);
        let next_step = |layout: &Layout| {
            if has_begun {
                discard.clone().or_else(|| layout.next_step())
            } else {
                clear_for_new_cluster(layout)
            }
        };
        if may_act && next_step(&layout).is_some() {
            snapshot.nodes = nodes::list(&self.apis.nodes).await?;
            layout = snapshot.layout(&members, list.as_ref(), &mut self.timers);
        }
        let step = next_step(&layout).filter(|_| may_act);
        // Save the member list and update the pods' labels before carrying out the step. In the
        // other order, a crash or an eviction right after the step would find them out of date.
        if let Some(Step::Remove(name) | Step::Discard(name)) = &step {
            members
                .retiring
                .extend(snapshot.server(name).and_then(|server| server.claim.uid()));
        }
        if list.is_some() && members.hosts != record.members().hosts {
            poll::record_move(self.apis).await?;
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
            is_cluster_created: has_begun,
            may_grow: snapshot.scheduled() >= snapshot.min_voters().max(3),
            layout: &layout,
            rebuild: self.rebuilder.lock.as_ref(),
            declared: &json!(snapshot.set.spec)["template"]["metadata"]["annotations"],
        };
        // Do not return an error from this call until the rebuilder has run. The rebuilder confirms
        // a loss of data with timers, which restart whenever a round skips it.
        let pods_kept = pods::reconcile(self.apis, &snapshot, &state).await;
        let mut progress = Progress::Idle;
        if has_begun && members.placements.is_empty() {
            progress = self
                .rebuilder
                .reconcile(&mut snapshot, &members, list.is_some(), &mut self.timers)
                .await?;
        }
        let is_urgent =
            self.rebuilder.lock.is_some() && self.timers.lasted("a rebuild") < REBUILT_WITHIN;
        if pods_kept? || is_urgent || matches!(progress, Progress::Made) {
            self.next_round.send_replace(());
        }
        self.report(&snapshot, list.is_some(), progress).await?;
        if let Some(step) = step {
            steps::take(
                self.apis,
                self.berth,
                step,
                &snapshot,
                &list.unwrap_or_default(),
            )
            .await?;
            self.next_round.send_replace(());
            return Ok(());
        }
        if self.rebuilder.lock.is_none() {
            steps::report_stranded(self.apis, &snapshot, &layout).await;
        }
        let is_crowded = list.is_none() && snapshot.free_nodes().count() == 0;
        // Delete the pod of a non-voting server if it occupies a node that a voter needs. The
        // recreated pod may get the same node again, so this can happen more than once.
        if let Some(server) = in_a_voters_way(&snapshot.servers, &members).filter(|_| is_crowded)
            && self
                .timers
                .lasted(&format!("{:?} is in the way", server.pod.uid()))
                > IN_THE_WAY_FOR
        {
            delete(&self.apis.pods, &server.pod).await?;
        }
        scale::follow_nodes(self.apis, &snapshot, &members, self.rebuilder.is_manual).await?;
        let is_needed = members.voters.len() > 1
            || layout
                .replicas
                .iter()
                .any(|replica| layout.must_stay(replica));
        Ok(budget::set(
            self.apis,
            &snapshot,
            is_needed && budget::is_possible(&snapshot),
        )
        .await?)
    }

    async fn ask_disks(
        &mut self,
        snapshot: &mut Snapshot,
        list: Option<&ListMembersResponse>,
        has_begun: bool,
    ) -> Result<(), Failure> {
        disks::ask_servers(self.berth, snapshot, list.is_some()).await;
        let folders = self.survey.update(self.apis, list.is_none()).await?;
        snapshot.inventory = Inventory::read(self.apis, snapshot, folders).await?;
        snapshot.inventory.mark_other_ledgers(list, has_begun);
        Ok(())
    }

    async fn place(
        &mut self,
        snapshot: &Snapshot,
        members: &mut Members,
        layout: &Layout,
        has_leader: bool,
    ) {
        let is_rebuilding = self
            .rebuilder
            .lock
            .as_ref()
            .is_some_and(|lock| has_leader || !lock.is_built);
        if self.rebuilder.is_manual || is_rebuilding || !snapshot.can_place() {
            members.placements.clear();
        } else if let Some(reason) =
            placement::update(snapshot, members, layout, has_leader, &mut self.timers)
        {
            let note = format!("{reason}: {}", json!(members.placements));
            self.apis
                .report(snapshot.set.object_ref(&()), "ServersPlaced", &note)
                .await;
        }
    }

    /// Reports what the servers are waiting for: as a Kubernetes event, in the ConfigMap that
    /// berthctl reads, and as a problem in `berthctl status`.
    async fn report(
        &self,
        snapshot: &Snapshot,
        has_leader: bool,
        progress: Progress,
    ) -> Result<(), Failure> {
        let other_ledger = snapshot.inventory.other_ledger();
        self.runner
            .set_finding(Reason::OtherLedgerFound, "servers", other_ledger.clone());
        if self.rebuilder.is_manual {
            return Ok(());
        }
        let waiting = match progress {
            Progress::Waiting(cause) => Some(cause),
            _ => other_ledger.filter(|_| !has_leader),
        };
        if let Some(cause) = &waiting {
            let note = format!("new pods get no addresses, because Berth's servers wait: {cause}");
            self.apis
                .report(snapshot.set.object_ref(&()), "RebuildWaiting", &note)
                .await;
        }
        snapshot
            .inventory
            .publish(self.apis, has_leader, waiting)
            .await
    }

    async fn is_cluster_created(&self, has_leader: bool) -> Result<bool, Failure> {
        if with_timeout(self.apis.maps.get_opt(subnets::CLUSTER_CONFIG_MAP))
            .await?
            .is_some()
        {
            return Ok(true);
        }
        if has_leader {
            subnets::record_begun(&self.apis.maps).await?;
        }
        // Start the next round immediately, because the first pods are waiting for the cluster to
        // be created.
        self.next_round.send_replace(());
        Ok(has_leader)
    }

    async fn members(
        &mut self,
        snapshot: &mut Snapshot,
        record: &Record,
        list: Option<&ListMembersResponse>,
        has_begun: bool,
    ) -> Result<Members, Failure> {
        let mut recorded = record.members();
        // Forget the members' recorded nodes if Kubernetes' etcd was restored, because the voters
        // may have moved to other nodes since that backup.
        if self.restores.has_changed().unwrap_or(false) {
            recorded.hosts.clear();
        }
        let mut members = match list {
            Some(list) => snapshot.members(list, &recorded),
            None if has_begun => return Ok(recorded),
            None => {
                return self
                    .founding
                    .members(self.apis, snapshot, recorded, &mut self.timers)
                    .await;
            }
        };
        members.retiring.extend(
            self.rebuilder
                .lock
                .iter()
                .flat_map(|lock| lock.outdated_claims.clone()),
        );
        // Remove PVCs that no longer exist from `retiring`, the list of PVCs to delete. Do this
        // only if every server has a pod, because the snapshot omits a server's PVC while its pod
        // is missing.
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
}

/// Returns a step that deletes the PVC of a server whose node was deleted. Use this only before a
/// cluster has been created, when no server has data to lose.
fn clear_for_new_cluster(layout: &Layout) -> Option<Step> {
    let stranded = layout
        .replicas
        .iter()
        .find(|replica| replica.place == NodeState::Deleted && replica.is_tied)?;
    Some(Step::Discard(stranded.name.clone()))
}
