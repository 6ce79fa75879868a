//! Adds servers and a second operator as nodes come. A pod without a node would hold up every rollout, and `helm --wait`.

use std::fmt::Debug;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Node;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;
use tracing::info;

use super::record::Members;
use crate::failure::{Failure, within};

/// Set by the chart on its workloads: the value `replicas`. An admission policy refuses a number that would stop a member.
const REPLICAS: &str = "berth.io/replicas";
/// Set by the chart on the servers' StatefulSet if it was installed on fewer than three nodes: the operator sets its size.
const FOLLOWS_NODES: &str = "berth.io/follows-nodes";
const OPERATOR: &str = "berth-operator";

/// The numbers that both workloads' sizes follow from.
struct Counts {
    /// The value `replicas`.
    wanted: usize,
    /// The nodes that may take a server.
    nodes: usize,
    /// The servers that have a node.
    scheduled: usize,
    /// The smallest size that runs every member.
    needed: usize,
}

impl Counts {
    fn servers(&self, current: usize) -> usize {
        current.max(self.nodes).min(self.wanted).max(self.needed)
    }

    /// A second server shows that a second node admits Berth's pods.
    fn operators(&self, current: usize) -> usize {
        current
            .max(self.scheduled)
            .min(self.nodes)
            .min(self.wanted)
            .clamp(1, 2)
    }
}

pub async fn follow_nodes(
    kubernetes: &kube::Client,
    set: &StatefulSet,
    members: &Members,
    scheduled: usize,
) -> Result<(), Failure> {
    let annotations = set.annotations();
    let Some(wanted) = annotations.get(REPLICAS).and_then(|text| text.parse().ok()) else {
        return Ok(());
    };
    let nodes = if scheduled < wanted {
        count_nodes(kubernetes, set).await?.max(scheduled)
    } else {
        scheduled
    };
    let counts = Counts {
        wanted,
        nodes,
        scheduled,
        needed: members.min_replicas(),
    };
    let namespace = set.namespace().unwrap_or_default();
    // `kubectl berth restore` starts the servers one by one.
    if annotations.contains_key(FOLLOWS_NODES) && !annotations.contains_key("berth.io/rebuild") {
        let sets = Api::<StatefulSet>::namespaced(kubernetes.clone(), &namespace);
        resize(&sets, &set.name_any(), |current| counts.servers(current)).await?;
    }
    let deployments = Api::<Deployment>::namespaced(kubernetes.clone(), &namespace);
    resize(&deployments, OPERATOR, |current| counts.operators(current)).await
}

/// Counts up to three nodes. Taints and affinities are left to the scheduler, so a server may still have to wait.
async fn count_nodes(kubernetes: &kube::Client, set: &StatefulSet) -> Result<usize, Failure> {
    let mut labels = "type!=virtual-kubelet,kubernetes.io/os!=windows".to_owned();
    let pod = set
        .spec
        .as_ref()
        .and_then(|spec| spec.template.spec.as_ref());
    for (key, value) in pod.iter().flat_map(|pod| &pod.node_selector).flatten() {
        labels += &format!(",{key}={value}");
    }
    let usable = ListParams::default()
        .labels(&labels)
        .fields("spec.unschedulable=false")
        .limit(3);
    let nodes = Api::<Node>::all(kubernetes.clone());
    Ok(within(nodes.list(&usable)).await?.items.len())
}

/// Leaves a workload alone that an administrator has scaled to zero.
async fn resize<K>(api: &Api<K>, name: &str, size: impl Fn(usize) -> usize) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let scale = within(api.get_scale(name)).await?;
    let current = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0) as usize;
    let replicas = size(current);
    if current > 0 && replicas != current {
        let patch = json!({"metadata": {"resourceVersion": scale.metadata.resource_version}, "spec": {"replicas": replicas}});
        within(api.patch_scale(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        info!(
            workload = name,
            replicas, "scaled a workload to match the cluster's nodes"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Counts;

    /// Promise: servers grow with the nodes. They shrink only by the value, and never past a member. Operators never outnumber nodes.
    #[test]
    fn servers_grow_and_do_not_shrink_by_themselves() {
        let counts = |wanted, nodes, needed| Counts {
            wanted,
            nodes,
            scheduled: nodes,
            needed,
        };
        assert_eq!(
            [1, 2, 3].map(|nodes| counts(3, nodes, 1).servers(1)),
            [1, 2, 3]
        );
        assert_eq!(counts(3, 1, 1).servers(3), 3);
        assert_eq!(counts(1, 3, 3).servers(3), 3);
        assert_eq!(counts(1, 3, 1).servers(3), 1);
        assert_eq!(
            [0, 1, 2, 3].map(|nodes| counts(3, nodes, 1).operators(1)),
            [1, 1, 2, 2]
        );
        assert_eq!(counts(3, 1, 1).operators(2), 1);
    }
}
