//! Rebuilds the cluster when the data of a majority of the voters is permanently lost. It verifies
//! the loss, and orders one server to create a new cluster. It then waits until all nodes have
//! reported their pods to the new cluster.

mod lock;
pub mod poll;
mod probe;
mod proof;

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_client::Client;
use berth_conventions::rebuild::CURRENT;
use berth_proto::v1::{Change, ConfirmNodeRequest, ListNodesRequest, TakeOverRequest};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::api::ListParams;
use kube::{Resource, ResourceExt};

use super::apis::{Apis, delete, save};
use super::copy::{self, Manifest};
use super::plan::Server;
use super::record::Members;
use super::snapshot::{Snapshot, Timers};
use super::{folder_search, hosts, nodes};
use crate::failure::{Failure, with_timeout};
use crate::runner::TaskError;
pub use lock::Lock;
use proof::{DELETED_FOR, Loss, Source};

/// The result of one round of the rebuild logic.
pub enum Progress {
    Idle,
    /// The rebuild is waiting. The text explains why, and what the user can do.
    Waiting(String),
    /// A step was taken, so the next round should follow immediately.
    Made,
}

/// Detects a permanent loss of the voters' data, and drives the automatic rebuild.
pub struct Rebuilder<'a> {
    apis: &'a Apis,
    berth: &'a Client,
    is_enabled: bool,
    /// The ConfigMap that holds the rebuild lock, as it was read in this round.
    map: ConfigMap,
    pub lock: Option<Lock>,
    /// True if an administrator is rebuilding the cluster with berthctl.
    pub is_manual: bool,
}

impl<'a> Rebuilder<'a> {
    pub fn new(apis: &'a Apis, berth: &'a Client, is_enabled: bool) -> Self {
        Self {
            apis,
            berth,
            is_enabled,
            map: ConfigMap::default(),
            lock: None,
            is_manual: false,
        }
    }

    pub async fn reconcile(
        &self,
        snapshot: &mut Snapshot,
        members: &Members,
        has_leader: bool,
        timers: &mut Timers,
    ) -> Result<Progress, TaskError> {
        let is_lost = !has_leader && !self.is_manual && Loss::detect(snapshot, members).is_some();
        let builder = self.lock.as_ref().map(|lock| &lock.builder);
        let is_building = self.lock.as_ref().is_some_and(|lock| {
            !lock.is_built && proof::may_build(snapshot, &lock.builder, timers)
        });
        let progress = if is_lost && !is_building {
            self.try_order_rebuild(snapshot, members, timers).await?
        } else {
            poll::close(self.apis).await?;
            match builder {
                Some(_) if has_leader => self.finish(snapshot).await?,
                Some(host) if is_building && timers.lasted("a server rebuilds") > DELETED_FOR => {
                    Progress::Waiting(format!(
                        "the server on node {} has not finished, perhaps because the backup store does not answer; see its log",
                        host.node
                    ))
                }
                None if !has_leader
                    && timers.lasted("no leader answers") > folder_search::OPEN_FOR * 2 =>
                {
                    proof::describe_standstill(snapshot).map_or(Progress::Idle, Progress::Waiting)
                }
                _ => Progress::Idle,
            }
        };
        Ok(progress)
    }

    /// Orders a server to rebuild the cluster once all conditions for that are met. Otherwise it
    /// reports what it is waiting for.
    async fn try_order_rebuild(
        &self,
        snapshot: &mut Snapshot,
        members: &Members,
        timers: &mut Timers,
    ) -> Result<Progress, TaskError> {
        let Some(loss) = Loss::detect(snapshot, members) else {
            return Ok(Progress::Idle);
        };
        let is_due = loss.lasted(timers) >= DELETED_FOR;
        let manifest = Manifest::read(self.apis).await?;
        let copy = manifest.copy(CURRENT).unwrap_or_default();
        if let Some(cause) =
            proof::manual_rebuild_reason(self.is_enabled, &copy, manifest.problem())
        {
            return Ok(Progress::Waiting(format!("{cause}. {}", loss.advice())));
        }
        let objection = poll::objection(self.apis, timers).await?;
        if !is_due {
            // The waiting period is not over yet, but a server can already start on another node.
            // Deleting its PVC allows that. Nothing is lost if the old Node returns, because its
            // data folder can be found without the PVC.
            let may_start = objection.is_none()
                && snapshot.can_place()
                && !snapshot.servers.iter().any(Server::is_running);
            if may_start {
                self.free_servers(snapshot).await?;
            }
            return Ok(Progress::Waiting("the voters' Nodes must have been deleted, or their disks empty, for two minutes. A rebuild then starts by itself".to_owned()));
        }
        let mut machines = copy::nodes(self.apis, &copy).await?;
        machines.extend(
            members
                .hosts
                .values()
                .map(|host| (host.node.clone(), host.addresses.clone())),
        );
        if let Some(cause) =
            objection.or(probe::find_running_machine(machines, &snapshot.nodes).await)
        {
            return Ok(Progress::Waiting(cause));
        }
        let Source { survivor, unused } = match loss.source(snapshot) {
            Ok(source) => source,
            Err(cause) => return Ok(Progress::Waiting(cause)),
        };
        snapshot.nodes = nodes::list(&self.apis.nodes).await?;
        if Loss::detect(snapshot, members) != Some(loss) {
            return Ok(Progress::Idle);
        }
        let is_candidate = |server: &&Server| {
            server.is_running()
                && survivor
                    .as_ref()
                    .is_none_or(|name| *name == server.pod.name_any())
        };
        let Some(builder) = snapshot
            .servers
            .iter()
            .filter(is_candidate)
            .find_map(|server| snapshot.host_of(server))
        else {
            return self.free_servers(snapshot).await;
        };
        let claims = snapshot.servers.iter().map(|server| server.claim.uid());
        let lock = Lock {
            cluster: format!("rebuilt-{:.16}", berth_client::request_id()),
            copy_revision: copy.position.unwrap_or_default().revision,
            outdated_claims: claims
                .filter(|uid| *uid != builder.claim_uid)
                .flatten()
                .collect(),
            builder,
            is_built: false,
        };
        self.take_lock(snapshot, &lock, &unused).await?;
        Ok(Progress::Made)
    }

    /// Deletes the PVC of a server whose node no longer exists, so that the server can start on
    /// another node and carry out the rebuild.
    async fn free_servers(&self, snapshot: &Snapshot) -> Result<Progress, TaskError> {
        let is_stranded =
            |server: &&Server| server.is_tied() && snapshot.node_for(server).is_none();
        let Some(server) = snapshot
            .servers
            .iter()
            .find(is_stranded)
            .filter(|_| snapshot.free_nodes().count() > 0)
        else {
            return Ok(Progress::Waiting(
                "no server runs yet. If this lasts, add a node that can take one".to_owned(),
            ));
        };
        delete(&self.apis.claims, &server.claim).await?;
        Ok(Progress::Made)
    }

    async fn take_lock(
        &self,
        snapshot: &Snapshot,
        lock: &Lock,
        unused: &[String],
    ) -> Result<(), Failure> {
        // Clear the hosts file, so that no client finds the old servers again. The task that
        // publishes addresses will add the running servers back.
        let hosts = ConfigMap {
            data: None,
            ..self.apis.map(hosts::CONFIG_MAP).await?
        };
        save(&self.apis.maps, hosts::CONFIG_MAP, hosts).await?;
        self.write_lock(lock).await?;
        let note = format!(
            "a majority of Berth's servers have lost their data, so the server on node {} creates the cluster {}; \
             `kubectl berth check` will say what was lost. {}",
            lock.builder.node,
            lock.cluster,
            unused.join("; ")
        );
        self.apis
            .report(snapshot.set.object_ref(&()), "Rebuilding", &note)
            .await;
        Ok(())
    }

    /// Finishes a rebuild. The new cluster must learn which addresses the pods on every node use,
    /// but cannot know which nodes exist. Once every Node that should run an agent has reported,
    /// this tells the new cluster that there are no others.
    async fn finish(&self, snapshot: &Snapshot) -> Result<Progress, TaskError> {
        let recovery = self
            .berth
            .get_recovery(Default::default())
            .await?
            .recovery
            .unwrap_or_default();
        if recovery.closed_revision > 0 {
            // The recovery is complete, so let the new cluster take over the cloud resources. A
            // cluster from a recovery drill must not touch them, but this recovery is real. So the
            // ENIs of deleted Nodes should be released as usual.
            let change = Change {
                reason: "the original cluster's servers have lost their data".to_owned(),
                ..Change::default()
            };
            self.berth
                .take_over(TakeOverRequest {
                    change: Some(change),
                })
                .await?;
            delete(&self.apis.maps, &self.map).await?;
            return Ok(Progress::Made);
        }
        if !recovery.waiting.is_empty() {
            return Ok(Progress::Waiting("the nodes are reporting their pods. If this lasts, run `kubectl berth recover status`".to_owned()));
        }
        let agents = ListParams::default().fields("metadata.name=berth-agent");
        let agents = with_timeout(self.apis.namespaced::<DaemonSet>().list(&agents))
            .await?
            .items
            .pop();
        let template = agents
            .and_then(|agents| agents.spec?.template.spec)
            .unwrap_or_default();
        // Check that every Node has registered with the new cluster. A node that registers later is
        // not missed: the servers keep the recovery open until it has reported its pods.
        let registered = self
            .berth
            .list_all(ListNodesRequest::default())
            .await?
            .items;
        let registered =
            BTreeSet::from_iter(registered.into_iter().map(|node| node.name.to_lowercase()));
        let missing = |all: &[Arc<Node>]| {
            let names = all
                .iter()
                .filter(|node| nodes::is_selected(node, &template))
                .map(|node| node.name_any());
            names.filter(|name| !registered.contains(name)).min()
        };
        let unknown = match missing(&snapshot.nodes) {
            None => missing(&nodes::list(&self.apis.nodes).await?),
            found => found,
        };
        if let Some(name) = unknown {
            return Ok(Progress::Waiting(format!(
                "the agent of node {name} has not reported. Start it, or switch the machine off and delete its Node"
            )));
        }
        let change = Change {
            reason: "every Node of Kubernetes has reported".to_owned(),
            ..Change::default()
        };
        self.berth
            .confirm_node(ConfirmNodeRequest {
                change: Some(change),
                node: String::new(),
                unknown_nodes: true,
            })
            .await?;
        Ok(Progress::Made)
    }
}
