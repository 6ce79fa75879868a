//! Looks up pods in Kubernetes for two local programs, each through its own Unix socket:
//! - The agent gets a pod's labels and the NetworkPolicies of its namespace. So a new pod can start
//!   even if the leading operator is down.
//! - berth-cni gets a pod's annotations, which Multus does not pass on to it.
//!
//! Each lookup is a consistent read from the API server. A watch could lag, and would need
//! permission to list all pods.

use std::convert::Infallible;
use std::error::Error;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NetworkPolicyFact, PodFact, PodLookup, PolicyPod};
use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use prost::Message;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::failure::{Failure, NOT_FOUND, with_timeout};
use crate::objects::{NetworkPolicy, Object, Pod};
use crate::pauses::Backoff;
use crate::{chain, cluster};
use berth_operator_node::Node;

/// The file mode of the lookup sockets, which lets only their owner connect.
const OWNER_ONLY: u32 = 0o600;
/// The maximum number of bytes to read from a lookup request. A request only identifies one pod, so
/// it is small.
const REQUEST_BYTES_MAX: u64 = 4_096;

/// The program that a lookup comes from. Each has its own socket, and both use the protocol
/// described at `PodLookup` in network_policy.proto.
#[derive(Clone, Copy)]
enum Caller {
    /// The agent, which gets the namespace's NetworkPolicies, and also the pod if there are any
    /// policies.
    Agent,
    /// berth-cni, which gets only the pod. This lookup therefore needs no permission to list
    /// policies.
    Plugin,
}

#[derive(Deserialize)]
struct PolicyList {
    /// The listed policies. This is optional because the API server may encode an empty list as
    /// null.
    items: Option<Vec<NetworkPolicy>>,
}

pub async fn serve(node: &Node, kubeconfig: Option<&Path>) -> Infallible {
    let mut pauses = Backoff::new();
    loop {
        let began = Instant::now();
        let Err(failure) = listen(node, kubeconfig)
            .await
            .map_err(|error| chain(&*error));
        warn!(
            failure,
            "cannot look pods up for berth-agent and berth-cni; check that the folder of --socket is writable. Trying again"
        );
        sleep(pauses.next_delay(began.elapsed())).await;
    }
}

async fn listen(node: &Node, kubeconfig: Option<&Path>) -> Result<Infallible, Box<dyn Error>> {
    let kubernetes = cluster::client(kubeconfig).await?;
    let for_agent = bind(&node.socket.with_file_name("pods.sock"))?;
    let for_plugin = bind(&node.socket.with_file_name("annotations.sock"))?;
    loop {
        let (stream, caller) = tokio::select! {
            accepted = for_agent.accept() => (accepted?.0, Caller::Agent),
            accepted = for_plugin.accept() => (accepted?.0, Caller::Plugin),
        };
        tokio::spawn(answer(
            stream,
            caller,
            kubernetes.clone(),
            node.name.clone(),
        ));
    }
}

fn bind(path: &Path) -> std::io::Result<UnixListener> {
    // Remove the socket of an earlier run. If that fails, the bind below reports the error.
    drop(fs::remove_file(path));
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY))?;
    Ok(listener)
}

/// Reads one lookup request from `stream`, and writes the answer. A failed lookup is returned in
/// the answer, and the client logs it.
async fn answer(
    mut stream: UnixStream,
    caller: Caller,
    kubernetes: Client,
    node: String,
) -> std::io::Result<()> {
    let mut request = Vec::new();
    (&mut stream)
        .take(REQUEST_BYTES_MAX)
        .read_to_end(&mut request)
        .await?;
    let pod = PolicyPod::decode(&request[..]).ok();
    let found = match pod.filter(|pod| is_name(&pod.namespace) && is_name(&pod.name)) {
        Some(pod) => match caller {
            Caller::Agent => look_up(&kubernetes, &pod, &node)
                .await
                .map_err(|failure| chain(&failure)),
            Caller::Plugin => look_up_annotations(&kubernetes, &pod, &node).await,
        },
        None => Err("the pod's namespace or name is not valid in Kubernetes".to_owned()),
    };
    let answer = found.unwrap_or_else(|error| PodLookup {
        error,
        ..PodLookup::default()
    });
    stream
        .write_all(&answer.encode_length_delimited_to_vec())
        .await
}

/// Returns true if `text` has only the characters of a Kubernetes object name. The check matters
/// because the name becomes part of a URL.
fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter))
}

async fn look_up(kubernetes: &Client, pod: &PolicyPod, node: &str) -> Result<PodLookup, Failure> {
    let mut found = PodLookup {
        policies: list_policies(kubernetes, &pod.namespace).await?,
        ..PodLookup::default()
    };
    if !found.policies.is_empty() {
        found.pod = get_pod(kubernetes, pod)
            .await?
            .filter(|fact| fact.node == node);
    }
    Ok(found)
}

/// Looks up a pod for berth-cni, which chooses the pod's network from its annotations.
///
/// The node and uid must match, so that the annotations of another pod with the same name are never
/// used. Failures are logged here, because container runtimes discard a plugin's log.
async fn look_up_annotations(
    kubernetes: &Client,
    pod: &PolicyPod,
    node: &str,
) -> Result<PodLookup, String> {
    let reason = match get_pod(kubernetes, pod).await {
        Ok(Some(fact)) if fact.node == node && (pod.uid.is_empty() || fact.uid == pod.uid) => {
            return Ok(PodLookup {
                pod: Some(fact),
                ..PodLookup::default()
            });
        }
        Ok(_) => "Kubernetes has no such pod on this node".to_owned(),
        Err(failure) => chain(&failure),
    };
    warn!(
        pod = format!("{}/{}", pod.namespace, pod.name),
        reason,
        "cannot read a pod's annotations, so it gets the other network; if it asks for Berth, remove the cause and re-create it"
    );
    Err(reason)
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
