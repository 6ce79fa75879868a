//! Looks up pods for two local programs, each through its own Unix socket:
//! - The agent gets a pod's labels and the NetworkPolicies of its namespace. So a new pod can start
//!   even if the leading operator is down.
//! - berth-cni gets a pod's annotations, which Multus does not pass on to it.
//!
//! Each lookup reads the current state, because a watch could lag.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use berth_operator_node::Node;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NetworkPolicyFact, PodFact, PodLookup, PolicyPod};
use clap::ValueEnum;
use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use serde::Deserialize;
use tokio::time::sleep;
use tracing::warn;

use super::{lookup_socket, runtime_pods};
use crate::failure::{Failure, NOT_FOUND, with_timeout};
use crate::objects::{NetworkPolicy, Object, Pod};
use crate::pauses::Backoff;
use crate::{chain, cluster};

/// Where a node reads a new pod's labels and annotations.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PodSource {
    /// From containerd, through `berth-operator install`
    Runtime,
    /// From Kubernetes, which needs the right to get every pod
    ApiServer,
}

#[derive(Deserialize)]
struct PolicyList {
    /// The listed policies. This is optional because the API server may encode an empty list as
    /// null.
    items: Option<Vec<NetworkPolicy>>,
}

struct Lookups<'a> {
    kubernetes: Client,
    node: &'a Node,
    source: PodSource,
}

/// Runs forever, answering the lookups of the agent and of berth-cni.
pub async fn serve(node: &Node, source: PodSource, kubeconfig: Option<&Path>) -> Infallible {
    let lookups = Lookups {
        kubernetes: create_client(kubeconfig).await,
        node,
        source,
    };
    let for_agent = node.socket.with_file_name("pods.sock");
    let for_plugin = node.socket.with_file_name("annotations.sock");
    tokio::select! {
        never = lookup_socket::serve(&for_agent, async |pod| lookups.for_agent(&pod).await) => never,
        never = lookup_socket::serve(&for_plugin, async |pod| lookups.for_plugin(&pod).await) => never,
    }
}

/// Creates the Kubernetes client, and retries until that succeeds.
async fn create_client(kubeconfig: Option<&Path>) -> Client {
    let mut pauses = Backoff::new();
    loop {
        match cluster::client(kubeconfig).await {
            Ok(client) => return client,
            Err(error) => warn!(
                failure = chain(&error),
                "cannot look pods up for berth-agent and berth-cni; check this container's Kubernetes token. Trying again"
            ),
        }
        sleep(pauses.next_delay(Duration::ZERO)).await;
    }
}

// === impl Lookups ===

impl Lookups<'_> {
    /// Returns the NetworkPolicies of the pod's namespace, and also the pod if there are any.
    async fn for_agent(&self, pod: &PolicyPod) -> Result<PodLookup, String> {
        let policies = list_policies(&self.kubernetes, &pod.namespace).await;
        let mut found = PodLookup {
            policies: policies.map_err(|failure| chain(&failure))?,
            ..PodLookup::default()
        };
        if !found.policies.is_empty() {
            found.pod = self.find_on_node(pod).await?;
        }
        Ok(found)
    }

    /// Looks up a pod for berth-cni, which chooses the pod's network from its annotations.
    ///
    /// The uid must match, so that the annotations of another pod with the same name are never
    /// used. Failures are logged here, because container runtimes discard a plugin's log.
    async fn for_plugin(&self, pod: &PolicyPod) -> Result<PodLookup, String> {
        let reason = match self.find_on_node(pod).await {
            Ok(Some(fact)) if pod.uid.is_empty() || fact.uid == pod.uid => {
                return Ok(PodLookup {
                    pod: Some(fact),
                    ..PodLookup::default()
                });
            }
            Ok(_) => "Kubernetes has no such pod on this node".to_owned(),
            Err(reason) => reason,
        };
        warn!(
            pod = format!("{}/{}", pod.namespace, pod.name),
            reason,
            "cannot read a pod's annotations, so it gets the other network; if it asks for Berth, remove the cause and re-create it"
        );
        Err(reason)
    }

    /// Returns the pod, or `None` if Kubernetes has no pod with its name on this node.
    async fn find_on_node(&self, pod: &PolicyPod) -> Result<Option<PodFact>, String> {
        match self.source {
            PodSource::Runtime => runtime_pods::get(self.node, pod).await.map(Some),
            PodSource::ApiServer => match get_pod(&self.kubernetes, pod).await {
                Ok(found) => Ok(found.filter(|fact| fact.node == self.node.name)),
                Err(failure) => Err(chain(&failure)),
            },
        }
    }
}

async fn list_policies(
    kubernetes: &Client,
    namespace: &str,
) -> Result<Vec<NetworkPolicyFact>, Failure> {
    let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
    let request = Request::new(path)
        .list(&ListParams::default())
        .map_err(kube::Error::BuildRequest)?;
    let list: PolicyList = with_timeout(kubernetes.request(request)).await?;
    let facts = list
        .items
        .into_iter()
        .flatten()
        .filter_map(|policy| match policy.fact() {
            Report::NetworkPolicy(fact) => Some(fact),
            _ => None,
        });
    Ok(facts.collect())
}

async fn get_pod(kubernetes: &Client, pod: &PolicyPod) -> Result<Option<PodFact>, Failure> {
    let path = format!("/api/v1/namespaces/{}/pods", pod.namespace);
    let request = Request::new(path)
        .get(&pod.name, &GetParams::default())
        .map_err(kube::Error::BuildRequest)?;
    match with_timeout(kubernetes.request(request))
        .await
        .map(Pod::fact)
    {
        Ok(Report::Pod(fact)) => Ok(Some(fact)),
        Err(failure) if !failure.has_status(NOT_FOUND) => Err(failure),
        _ => Ok(None),
    }
}
