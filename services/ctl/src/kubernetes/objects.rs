//! Lists Kubernetes objects through kubectl, and reads which addresses a pod has.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::parse;
use berth_conventions::annotations::NETWORK_STATUS;
use berth_proto::v1;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::kubernetes::kubectl::Kubectl;

const PAGE_SIZE: u32 = 2_500;
/// The uid that the node knows a static pod by.
const MIRROR: &str = "kubernetes.io/config.mirror";

/// Only what imports read of any object.
#[derive(Debug, Default, Deserialize)]
pub struct Object<Spec> {
    pub metadata: Metadata,
    #[serde(default)]
    pub spec: Spec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub annotations: BTreeMap<String, String>,
    deletion_timestamp: Option<String>,
    /// Of a list.
    #[serde(rename = "continue")]
    next_page: String,
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: Metadata,
    items: Vec<T>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    metadata: Metadata,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: String,
    host_network: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIp>,
}

#[derive(Debug, Deserialize)]
struct PodIp {
    ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkStatus {
    name: String,
    interface: String,
    ips: Vec<String>,
}

/// One interface of a pod.
#[derive(Debug)]
pub struct Interface {
    /// Its definition, as "NAMESPACE/NAME"; empty = only the pod's status has it.
    pub network: String,
    pub name: String,
    pub addresses: Vec<IpAddr>,
}

/// All objects under an API path; none = Kubernetes has no such kind. `--raw` is several times faster than `--output json`.
pub fn list<T: DeserializeOwned>(kubectl: &Kubectl, path: &str) -> Result<Option<Vec<T>>, Error> {
    let (mut items, mut next_page) = (Vec::new(), String::new());
    loop {
        let url = format!("{path}?limit={PAGE_SIZE}&continue={next_page}");
        let text = match kubectl.run(&["get", "--raw", &url]) {
            Err(Error::Kubectl { reason, .. }) if reason.contains("(NotFound)") => return Ok(None),
            answer => answer?,
        };
        let page: Page<T> = serde_json::from_slice(&text).map_err(|error| {
            Error::with_remedy(
                format!("cannot parse the Kubernetes API's response for {path}: {error}"),
                format!("inspect it with `kubectl get --raw {path}`"),
            )
        })?;
        items.extend(page.items);
        next_page = page.metadata.next_page;
        if next_page.is_empty() {
            return Ok(Some(items));
        }
    }
}

/// Those that may have addresses of their own: on a node, off its network, and not finished.
pub fn pods(kubectl: &Kubectl) -> Result<Vec<Pod>, Error> {
    let mut pods: Vec<Pod> = list(kubectl, "/api/v1/pods")?.unwrap_or_default();
    pods.retain(|pod| {
        let is_finished = matches!(pod.status.phase.as_str(), "Succeeded" | "Failed");
        !is_finished && !pod.spec.host_network && !pod.spec.node_name.is_empty()
    });
    Ok(pods)
}

impl Metadata {
    /// "NAMESPACE/NAME"
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl Pod {
    /// "NAMESPACE/NAME"
    pub fn path(&self) -> String {
        self.metadata.path()
    }

    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub fn node(&self) -> &str {
        &self.spec.node_name
    }

    pub fn identity(&self) -> v1::PodIdentity {
        let Metadata {
            namespace,
            name,
            uid,
            annotations,
            ..
        } = &self.metadata;
        v1::PodIdentity {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: annotations.get(MIRROR).unwrap_or(uid).clone(),
        }
    }

    /// By Multus' annotation, and by the pod's status for what that lacks. An error if the annotation cannot be read.
    pub fn interfaces(&self) -> Result<Vec<Interface>, String> {
        let annotation = NETWORK_STATUS
            .iter()
            .find_map(|key| self.metadata.annotations.get(*key));
        let text = annotation
            .map(|text| text.trim())
            .filter(|text| !text.is_empty());
        let listed: Option<Vec<NetworkStatus>> = serde_json::from_str(text.unwrap_or("[]"))
            .map_err(|error| {
                format!(
                    "the annotation {} of pod {} cannot be read ({error})",
                    NETWORK_STATUS[0],
                    self.path()
                )
            })?;
        let mut interfaces: Vec<Interface> = listed
            .into_iter()
            .flatten()
            .map(|one| self.interface(one))
            .collect();
        let mut addresses = addresses(self.status.pod_ips.iter().map(|one| &one.ip));
        addresses.retain(|at| !interfaces.iter().any(|one| one.addresses.contains(at)));
        if !addresses.is_empty() {
            let (network, name) = (String::new(), "eth0".to_owned());
            interfaces.push(Interface {
                network,
                name,
                addresses,
            });
        }
        Ok(interfaces)
    }

    fn interface(&self, status: NetworkStatus) -> Interface {
        Interface {
            network: match status.name.contains('/') {
                true => status.name,
                false => format!("{}/{}", self.metadata.namespace, status.name),
            },
            name: Some(status.interface)
                .filter(|name| !name.is_empty())
                .unwrap_or("eth0".into()),
            addresses: addresses(&status.ips),
        }
    }
}

/// IPv4 first.
fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = texts
        .into_iter()
        .filter_map(|text| parse::address(text).ok())
        .collect();
    addresses.sort();
    addresses.dedup();
    addresses
}
