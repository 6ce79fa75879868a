//! Reads the servers' Kubernetes objects once per round, and describes them for the planner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use berth_conventions::rebuild::{CURRENT, LOCK};
use berth_disks::Lineage;
use berth_disks::published::{CONFIG_MAP, DECIDED, MEMBERS};
use berth_operator_planner::{
    self as planner, Decision, Facts, LedgerCopy, Operators, SERVERS, Settings,
};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, PodSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;

use super::apis::{Apis, value};
use super::copy::Manifest;
use super::{node_of, nodes, pods, record, volumes};
use crate::failure::{Failure, with_timeout};
use crate::subnets;

/// The name of the operators' Deployment and of their disruption budget.
pub const OPERATOR: &str = "berth-operator";
/// An annotation that the chart sets on its workloads. It holds the Helm value `replicas`. An
/// admission policy rejects a value that is too low to keep all raft members running.
const REPLICAS: &str = "berth.io/replicas";
/// An annotation that tells the operator to scale the servers' StatefulSet to the number of nodes.
/// The chart sets it on the StatefulSet if Helm saw fewer than three nodes.
const FOLLOWS_NODES: &str = "berth.io/follows-nodes";

/// The Kubernetes objects that one reconciliation round has read. Later writes use their uids and
/// resource versions as preconditions.
pub struct Objects {
    pub set: StatefulSet,
    pub pods: BTreeMap<String, Pod>,
    pub claims: BTreeMap<String, PersistentVolumeClaim>,
    pub nodes: Vec<Arc<Node>>,
    pub members: ConfigMap,
    pub lock: ConfigMap,
    pub disks: ConfigMap,
    pub copy: Manifest,
    pub budget: Option<PodDisruptionBudget>,
}

/// The objects that one round has read, their description, and the planner's decision.
pub struct Round {
    pub objects: Objects,
    pub facts: Facts,
    pub decision: Decision,
}

impl Objects {
    /// Returns `None` if the servers' StatefulSet does not exist.
    pub async fn read(apis: &Apis, nodes: Vec<Arc<Node>>) -> Result<Option<Self>, Failure> {
        let Some(set) = apis.stateful_set().await? else {
            return Ok(None);
        };
        let pods = with_timeout(apis.pods.list(&apis.selector)).await?;
        let mut claims = BTreeMap::new();
        for server in SERVERS {
            let claim = with_timeout(apis.claims.get_opt(&format!("data-{server}"))).await?;
            claims.extend(claim.map(|claim| (server.to_owned(), claim)));
        }
        let budget = with_timeout(apis.namespaced().get_opt(OPERATOR)).await?;
        Ok(Some(Self {
            set,
            pods: pods.into_iter().map(|pod| (pod.name_any(), pod)).collect(),
            claims,
            nodes,
            members: apis.map(MEMBERS).await?,
            lock: apis.map(LOCK).await?,
            disks: apis.map(CONFIG_MAP).await?,
            copy: Manifest::read(apis).await?,
            budget,
        }))
    }

    /// Builds the planner's input from the Kubernetes objects. The caller then adds the reports
    /// from the servers and the nodes.
    pub async fn describe(
        &self,
        apis: &Apis,
        operators: &[Pod],
        may_rebuild: bool,
    ) -> Result<Facts, Failure> {
        let spec = self.set.spec.clone().unwrap_or_default();
        let template = spec.template.spec.unwrap_or_default();
        let record = record::read(&self.members);
        let mut servers = Vec::new();
        for name in SERVERS {
            let is_only_voter = record.voters.iter().eq([name]);
            let pod = self.pods.get(name);
            let claim = match self.claims.get(name) {
                Some(claim) => Some(volumes::describe(apis, claim, &self.nodes).await?),
                None => None,
            };
            servers.push(planner::Server {
                name: name.to_owned(),
                pod: pod.map(|pod| pods::describe(pod, &self.set, is_only_voter)),
                claim,
                ..planner::Server::default()
            });
        }
        let size = spec.replicas.unwrap_or_default() as usize;
        let wanted = self.set.annotations().get(REPLICAS);
        let described = self
            .nodes
            .iter()
            .map(|node| (node.name_any(), nodes::describe(node, &template)));
        let has_begun = with_timeout(apis.maps.get_opt(subnets::CLUSTER_CONFIG_MAP))
            .await?
            .is_some();
        Ok(Facts {
            now_wall_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            unused_cluster_id: format!("rebuilt-{:.16}", berth_client::request_id()),
            settings: Settings {
                wanted: wanted.and_then(|own| own.parse().ok()).unwrap_or(size),
                size,
                follows_nodes: self.set.annotations().contains_key(FOLLOWS_NODES),
                min_voters: min_voters(&template),
                makes_volumes: apis.volumes_folder.is_some(),
                may_rebuild,
            },
            nodes: described.collect(),
            operators: self.describe_operators(apis, operators, &servers).await?,
            servers,
            record,
            has_begun,
            copy: self.describe_copy(),
            lock: record::read_lock(&self.lock, &self.set),
            decided: value(&self.disks, DECIDED)
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            ..Facts::default()
        })
    }

    pub fn node(&self, name: Option<&str>) -> Option<&Node> {
        let mut nodes = self.nodes.iter().map(|node| &**node);
        nodes.find(|node| node.metadata.name.as_deref() == name)
    }

    async fn describe_operators(
        &self,
        apis: &Apis,
        operators: &[Pod],
        servers: &[planner::Server],
    ) -> Result<Operators, Failure> {
        let scale = with_timeout(apis.namespaced::<Deployment>().get_scale(OPERATOR)).await?;
        let works = |pod: &&Pod| {
            let is_reachable = self
                .node(node_of(pod))
                .is_some_and(|node| !nodes::is_unreachable(node));
            is_reachable && pods::is_ready(pod) && pod.metadata.deletion_timestamp.is_none()
        };
        let mut with_servers = servers.iter().filter_map(|server| self.node(server.node()));
        let second = operators.get(1).and_then(|pod| pod.spec.as_ref());
        // Leave a disruption budget alone if the user or another controller has created it. Berth's
        // has the label, or is owned by the servers' StatefulSet.
        let is_foreign = self.budget.iter().any(|budget| {
            let mut owners = budget.owner_references().iter();
            !crate::owned::is_marked(budget)
                && !owners.any(|owner| Some(&owner.uid) == self.set.metadata.uid.as_ref())
        });
        Ok(Operators {
            size: scale
                .spec
                .and_then(|spec| spec.replicas)
                .unwrap_or_default() as usize,
            working: operators.iter().filter(works).count(),
            is_evicted: operators.iter().any(|pod| node_of(pod).is_none()),
            may_have_budget: !is_foreign
                && second
                    .is_some_and(|spec| with_servers.all(|node| nodes::is_selected(node, spec))),
            has_budget: !is_foreign && self.budget.is_some(),
        })
    }

    fn describe_copy(&self) -> Option<LedgerCopy> {
        let copy = self.copy.copy(CURRENT)?;
        let objection = if !self.copy.problem().is_empty() {
            Some("Kubernetes' copy of the claims and settings is out of date".to_owned())
        } else {
            (!copy.shared_with.is_empty()).then(|| {
                format!(
                    "the ledger also serves {}, which the operator cannot check",
                    copy.shared_with
                )
            })
        };
        Some(LedgerCopy {
            summary: Lineage::from(copy.position?).summary,
            objection,
        })
    }
}

fn min_voters(template: &PodSpec) -> usize {
    let mut variables = template
        .containers
        .iter()
        .flat_map(|own| &own.env)
        .flatten();
    let variable = variables.find(|own| own.name == "BERTH_MIN_VOTERS");
    variable
        .and_then(|own| own.value.as_ref()?.parse().ok())
        .unwrap_or(1)
}
