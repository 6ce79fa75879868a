//! Reads a pod's labels and annotations from containerd, so that a node needs no right to read pods
//! from the API server.
//!
//! The Container Runtime Interface (CRI) lists a sandbox only after its network is set up.
//! containerd's own API has the kubelet's request earlier: in the sandbox store since containerd 2,
//! and in the sandbox's container since 1.6.9.

use std::collections::HashMap;
use std::error::Error;

use berth_proto::v1::PolicyPod;
use serde::Deserialize;
use tonic::Code;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

const LIST_SANDBOXES: &str = "/containerd.services.sandbox.v1.Store/List";
const LIST_CONTAINERS: &str = "/containerd.services.containers.v1.Containers/List";
/// The type of the extension that holds the kubelet's request, as JSON.
const METADATA_TYPE: &str = "github.com/containerd/cri/pkg/store/sandbox/Metadata";
/// The labels that the kubelet adds to those of the pod. No policy may match them, because the pod
/// does not have them in Kubernetes.
const KUBELET_LABELS: [&str; 3] = [
    "io.kubernetes.pod.name",
    "io.kubernetes.pod.namespace",
    "io.kubernetes.pod.uid",
];

/// The description of a pod that the kubelet gave containerd when it requested the pod's sandbox.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Sandbox {
    pub config: Config,
    /// The handler of the pod's runtime class, such as "kata". Empty for the default runtime.
    #[serde(default)]
    pub runtime_handler: String,
}

/// The fields that Berth uses from CRI's `PodSandboxConfig`.
#[derive(Debug, Deserialize)]
pub struct Config {
    pub metadata: Identity,
    #[serde(default)]
    pub labels: HashMap<String, String>,
    #[serde(default)]
    pub annotations: HashMap<String, String>,
    #[serde(default)]
    pub linux: Linux,
}

#[derive(Debug, Deserialize)]
pub struct Identity {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The number of earlier sandboxes of this pod.
    #[serde(default)]
    attempt: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Linux {
    pub security_context: SecurityContext,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SecurityContext {
    /// True if any of the pod's containers is privileged.
    pub privileged: bool,
}

/// The envelope in which containerd stores a [`Sandbox`].
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stored {
    metadata: Sandbox,
}

/// The request of both list calls.
#[derive(Clone, prost::Message)]
struct ListRequest {
    #[prost(string, repeated, tag = "1")]
    filters: Vec<String>,
}

#[derive(Clone, prost::Message)]
struct SandboxList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<SandboxEntry>,
}

#[derive(Clone, prost::Message)]
struct SandboxEntry {
    #[prost(map = "string, message", tag = "7")]
    extensions: HashMap<String, Extension>,
}

#[derive(Clone, prost::Message)]
struct ContainerList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<ContainerEntry>,
}

#[derive(Clone, prost::Message)]
struct ContainerEntry {
    #[prost(map = "string, message", tag = "10")]
    extensions: HashMap<String, Extension>,
}

/// A `google.protobuf.Any`.
#[derive(Clone, PartialEq, prost::Message)]
struct Extension {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Returns a channel to the containerd at `socket`, which connects when it is used. Call this
/// inside a tokio runtime.
pub fn channel(socket: &str) -> Result<Channel, tonic::transport::Error> {
    Ok(Endpoint::from_shared(socket.to_owned())?.connect_lazy())
}

/// Returns the newest sandbox of `pod`, or `None` if containerd has none. The pod's namespace and
/// name must be valid in Kubernetes, because they become part of a filter.
pub async fn find(
    containerd: &Channel,
    pod: &PolicyPod,
) -> Result<Option<Sandbox>, Box<dyn Error>> {
    let PolicyPod {
        namespace, name, ..
    } = pod;
    let mut client = Grpc::new(containerd.clone());
    let filter = format!(r#"labels.name~="^{name}_{namespace}_""#);
    let sandboxes: SandboxList = list(&mut client, LIST_SANDBOXES, filter).await?;
    let entries = sandboxes.items.into_iter();
    if let Some(sandbox) = newest(entries.flat_map(|entry| entry.extensions), pod)? {
        return Ok(Some(sandbox));
    }
    let filter = format!(
        r#"labels."io.kubernetes.pod.name"=="{name}",labels."io.cri-containerd.kind"==sandbox"#
    );
    let containers: ContainerList = list(&mut client, LIST_CONTAINERS, filter).await?;
    let entries = containers.items.into_iter();
    Ok(newest(entries.flat_map(|entry| entry.extensions), pod)?)
}

/// Makes one list call. The list is empty if this version of containerd lacks the call.
async fn list<List: prost::Message + Default + 'static>(
    client: &mut Grpc<Channel>,
    path: &str,
    filter: String,
) -> Result<List, Box<dyn Error>> {
    let filters = vec![filter];
    let mut request = tonic::Request::new(ListRequest { filters });
    let kubelets_namespace = MetadataValue::from_static("k8s.io");
    request
        .metadata_mut()
        .insert("containerd-namespace", kubelets_namespace);
    client.ready().await?;
    match client
        .unary(request, path.parse()?, ProstCodec::default())
        .await
    {
        Err(status) if status.code() == Code::Unimplemented => Ok(List::default()),
        answer => Ok(answer?.into_inner()),
    }
}

/// Picks the pod's last sandbox. containerd also keeps stopped sandboxes for a while, and those may
/// belong to an earlier pod with the same name. So the uid must match. If the CNI call had no uid,
/// returns a sandbox only if all sandboxes of that name belong to one pod.
fn newest(
    extensions: impl Iterator<Item = (String, Extension)>,
    pod: &PolicyPod,
) -> serde_json::Result<Option<Sandbox>> {
    let mut sandboxes = Vec::new();
    for (_, extension) in extensions.filter(|(_, found)| found.type_url == METADATA_TYPE) {
        let mut sandbox = serde_json::from_slice::<Stored>(&extension.value)?.metadata;
        let config = &mut sandbox.config;
        config
            .labels
            .retain(|key, _| !KUBELET_LABELS.contains(&key.as_str()));
        let identity = &config.metadata;
        if identity.namespace == pod.namespace
            && identity.name == pod.name
            && (pod.uid.is_empty() || identity.uid == pod.uid)
        {
            sandboxes.push(sandbox);
        }
    }
    let uids = sandboxes.iter().map(|sandbox| &sandbox.config.metadata.uid);
    if std::collections::BTreeSet::from_iter(uids).len() > 1 {
        return Ok(None);
    }
    let attempt = |sandbox: &Sandbox| sandbox.config.metadata.attempt;
    Ok(sandboxes.into_iter().max_by_key(attempt))
}
