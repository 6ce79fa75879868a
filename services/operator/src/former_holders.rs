//! Removes an address from an old pod's status after Berth has moved the address to another pod.
//! Otherwise both pods would be endpoints with the same address. kube-proxy keeps only one endpoint
//! per address, and could choose the dead pod.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{FormerHolder, ListFormerHoldersRequest};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use tracing::info;

use crate::failure::{CONFLICT, Failure, NOT_FOUND, with_timeout};
use crate::objects::MIRRORED_UID;
use crate::runner::{Runner, TaskError};

/// How often the servers are asked for pods whose address has moved. It is about the time that the
/// new pod needs to become ready.
const PERIOD: Duration = Duration::from_secs(2);

/// Runs forever, asking the servers for pods whose address has moved, and removing the address from
/// their status.
pub async fn clear_addresses(
    kubernetes: &kube::Client,
    cluster: &str,
    berth: &Client,
    runner: &Runner,
) -> Infallible {
    let round = async || -> Result<(), TaskError> {
        let cluster = cluster.to_owned();
        let request = ListFormerHoldersRequest { cluster };
        let answer = berth.list_former_holders(request).await?;
        let mut outcome = Ok(());
        for former in answer.pods {
            // Ignore a pod that was changed or deleted meanwhile; the next round checks it again.
            // After any other error, continue with the remaining pods.
            if let Err(failure) = clear(kubernetes, &former).await
                && !failure.has_status(NOT_FOUND)
                && !failure.has_status(CONFLICT)
            {
                outcome = Err(failure);
            }
        }
        Ok(outcome?)
    };
    let task = runner.task("remove moved addresses from old pods");
    task.every(PERIOD).at_most_every(PERIOD).run(round).await
}

async fn clear(kubernetes: &kube::Client, former: &FormerHolder) -> Result<(), Failure> {
    let pods = Api::<Pod>::namespaced(kubernetes.clone(), &former.namespace);
    let pod = with_timeout(pods.get_status(&former.name)).await?;
    if !still_shows_address(&pod, former) {
        return Ok(());
    }
    let patch = Patch::Merge(json!({
        "metadata": {"uid": pod.uid(), "resourceVersion": pod.resource_version()},
        "status": {"podIP": null, "podIPs": null},
    }));
    with_timeout(pods.patch_status(&former.name, &PatchParams::default(), &patch)).await?;
    info!(
        namespace = former.namespace,
        pod = former.name,
        address = former.address,
        "removed a moved address from its old pod's status"
    );
    Ok(())
}

/// Returns true if `pod` has the uid that the servers named, and its status still lists the moved
/// address.
fn still_shows_address(pod: &Pod, former: &FormerHolder) -> bool {
    let mirrored = pod.annotations().get(MIRRORED_UID);
    let shown = pod.status.iter().flat_map(|status| &status.pod_ips);
    mirrored.or(pod.metadata.uid.as_ref()) == Some(&former.uid)
        && shown.flatten().any(|pod_ip| pod_ip.ip == former.address)
}
