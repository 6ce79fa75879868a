//! Scales the servers and the operators to the number of usable nodes. A pod that cannot be
//! scheduled would block every rollout and `helm --wait`.

use std::fmt::Debug;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;
use tracing::info;

use super::apis::Apis;
use super::nodes::{is_unreachable, is_usable};
use super::record::{Members, replicas_for};
use super::snapshot::Snapshot;
use crate::failure::{Failure, with_timeout};

/// An annotation that the chart sets on its workloads. It holds the Helm value `replicas`. An
/// admission policy rejects a value that is too low to keep all raft members running.
const REPLICAS: &str = "berth.io/replicas";
/// An annotation that tells the operator to scale the servers' StatefulSet to the number of nodes.
/// The chart sets it on the StatefulSet if Helm saw fewer than three nodes.
const FOLLOWS_NODES: &str = "berth.io/follows-nodes";
const OPERATOR: &str = "berth-operator";

/// The counts from which the replica numbers of the servers and the operators are computed.
struct Counts {
    /// The number of servers that the Helm value `replicas` asks for.
    wanted: usize,
    /// The number of nodes on which a server can run.
    nodes: usize,
    /// The number of nodes whose kubelets are reporting. The number of operators is limited to
    /// this. An operator's pod is evicted from a dead node and then needs another one, whereas a
    /// server's pod stays where it is.
    living_nodes: usize,
    /// The number of servers whose pods have a node.
    scheduled: usize,
    /// The smallest replica count that runs every raft member, and every server that may become
    /// one.
    needed: usize,
}

impl Counts {
    fn servers(&self) -> usize {
        self.nodes.min(self.wanted).max(self.needed)
    }

    /// Returns the number of operators to run, either one or two. It rises to two only after a
    /// second server has been scheduled, because that proves that a second node accepts Berth's
    /// pods.
    fn operators(&self, current: usize) -> usize {
        current
            .max(self.scheduled)
            .min(self.nodes)
            .min(self.living_nodes)
            .min(self.wanted)
            .clamp(1, 2)
    }
}

/// Returns the Helm value `replicas`, from the StatefulSet's annotation.
pub fn wanted(set: &StatefulSet) -> Option<usize> {
    set.annotations().get(REPLICAS)?.parse().ok()
}

/// Returns true if the chart has left it to the operator to scale the servers' StatefulSet.
pub fn follows_nodes(set: &StatefulSet) -> bool {
    set.annotations().contains_key(FOLLOWS_NODES)
}

pub async fn follow_nodes(
    apis: &Apis,
    snapshot: &Snapshot,
    members: &Members,
    is_being_restored: bool,
) -> Result<(), Failure> {
    let set = &snapshot.set;
    let Some(wanted) = wanted(set) else {
        return Ok(());
    };
    let placed = Vec::from_iter(
        snapshot
            .servers
            .iter()
            .filter(|server| server.is_placed())
            .map(|server| server.pod.name_any()),
    );
    let usable = snapshot
        .nodes
        .iter()
        .filter(|node| is_usable(node, &snapshot.template));
    let living = snapshot.nodes.iter().filter(|node| !is_unreachable(node));
    let counts = Counts {
        wanted,
        nodes: usable
            .count()
            .max(snapshot.scheduled() + snapshot.free_nodes().count()),
        living_nodes: living.count(),
        scheduled: snapshot.scheduled(),
        needed: replicas_for(placed.iter())
            .min(wanted)
            .max(members.min_replicas()),
    };
    // Do not scale the servers during a manual restore, because `kubectl berth restore` starts them
    // one by one.
    if follows_nodes(set) && !is_being_restored {
        // Do not scale down while a server's pod is being recreated. That server may still have a
        // PVC that has to be deleted first.
        let size = |current: usize| {
            counts.servers().max(if snapshot.servers.len() < current {
                current.min(wanted)
            } else {
                0
            })
        };
        resize(&apis.namespaced::<StatefulSet>(), &set.name_any(), size).await?;
    }
    resize(&apis.namespaced::<Deployment>(), OPERATOR, |current| {
        counts.operators(current)
    })
    .await
}

/// Sets a workload's replicas to `size(current)`, unless an administrator has scaled it to zero.
async fn resize<K>(api: &Api<K>, name: &str, size: impl Fn(usize) -> usize) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let scale = with_timeout(api.get_scale(name)).await?;
    let current = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0) as usize;
    let replicas = size(current);
    if current > 0 && replicas != current {
        let patch = json!({"metadata": {"resourceVersion": scale.metadata.resource_version}, "spec": {"replicas": replicas}});
        with_timeout(api.patch_scale(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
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

    /// Promise: servers follow the nodes and the value, but never shrink past a member. Operators never outnumber living nodes.
    #[test]
    fn servers_follow_the_nodes() {
        let counts = |wanted, nodes, needed| Counts {
            wanted,
            nodes,
            living_nodes: nodes,
            scheduled: nodes,
            needed,
        };
        assert_eq!(
            [1, 2, 3].map(|nodes| counts(3, nodes, 1).servers()),
            [1, 2, 3]
        );
        assert_eq!(counts(3, 1, 2).servers(), 2);
        assert_eq!(counts(1, 3, 3).servers(), 3);
        assert_eq!(counts(1, 3, 1).servers(), 1);
        assert_eq!(
            [0, 1, 2, 3].map(|nodes| counts(3, nodes, 1).operators(1)),
            [1, 1, 2, 2]
        );
        assert_eq!(counts(3, 1, 1).operators(2), 1);
        let one_is_dead = Counts {
            living_nodes: 1,
            ..counts(3, 2, 2)
        };
        assert_eq!(one_is_dead.operators(2), 1);
    }
}
