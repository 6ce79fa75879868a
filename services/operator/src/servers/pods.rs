//! Updates the labels and annotations of the server pods, and deletes pods and PVCs that block
//! other servers.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tracing::info;

use super::apis::{Apis, delete};
use super::placement::{is_displaced, node_to_bind};
use super::plan::{ClusterState, Server, intruder};
use super::record::Members;
use super::snapshot::Snapshot;
use super::{node_of, volumes};
use crate::failure::{CONFLICT, Failure, with_timeout};

/// Updates the server pods' labels and annotations, and deletes or binds pods and PVCs as needed.
/// Returns true if a pod is being replaced, so that the next round should follow soon.
pub async fn reconcile(
    apis: &Apis,
    snapshot: &Snapshot,
    state: &ClusterState<'_>,
) -> Result<bool, Failure> {
    let is_placing = !state.members.placements.is_empty();
    let mut is_changing = is_placing;
    for server in &snapshot.servers {
        patch_metadata(apis, &server.pod, state.metadata_patch(server)).await?;
    }
    for (pod, claim) in &snapshot.unclaimed {
        // Decide whether to delete a pod whose PVC is missing or being deleted. There are two
        // reasons to do so. A scheduled pod keeps its PVC from being deleted. And a StatefulSet
        // recreates a missing PVC only when it creates a new pod.
        let is_in_the_way = match claim {
            Some(uid) => {
                node_of(pod).is_some() && (is_placing || state.members.retiring.contains(uid))
            }
            None => node_of(pod).is_none(),
        };
        if is_in_the_way && pod.metadata.deletion_timestamp.is_none() {
            delete(&apis.pods, pod).await?;
        }
        is_changing |= is_in_the_way || node_of(pod).is_none();
    }
    if is_placing {
        for server in &snapshot.servers {
            if let Some(node) = node_to_bind(server, snapshot, state.members) {
                bind(apis, &server.pod, node).await?;
            }
        }
        for server in snapshot
            .servers
            .iter()
            .filter(|server| is_displaced(server, state.members))
        {
            delete(&apis.claims, &server.claim).await?;
            delete(&apis.pods, &server.pod).await?;
        }
        volumes::provision(apis).await?;
        return Ok(true);
    }
    // During a rebuild, treat the rebuilding server as the only member, because only its data
    // matters.
    let is_builder = |server: &&Server| {
        state
            .rebuild
            .is_some_and(|lock| lock.order_for(server).is_some())
    };
    let builder = snapshot
        .servers
        .iter()
        .find(is_builder)
        .map(|server| Members {
            voters: [server.pod.name_any()].into(),
            ..Members::default()
        });
    if let Some(intruder) = intruder(&snapshot.servers, builder.as_ref().unwrap_or(state.members)) {
        evict(apis, intruder, &snapshot.servers).await?;
    }
    Ok(is_changing)
}

/// Binds the pod to the node. A conflict is ignored, because it means that the scheduler has
/// already bound the pod.
async fn bind(apis: &Apis, pod: &Pod, node: &str) -> Result<(), Failure> {
    let name = pod.name_any();
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name, "uid": pod.uid()}, "target": {"name": node}});
    let bound: Result<Value, _> = with_timeout(apis.pods.create_subresource(
        "binding",
        &name,
        &PostParams::default(),
        &binding,
    ))
    .await;
    match bound {
        Err(failure) if !failure.has_status(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

async fn patch_metadata(apis: &Apis, pod: &Pod, mut marks: Value) -> Result<(), Failure> {
    let present = json!({"labels": pod.labels(), "annotations": pod.annotations()});
    let is_current = ["labels", "annotations"].iter().all(|part| {
        let mut wanted = marks[part].as_object().into_iter().flatten();
        wanted.all(|(key, value)| present[part][key] == *value)
    });
    if !is_current {
        // Include the uid, so that the patch cannot apply to a newer pod with the same name, which
        // may have a different PVC.
        marks["uid"] = json!(pod.uid());
        let patch = Patch::Merge(json!({"metadata": marks}));
        with_timeout(
            apis.pods
                .patch(&pod.name_any(), &PatchParams::default(), &patch),
        )
        .await?;
    }
    Ok(())
}

/// Deletes the pod and PVC of `intruder`, a server without data that occupies a raft member's node.
///
/// It also deletes the pods of servers that have no node yet. Their new pods are queued behind the
/// member's pod, so the scheduler gives the freed node to the member.
async fn evict(apis: &Apis, intruder: &Server, servers: &[Server]) -> Result<(), Failure> {
    for waiting in servers.iter().filter(|server| server.node().is_none()) {
        delete(&apis.pods, &waiting.pod).await?;
    }
    delete(&apis.claims, &intruder.claim).await?;
    delete(&apis.pods, &intruder.pod).await?;
    info!(
        server = intruder.pod.name_any(),
        "took an empty server off the node that has a member's data"
    );
    Ok(())
}
