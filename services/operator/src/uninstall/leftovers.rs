//! Deletes the Helm hooks that an earlier uninstall left behind. The hooks remove themselves only
//! if their pods run, which never happens if their image is wrong.

use std::convert::Infallible;
use std::future::pending;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::core::{ApiResource, DynamicObject};
use kube::{Api, Client, ResourceExt};
use tracing::info;

use super::cleanup::NAME as CLEANUP;
use super::wait::unready_count;
use crate::arguments::Arguments;
use crate::failure::{Failure, with_timeout};
use crate::owned;
use crate::runner::Runner;

const UNINSTALL: &str = "berth-uninstall";
/// The name of the DaemonSet that stays behind if `kubectl berth uninstall --purge` is interrupted.
const PURGE: &str = "berth-purge";

/// Deletes the leftover uninstall hooks in all namespaces, and then idles forever. Does nothing
/// unless the Helm chart installed this operator.
pub(crate) async fn delete_leftovers(
    arguments: &Arguments,
    kubernetes: &Client,
    runner: &Runner,
) -> Infallible {
    if arguments.chart.servers.is_none() {
        return pending().await;
    }
    let task = runner.task("delete the hooks of an earlier uninstall");
    task.until(async || try_delete(kubernetes, &arguments.lease.lease_namespace).await)
        .await;
    info!("no hook of an earlier uninstall is left");
    pending().await
}

/// Deletes the leftover uninstall hooks that can safely be deleted now. Returns true if none is
/// left.
async fn try_delete(kubernetes: &Client, namespace: &str) -> Result<bool, Failure> {
    let sets = Api::<DaemonSet>::namespaced(kubernetes.clone(), namespace);
    let Some(agents) = with_timeout(sets.list(&named("berth-agent")))
        .await?
        .items
        .pop()
    else {
        return Ok(false);
    };
    let mut hooks = Vec::new();
    for (kind, name) in [
        (ApiResource::erase::<Job>(&()), UNINSTALL),
        (ApiResource::erase::<DaemonSet>(&()), PURGE),
        (ApiResource::erase::<DaemonSet>(&()), CLEANUP),
        (ApiResource::erase::<RoleBinding>(&()), CLEANUP),
        (ApiResource::erase::<Role>(&()), CLEANUP),
        (ApiResource::erase::<ServiceAccount>(&()), CLEANUP),
        (ApiResource::erase::<ClusterRoleBinding>(&()), UNINSTALL),
        (ApiResource::erase::<ClusterRole>(&()), UNINSTALL),
        (ApiResource::erase::<ServiceAccount>(&()), UNINSTALL),
    ] {
        let all = Api::<DynamicObject>::all_with(kubernetes.clone(), &kind);
        let found = with_timeout(all.list(&named(name))).await?;
        let leftovers = found.into_iter().filter(|hook| is_leftover(hook, &agents));
        hooks.extend(leftovers.map(|hook| (kind.clone(), hook)));
    }
    for (kind, hook) in hooks.iter().filter(|(_, hook)| is_berths(hook, &hooks)) {
        // Do not delete a clean-up DaemonSet with ready pods until all agents are ready. A ready
        // clean-up pod removes the node's tunnel device when it stops, unless a new agent has
        // already started on that node.
        let has_ready_pods = hook.data["status"]["numberReady"].as_u64() > Some(0);
        if has_ready_pods && unready_count(&agents) != Some(0) {
            return Ok(false);
        }
        delete(kubernetes, kind, hook).await?;
    }
    Ok(true)
}

/// Returns true if Berth has made the hook, and not another chart that uses the same name. Up to
/// release 0.9.0, only the pod templates of Berth's hooks had a label. An account or a role without
/// a label counts if such a workload is among `all` hooks, in the same namespace.
fn is_berths(hook: &DynamicObject, all: &[(ApiResource, DynamicObject)]) -> bool {
    let runs_berth = |object: &DynamicObject| {
        object.data["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"] == "berth"
    };
    let is_beside =
        |other: &DynamicObject| hook.namespace().is_none() || hook.namespace() == other.namespace();
    let is_workload = hook.data.get("spec").is_some();
    let mut others = all.iter().map(|(_, other)| other);
    owned::is_marked(hook)
        || runs_berth(hook)
        || !is_workload && others.any(|other| runs_berth(other) && is_beside(other))
}

/// Returns true if the object is a post-delete hook that is older than the agents' DaemonSet. A
/// newer hook belongs to the uninstall of the current installation.
fn is_leftover(object: &DynamicObject, agents: &DaemonSet) -> bool {
    let hook = object.annotations().get("helm.sh/hook");
    hook.is_some_and(|hook| hook == "post-delete")
        && object.creation_timestamp() < agents.creation_timestamp()
}

async fn delete(
    kubernetes: &Client,
    kind: &ApiResource,
    hook: &DynamicObject,
) -> Result<(), Failure> {
    let name = hook.name_any();
    let namespace = hook.namespace();
    let objects: Api<DynamicObject> = match &namespace {
        Some(namespace) => Api::namespaced_with(kubernetes.clone(), namespace, kind),
        None => Api::all_with(kubernetes.clone(), kind),
    };
    let only_this = DeleteParams::background().preconditions(Preconditions {
        uid: hook.uid(),
        resource_version: None,
    });
    with_timeout(objects.delete(&name, &only_this)).await?;
    info!(
        kind = kind.kind,
        namespace, name, "deleted a hook of an earlier uninstall"
    );
    Ok(())
}

fn named(name: &str) -> ListParams {
    ListParams::default().fields(&format!("metadata.name={name}"))
}
