//! Tracks and deletes the DaemonSet that cleans up the nodes after an uninstall.
//!
//! A clean-up pod becomes ready once no other pod on its node uses Berth. When the clean-up pod is
//! stopped, it removes Berth's remaining state from the node. So the DaemonSet must not be deleted
//! until all its pods are ready, which can be long after `helm uninstall`.

use std::time::Duration;

use berth_conventions::output::note;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::wait::{POLL_EVERY, STALLED_AFTER, nodes_down, unready_count};
use crate::chain;
use crate::failure::{Failure, with_timeout};

/// The name of the clean-up DaemonSet, and also of its ServiceAccount, Role and RoleBinding.
pub(super) const NAME: &str = "berth-cleanup";
const SELECTOR: &str = "app.kubernetes.io/name=berth,app.kubernetes.io/component=cleanup";
/// The name of the clean-up pod's init container. Its termination message is the number of pods on
/// the node that still use Berth.
const START: &str = "start";
/// The longest delay between two checks of whether all clean-up pods are ready.
///
/// Each ready clean-up pod repeats this check, possibly for days, so the delay grows over time.
/// This does not slow down the end: the last pod to become ready has only just started checking, so
/// its delay is still short.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How far the clean-up DaemonSet has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// Neither the DaemonSet nor any of its pods exists.
    Absent,
    /// The DaemonSet was just created, or it was deleted and its pods are still stopping.
    Changing,
    /// The node selector, which is the same as the agents', matches no node.
    NoNodes,
    /// The clean-up has not started yet on this many nodes.
    Missing(usize),
    /// The clean-up has started on all nodes. The value is the number of pods that used Berth at
    /// that time.
    Started(usize),
}

/// Waits until the clean-up has started on all nodes that are up. If `until_deleted` is set and no
/// pod uses Berth, it also waits until the DaemonSet has finished and is deleted.
pub async fn wait(kubernetes: &Client, until_deleted: bool) {
    let namespace = kubernetes.default_namespace();
    let mut last = (Progress::Changing, Instant::now());
    loop {
        match progress(kubernetes).await {
            Ok(Progress::Absent) if until_deleted => return,
            Ok(Progress::NoNodes) => {
                return note(&format!(
                    "No node needs a clean-up. You can delete the DaemonSet {namespace}/{NAME}."
                ));
            }
            Ok(Progress::Started(0)) if !until_deleted => return,
            Ok(Progress::Started(pods @ 1..)) => {
                return note(&format!(
                    "Pods that still use Berth's network: {pods}. They keep it until they end. If the cluster has another pod network, \
                    move them there with `kubectl rollout restart`; `kubectl get pods --all-namespaces --output wide` shows their \
                    addresses. When the last one has ended, the \
                    DaemonSet {namespace}/{NAME} removes the rest from the nodes, and is deleted. Do not give their subnets to \
                    another plugin before that."
                ));
            }
            Ok(now) if now != last.0 => last = (now, Instant::now()),
            Ok(now) if last.1.elapsed() > STALLED_AFTER => {
                let missing = if let Progress::Missing(missing) = now {
                    missing
                } else {
                    1
                };
                if nodes_down(kubernetes)
                    .await
                    .is_ok_and(|down| missing <= down)
                {
                    return note(&format!(
                        "Some nodes are down. The DaemonSet {namespace}/{NAME} finishes when they are back or deleted. To finish on the other \
                        nodes now, delete it once their pods have ended. Do not give Berth's subnets to another plugin before that."
                    ));
                }
                warn!(
                    ?now,
                    "the DaemonSet {namespace}/{NAME} makes no progress; check its pods' events and logs"
                );
                last.1 = Instant::now();
            }
            Ok(_) => {}
            Err(failure) => warn!(
                failure = chain(&failure),
                "cannot read the DaemonSet {NAME}; trying again"
            ),
        }
        sleep(POLL_EVERY).await;
    }
}

async fn progress(kubernetes: &Client) -> Result<Progress, Failure> {
    let set = with_timeout(Api::<DaemonSet>::default_namespaced(kubernetes.clone()).get_opt(NAME))
        .await?;
    let pods = Api::<Pod>::default_namespaced(kubernetes.clone())
        .list(&ListParams::default().labels(SELECTOR))
        .await?
        .items;
    let Some(set) = set else {
        return Ok(if pods.is_empty() {
            Progress::Absent
        } else {
            Progress::Changing
        });
    };
    let Some(status) = set
        .status
        .as_ref()
        .filter(|status| status.observed_generation.is_some())
    else {
        return Ok(Progress::Changing);
    };
    // Count only this DaemonSet's pods, because pods from an earlier uninstall may still exist.
    let is_own = |pod: &&Pod| {
        pod.owner_references()
            .iter()
            .any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
    };
    let counts = Vec::from_iter(pods.iter().filter(is_own).filter_map(pod_count));
    let nodes = usize::try_from(status.desired_number_scheduled).unwrap_or(0);
    Ok(match nodes.saturating_sub(counts.len()) {
        _ if nodes == 0 => Progress::NoNodes,
        0 => Progress::Started(counts.iter().sum()),
        missing => Progress::Missing(missing),
    })
}

/// Returns the number of pods that used Berth on this clean-up pod's node, or `None` if its `start`
/// init container has not succeeded yet.
fn pod_count(pod: &Pod) -> Option<usize> {
    let all = pod.status.as_ref()?.init_container_statuses.as_ref()?;
    let ended = all
        .iter()
        .find(|status| status.name == START)?
        .state
        .as_ref()?
        .terminated
        .as_ref()?;
    let count = ended.message.as_deref().unwrap_or_default().parse();
    (ended.exit_code == 0).then_some(count.unwrap_or(0))
}

/// Deletes the clean-up DaemonSet once all its pods are ready. This runs in the DaemonSet's own
/// pods.
pub async fn delete_when_ready(kubernetes: &Client) {
    let begun = Instant::now();
    loop {
        match delete_if_ready(kubernetes).await {
            Ok(true) => return info!("no pod uses Berth any more; deleted the DaemonSet {NAME}"),
            Ok(false) => {}
            Err(failure) => warn!(
                failure = chain(&failure),
                "cannot read or delete the DaemonSet {NAME}; trying again"
            ),
        }
        sleep((begun.elapsed() / 10).clamp(POLL_EVERY, PAUSE_MAX)).await;
    }
}

async fn delete_if_ready(kubernetes: &Client) -> Result<bool, Failure> {
    let sets = Api::<DaemonSet>::default_namespaced(kubernetes.clone());
    let set = with_timeout(sets.get(NAME)).await?;
    if unready_count(&set) != Some(0) {
        return Ok(false);
    }
    // Make the DaemonSet the owner of its RBAC objects, so that the garbage collector deletes them
    // along with it. This pod cannot delete them itself: after deleting one, it would no longer
    // have permission to delete the others.
    let owned = Patch::Merge(json!({"metadata": {"ownerReferences": [set.owner_ref(&())]}}));
    for kind in [
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<Role>(&()),
        ApiResource::erase::<RoleBinding>(&()),
    ] {
        let objects = Api::<DynamicObject>::default_namespaced_with(kubernetes.clone(), &kind);
        with_timeout(objects.patch(NAME, &PatchParams::default(), &owned)).await?;
    }
    with_timeout(sets.delete(NAME, &DeleteParams::background())).await?;
    Ok(true)
}
