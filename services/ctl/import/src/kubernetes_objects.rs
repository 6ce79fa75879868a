//! Lists Kubernetes objects through kubectl, and extracts a pod's interfaces and addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::parse;
use berth_conventions::annotations::NETWORK_STATUS;
use berth_proto::v1;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::kubernetes::states::PodPhase;
use berthctl_common::variant;

/// The number of objects to request per page from the Kubernetes API.
const PAGE_SIZE: u32 = 2_500;
/// An annotation on the mirror pod of a static pod. It contains the UID under which the node knows
/// the static pod, which differs from the mirror pod's own UID.
const MIRROR: &str = "kubernetes.io/config.mirror";

/// A Kubernetes object, reduced to the fields that the imports need.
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
    /// In the metadata of a list, the token for fetching the next page.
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

/// One network interface of a pod, with its addresses.
#[derive(Debug)]
pub struct Interface {
    /// The interface's NetworkAttachmentDefinition, as "NAMESPACE/NAME". Empty if the interface is
    /// known only from the pod's status.
    pub network: String,
    pub name: String,
    pub addresses: Vec<IpAddr>,
}

/// Lists all objects under an API `path`. Returns `None` if Kubernetes has no such resource type.
/// It uses `kubectl get --raw`, which is several times faster than `--output json`.
pub fn list<T: DeserializeOwned>(kubectl: &Kubectl, path: &str) -> Result<Option<Vec<T>>, Error> {
    let mut items = Vec::new();
    let mut next_page = String::new();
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

/// Lists the pods that may have their own addresses: those that are scheduled, have not finished,
/// and do not use the host network.
pub fn pods(kubectl: &Kubectl) -> Result<Vec<Pod>, Error> {
    let mut pods: Vec<Pod> = list(kubectl, "/api/v1/pods")?.unwrap_or_default();
    pods.retain(|pod| {
        let is_finished = variant(&pod.status.phase).is_some_and(PodPhase::is_finished);
        !is_finished && !pod.spec.host_network && !pod.spec.node_name.is_empty()
    });
    Ok(pods)
}

impl Metadata {
    /// Returns the object's name in the form "NAMESPACE/NAME".
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl Pod {
    /// Returns the pod's name in the form "NAMESPACE/NAME".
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

    /// Returns the pod's interfaces from its Multus annotation. Any further addresses in the pod's
    /// status are attributed to `eth0`. Fails if the annotation or an address cannot be parsed.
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
            .map(|status| self.interface(status))
            .collect::<Result<_, _>>()?;
        let mut addresses = self.addresses(self.status.pod_ips.iter().map(|pod_ip| &pod_ip.ip))?;
        addresses.retain(|at| {
            !interfaces
                .iter()
                .any(|interface| interface.addresses.contains(at))
        });
        if !addresses.is_empty() {
            let network = String::new();
            let name = "eth0".to_owned();
            interfaces.push(Interface {
                network,
                name,
                addresses,
            });
        }
        Ok(interfaces)
    }

    fn interface(&self, status: NetworkStatus) -> Result<Interface, String> {
        Ok(Interface {
            network: if status.name.contains('/') {
                status.name
            } else {
                format!("{}/{}", self.metadata.namespace, status.name)
            },
            name: Some(status.interface)
                .filter(|name| !name.is_empty())
                .unwrap_or("eth0".into()),
            addresses: self.addresses(&status.ips)?,
        })
    }

    /// Parses the pod's addresses, and returns them sorted with IPv4 first and without duplicates.
    fn addresses<'a>(
        &self,
        texts: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<IpAddr>, String> {
        let texts = texts.into_iter().filter(|text| !text.is_empty());
        let mut addresses: Vec<IpAddr> = texts
            .map(|text| parse::address(text))
            .collect::<Result<_, _>>()
            .map_err(|why| format!("an address of pod {} cannot be read ({why})", self.path()))?;
        addresses.sort();
        addresses.dedup();
        Ok(addresses)
    }
}
