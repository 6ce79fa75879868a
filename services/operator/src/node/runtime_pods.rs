//! Passes a new pod's labels and annotations from containerd to `berth-operator node`.
//!
//! The container `install` asks containerd, because access to containerd's socket equals root on
//! the node. So the container with the Kubernetes token stays unprivileged.

use std::convert::Infallible;
use std::time::Duration;

use berth_operator_node::{Node, sandbox};
use berth_proto::v1::{PodFact, PodLookup, PolicyPod};
use tokio::time::timeout;

use super::lookup_socket;
use crate::chain;
use crate::objects::Pod;

/// The file name of the socket between the two containers. It is in the agent's socket's folder.
const SOCKET: &str = "sandboxes.sock";
/// The timeout of a lookup. It keeps lookups from piling up while containerd hangs.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const REMEDY: &str =
    "unless this node has containerd 1.6.9 or later, set the Helm value agent.podSource=api-server";

/// Runs forever in `berth-operator install`. `socket` is containerd's, or `None` if the node has
/// another runtime.
pub async fn serve(node: &Node, socket: Option<&str>) -> Infallible {
    let containerd = socket.and_then(|socket| sandbox::channel(socket).ok());
    let look_up = async |pod: PolicyPod| {
        let channel = containerd
            .as_ref()
            .ok_or_else(|| format!("containerd was not found; {REMEDY}"))?;
        let sandbox = timeout(ANSWER_WITHIN, sandbox::find(channel, &pod))
            .await
            .map_err(|_| "containerd does not answer; see its log".to_owned())?
            .map_err(|error| format!("cannot ask containerd: {}; {REMEDY}", chain(&*error)))?
            // A missing sandbox is an error, and not an absent pod. The agent would block all
            // traffic of an absent pod, even after the servers have sent that pod's rules.
            .ok_or_else(|| format!("containerd has no sandbox of this pod; {REMEDY}"))?;
        Ok(PodLookup {
            pod: Some(Pod::fact_from_sandbox(sandbox, &node.name)),
            ..PodLookup::default()
        })
    };
    lookup_socket::serve(&node.socket.with_file_name(SOCKET), look_up).await
}

/// Returns the pod as containerd knows it. This runs in `berth-operator node`.
pub async fn get(node: &Node, pod: &PolicyPod) -> Result<PodFact, String> {
    let path = node.socket.with_file_name(SOCKET);
    let answer = lookup_socket::ask(&path, pod)
        .await
        .map_err(|error| format!("{SOCKET}: {error}; check the container `install` of this pod"))?;
    answer.pod.ok_or(answer.error)
}
