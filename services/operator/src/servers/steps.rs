//! Carries out the planner's steps, and creates events that say why a server moves.

use std::fmt::Debug;

use berth_client::Client;
use berth_operator_planner::{Facts, Step};
use berth_proto::v1::{
    Change, ConfirmNodeRequest, PromoteMemberRequest, RemoveMemberRequest, TakeOverRequest,
};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::apis::{Apis, delete, save};
use super::observe::{OPERATOR, Objects};
use super::{hosts, offer, pods, record, volumes};
use crate::failure::{CONFLICT, Failure, with_timeout};
use crate::runner::TaskError;
use crate::subnets;

pub async fn take(
    apis: &Apis,
    berth: &Client,
    objects: &Objects,
    facts: &Facts,
    step: &Step,
) -> Result<(), TaskError> {
    let pod = |server: &String| objects.pods.get(server).ok_or("the server has no pod");
    let claim = |server: &String| {
        objects
            .claims
            .get(server)
            .ok_or("the server has no volume claim")
    };
    let change = |reason: &str| {
        Some(Change {
            reason: reason.to_owned(),
            ..Change::default()
        })
    };
    let set = objects.set.object_ref(&());
    let report = async |server: &String, reason, note: &str| {
        let regarding = pod(server).map_or(set.clone(), |pod| pod.object_ref(&()));
        apis.report(regarding, reason, note).await;
    };
    match step {
        Step::Record(new) => record::write(apis, objects.members.clone(), new).await?,
        Step::Begin => subnets::record_begun(&apis.maps).await?,
        Step::Mark { server, marks } => {
            let patch = Patch::Merge(pods::patch(pod(server)?, &objects.set, marks));
            with_timeout(apis.pods.patch(server, &PatchParams::default(), &patch)).await?;
        }
        Step::Provision {
            server,
            node,
            folder,
        } => {
            let object = objects.node(Some(node)).ok_or("the Node was deleted")?;
            volumes::provision(apis, claim(server)?, object, folder).await?;
            if *folder != volumes::new_folder(claim(server)?) {
                let note =
                    format!("{server} starts on the data in the folder {folder} of node {node}");
                apis.report(set, "ServersPlaced", &note).await;
            }
        }
        Step::Bind { server, node } => {
            let metadata = json!({"name": server, "uid": pod(server)?.uid()});
            let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"name": node}});
            let parameters = PostParams::default();
            let bind =
                apis.pods
                    .create_subresource::<_, Value>("binding", server, &parameters, &binding);
            match with_timeout(bind).await {
                // A conflict means that the scheduler has bound the pod meanwhile.
                Err(failure) if !failure.has_status(CONFLICT) => return Err(failure.into()),
                _ => {}
            }
        }
        Step::Restart { server } => delete(&apis.pods, pod(server)?).await?,
        Step::Discard { server, reason } => {
            delete(&apis.claims, claim(server)?).await?;
            if let Ok(pod) = pod(server) {
                delete(&apis.pods, pod).await?;
            }
            report(
                server,
                "ServerMoved",
                &format!("{server} gets a new volume, because {reason}"),
            )
            .await;
        }
        Step::Promote { server, member_id } => {
            let note = "this server takes the vote, because the only voter or its node is leaving";
            let request = PromoteMemberRequest {
                change: change(note),
                member: member_id.to_string(),
                replaces: String::new(),
            };
            berth.promote_member(request).await?;
            report(server, "VoteMoved", note).await;
        }
        Step::Remove { server, member_id } => {
            let note = "this server leaves the Berth cluster, because a node is leaving; it will join again when it has a usable node";
            let request = RemoveMemberRequest {
                change: change(note),
                member: member_id.to_string(),
                force: false,
            };
            berth.remove_member(request).await?;
            report(server, "MemberRemoved", note).await;
        }
        Step::Rebuild { order, notes } => {
            hosts::forget_servers(apis).await?;
            record::lock(apis, objects.lock.clone(), order).await?;
            let note = format!(
                "a majority of Berth's servers have lost their data, so the server on node {} creates the cluster {}; \
                 `kubectl berth check` will say what was lost. {}",
                order.builder.node,
                order.cluster,
                notes.join("; ")
            );
            apis.report(set, "Rebuilding", &note).await;
        }
        Step::ConfirmNodes => {
            // The confirmation ends the recovery, so send the generated IPClaims first.
            offer::send_if_wanted(apis, berth).await?;
            let request = ConfirmNodeRequest {
                change: change("every Node of Kubernetes has reported"),
                node: String::new(),
                unknown_nodes: true,
            };
            berth.confirm_node(request).await?;
        }
        Step::FinishRebuild => {
            // A recovery might be only a drill, with the original cluster still running. So by
            // default a recovered cluster leaves a node's ENIs alone until that node has reported.
            // This recovery is real, so allow the cluster to release the ENIs of deleted Nodes.
            let change = change("the original cluster's servers have lost their data");
            berth.take_over(TakeOverRequest { change }).await?;
            delete(&apis.maps, &objects.lock).await?;
        }
        Step::Unlock => delete(&apis.maps, &objects.lock).await?,
        Step::ScaleServers(size) => {
            let api = apis.namespaced::<StatefulSet>();
            resize(&api, &objects.set.name_any(), facts.settings.size, *size).await?;
        }
        Step::ScaleOperators(size) => {
            resize(
                &apis.namespaced::<Deployment>(),
                OPERATOR,
                facts.operators.size,
                *size,
            )
            .await?
        }
        Step::SetBudget(_) => toggle_budget(apis, objects).await?,
        // These two steps change only the operator's own state, so `Controller` handles them
        // itself.
        Step::Probe | Step::GiveWay => {}
    }
    Ok(())
}

/// Scales a workload from `from` to `to` replicas. Does nothing if somebody else has changed the
/// replica count, so that it is no longer `from`.
async fn resize<K>(api: &Api<K>, name: &str, from: usize, to: usize) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let scale = with_timeout(api.get_scale(name)).await?;
    if scale.spec.and_then(|spec| spec.replicas) == Some(from as i32) {
        let patch = json!({"metadata": {"resourceVersion": scale.metadata.resource_version}, "spec": {"replicas": to}});
        with_timeout(api.patch_scale(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
    }
    Ok(())
}

/// Deletes the operators' disruption budget if it exists, and otherwise creates it. The servers'
/// StatefulSet owns it, so an uninstall deletes it too.
async fn toggle_budget(apis: &Apis, objects: &Objects) -> Result<(), TaskError> {
    let budgets = apis.namespaced::<PodDisruptionBudget>();
    if let Some(budget) = &objects.budget {
        return Ok(delete(&budgets, budget).await?);
    }
    let labels =
        json!({"app.kubernetes.io/name": "berth", "app.kubernetes.io/component": "operator"});
    let budget = serde_json::from_value(json!({
        "metadata": {"ownerReferences": Vec::from_iter(objects.set.owner_ref(&()))},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": labels}, "unhealthyPodEvictionPolicy": "AlwaysAllow"},
    }))?;
    Ok(save(&budgets, OPERATOR, budget).await.map(drop)?)
}
