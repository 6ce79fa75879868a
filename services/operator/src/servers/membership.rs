//! Records the cluster's members, or chooses the first one, and carries out what `plan` derives from them.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::ListMembersRequest;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::mover::{claim_of, delete};
use super::plan::{ClusterState, Server, first_server, intruder};
use super::record::{Members, Record};
use super::{LOOK_EVERY, node_of, scale};
use crate::failure::{Failure, within};
use crate::{chain, subnets};

/// The pause between rounds while pods wait for a leader.
const RETRY_EVERY: Duration = Duration::from_secs(1);
const LEADER_WITHIN: Duration = Duration::from_secs(2);

/// The controller for the servers of one namespace.
pub struct Membership {
    kubernetes: kube::Client,
    selector: ListParams,
    sets: Api<StatefulSet>,
    pods: Api<Pod>,
    claims: Api<PersistentVolumeClaim>,
    maps: Api<ConfigMap>,
}

impl Membership {
    /// A controller for the StatefulSet and the pods with these labels.
    pub fn new(kubernetes: &kube::Client, namespace: &str, selector: &str) -> Self {
        Self {
            kubernetes: kubernetes.clone(),
            selector: ListParams::default().labels(selector),
            sets: Api::namespaced(kubernetes.clone(), namespace),
            pods: Api::namespaced(kubernetes.clone(), namespace),
            claims: Api::namespaced(kubernetes.clone(), namespace),
            maps: Api::namespaced(kubernetes.clone(), namespace),
        }
    }

    pub async fn run(&self, berth: &Client) -> Infallible {
        loop {
            let answer = timeout(
                LEADER_WITHIN,
                berth.list_members(ListMembersRequest::default()),
            )
            .await;
            let listed = answer
                .ok()
                .and_then(Result::ok)
                .map(|list| Members::listed(&list.members));
            let pause = if listed.is_some() {
                LOOK_EVERY
            } else {
                RETRY_EVERY
            };
            if let Err(failure) = self.reconcile(listed).await {
                let failure = chain(&failure);
                warn!(
                    failure,
                    "cannot match the servers to the cluster's nodes; trying again"
                );
            }
            sleep(pause).await;
        }
    }

    /// `listed` is the leader's answer, if there is a leader.
    async fn reconcile(&self, listed: Option<Members>) -> Result<(), Failure> {
        let Some(set) = within(self.sets.list(&self.selector)).await?.items.pop() else {
            return Ok(());
        };
        let record = Record::read(&self.maps).await?;
        let recorded = record.members();
        let mut has_begun = within(self.maps.get_opt(subnets::NOTE)).await?.is_some();
        if listed.is_some() && !has_begun {
            subnets::record_begun(&self.maps).await?;
            has_begun = true;
        }
        let servers = self.servers().await?;
        let members = match listed {
            Some(listed) => listed,
            None if has_begun || self.has_first_claim(&recorded).await? => recorded.clone(),
            None => first_server(&servers).unwrap_or_default(),
        };
        if members != recorded {
            record.write(&self.maps, &members).await?;
            info!(voters = ?members.voters, learners = ?members.learners, "recorded the cluster's members");
        }
        let scheduled = servers.iter().filter_map(|one| node_of(&one.pod)).count();
        let state = ClusterState {
            members: &members,
            has_begun,
            scheduled,
            declared: &json!(set.spec)["template"]["metadata"]["annotations"],
        };
        for server in &servers {
            self.mark(&server.pod, state.marks(server)).await?;
        }
        if let Some(intruder) = intruder(&servers, &members) {
            self.evict(intruder, &servers).await?;
        }
        scale::follow_nodes(&self.kubernetes, &set, &members, scheduled).await
    }

    /// The servers by their names' order, without those whose claim is being replaced.
    async fn servers(&self) -> Result<Vec<Server>, Failure> {
        let mut servers = Vec::new();
        for pod in within(self.pods.list(&self.selector)).await?.items {
            let Some(name) = claim_of(&pod) else { continue };
            let claim = within(self.claims.get_opt(name)).await?;
            let claim = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
            servers.extend(claim.map(|claim| Server { pod, claim }));
        }
        Ok(servers)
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
        let claim = within(self.claims.get_opt(&format!("data-{name}"))).await?;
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
                self.pods
                    .patch(&pod.name_any(), &PatchParams::default(), &patch),
            )
            .await?;
        }
        Ok(())
    }

    /// Also re-creates the servers that wait for any node. That puts them behind the member in the scheduler's queue.
    async fn evict(&self, intruder: &Server, servers: &[Server]) -> Result<(), Failure> {
        for waiting in servers.iter().filter(|one| one.node().is_none()) {
            delete(&self.pods, &waiting.pod).await?;
        }
        delete(&self.claims, &intruder.claim).await?;
        delete(&self.pods, &intruder.pod).await?;
        info!(
            server = intruder.pod.name_any(),
            "took an empty server off the node that has a member's data"
        );
        Ok(())
    }
}
