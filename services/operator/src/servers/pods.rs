//! Marks the servers' pods, and deletes the pods and claims that are in the way.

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
use crate::failure::{CONFLICT, Failure, within};

/// Returns whether a pod is being replaced, so that the next round should come soon.
pub async fn keep(
    apis: &Apis,
    snapshot: &Snapshot,
    state: &ClusterState<'_>,
) -> Result<bool, Failure> {
    let is_placing = !state.members.placements.is_empty();
    let mut is_changing = is_placing;
    for server in &snapshot.servers {
        mark(apis, &server.pod, state.marks(server)).await?;
    }
    for (pod, claim) in &snapshot.unclaimed {
        // A running pod keeps its claim from going, and a StatefulSet makes a missing claim together with a pod.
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
    if let Some(intruder) = intruder(&snapshot.servers, builder.as_ref().unwrap_or(state.members)) {
        evict(apis, intruder, &snapshot.servers).await?;
    }
    Ok(is_changing)
}

/// The scheduler may have been quicker, which is no error.
async fn bind(apis: &Apis, pod: &Pod, node: &str) -> Result<(), Failure> {
    let name = pod.name_any();
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name, "uid": pod.uid()}, "target": {"name": node}});
    let bound: Result<Value, _> =
        within(
            apis.pods
                .create_subresource("binding", &name, &PostParams::default(), &binding),
        )
        .await;
    match bound {
        Err(failure) if !failure.is(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

async fn mark(apis: &Apis, pod: &Pod, mut marks: Value) -> Result<(), Failure> {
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
            apis.pods
                .patch(&pod.name_any(), &PatchParams::default(), &patch),
        )
        .await?;
    }
    Ok(())
}

/// Also re-creates the servers that wait for any node. That puts them behind the member in the scheduler's queue.
async fn evict(apis: &Apis, intruder: &Server, servers: &[Server]) -> Result<(), Failure> {
    for waiting in servers.iter().filter(|one| one.node().is_none()) {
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
