//! Evicts the pods that started too early to get their static addresses, so that their workloads
//! replace them. The servers decide which pods those are.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{EarlyPod, ListEarlyPodsRequest};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};
use tonic::Code;

use crate::events::{warn_once, warning};
use crate::failure::{CONFLICT, Failure, NOT_FOUND, TOO_MANY_REQUESTS, with_timeout};
use crate::runner::{Runner, TaskError};

/// How often the servers are asked for early pods.
const PERIOD: Duration = Duration::from_secs(3);

/// Runs forever, asking the servers for early pods, and evicting them.
pub async fn evict_early_pods(
    kubernetes: &kube::Client,
    cluster: &str,
    berth: &Client,
    runner: &Runner,
) -> Infallible {
    let round = async || -> Result<(), TaskError> {
        let cluster = cluster.to_owned();
        let pods = match berth
            .list_early_pods(ListEarlyPodsRequest { cluster })
            .await
        {
            // During an upgrade, the leader may still run a release without this call.
            Err(berth_client::Error::Protocol {
                code: Code::Unimplemented,
                ..
            }) => Vec::new(),
            answer => answer?.pods,
        };
        let mut outcome = Ok(());
        for pod in pods {
            // Ignore a pod that is gone, has been replaced, or is protected by its disruption
            // budget. The next round checks it again.
            if let Err(failure) = evict(kubernetes, pod).await
                && ![NOT_FOUND, CONFLICT, TOO_MANY_REQUESTS]
                    .iter()
                    .any(|status| failure.has_status(*status))
            {
                outcome = Err(failure);
            }
        }
        Ok(outcome?)
    };
    let task = runner.task("evict pods that started too early");
    task.every(PERIOD).at_most_every(PERIOD).run(round).await
}

async fn evict(kubernetes: &kube::Client, pod: EarlyPod) -> Result<(), Failure> {
    // `Api::evict` sends the options under a key that Kubernetes ignores. The precondition is
    // needed, because a StatefulSet's next pod has the same name.
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod.name},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let pods = Api::<Pod>::namespaced(kubernetes.clone(), &pod.namespace);
    let parameters = PostParams::default();
    let request = pods.create_subresource("eviction", &pod.name, &parameters, &eviction);
    let _: Value = with_timeout(request).await?;
    let note = format!(
        "Berth evicted this pod, because it started before {}, and so lacks its static address. Its replacement gets that address",
        pod.started_before
    );
    let regarding = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(pod.namespace),
        name: Some(pod.name),
        uid: Some(pod.uid),
        ..ObjectReference::default()
    };
    let event = warning(regarding, "Evict", "StartedTooEarly", &note);
    warn_once(kubernetes, event).await;
    Ok(())
}
