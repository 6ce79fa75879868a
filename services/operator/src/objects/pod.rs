//! Pods: where they are, whose they are, and whether they need an address.

use std::collections::HashMap;

use berth_address::parse;
use berth_conventions::annotations::NETWORK_STATUS;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NamedPort, PodAddresses, PodFact};
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use tracing::warn;

use super::container::Container;
use super::metadata::Owner;
use super::{Metadata, Name, Object, mesh};

/// On a pod that a kubelet has from a file: the uid by which its runtime knows it. The object has another one.
pub const MIRRORED_UID: &str = "kubernetes.io/config.mirror";
/// On each pod that a Deployment has made; the last part of its ReplicaSet's name.
const TEMPLATE_HASH: &str = "pod-template-hash";
/// The servers read it, after the reasons that are found here.
const SOCKET_SERVICES: &str = "berth.io/socket-services";
/// The servers read no more of one pod's.
const ANNOTATED_ADDRESSES_MAX: usize = 32;
/// A runtime class whose name has a word that starts like one of these has a kernel or network stack of its own.
const SANDBOXES: [&str; 10] = [
    "kata",
    "gvisor",
    "runsc",
    "firecracker",
    "kuasar",
    "qemu",
    "rund",
    "runv",
    "sandbox",
    "vm",
];

/// `v1/Pod`
#[derive(Clone, Debug, Deserialize)]
pub struct Pod {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    node_name: String,
    host_network: bool,
    runtime_class_name: String,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    ephemeral_containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIp>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PodIp {
    ip: String,
}

/// One interface in Multus' network status.
#[derive(Deserialize)]
struct NetworkStatus {
    ips: Option<Vec<String>>,
}

// === impl Pod ===

impl Pod {
    /// "StatefulSet/web"; empty for a bare pod.
    ///
    /// A Deployment's pods are its ReplicaSet's, which Kubernetes names after the Deployment and the hash that the pods
    /// have as a label. So the name says it, and no ReplicaSet needs to be followed.
    fn owner(&self) -> String {
        let Some(Owner { kind, name, .. }) = self.metadata.controller() else {
            return String::new();
        };
        let hash = self.metadata.labels.get(TEMPLATE_HASH);
        let deployment = hash
            .filter(|_| kind == "ReplicaSet")
            .and_then(|hash| name.strip_suffix(hash.as_str())?.strip_suffix('-'));
        match deployment {
            Some(deployment) => format!("Deployment/{deployment}"),
            None => format!("{kind}/{name}"),
        }
    }

    /// OpenKruise and TiDB have a StatefulSet too, and Volcano has a Job, so the kind alone does not identify an owner.
    fn owner_group(&self) -> Option<String> {
        let (group, _) = self.metadata.controller()?.api_version.split_once('/')?;
        // Kubernetes demands a dot in a custom resource's group.
        group.contains('.').then(|| group.to_owned())
    }

    fn named_ports(&self) -> Vec<NamedPort> {
        let sidecars = { self.spec.init_containers.iter() }.filter(|init| init.is_sidecar());
        let running = self.spec.containers.iter().chain(sidecars);
        running.flat_map(Container::named_ports).collect()
    }

    /// Why its sockets are not those of the node's kernel; none = they are.
    fn own_kernel(&self) -> Option<String> {
        let (spec, labels) = (&self.spec, &self.metadata.labels);
        if labels
            .get("kubevirt.io")
            .is_some_and(|role| role == "virt-launcher")
        {
            return Some("it runs a KubeVirt virtual machine".to_owned());
        }
        let class = &spec.runtime_class_name;
        let is_sandbox = |word: &str| SANDBOXES.iter().any(|known| word.starts_with(known));
        let is_sandboxed = class.split(['-', '.']).any(is_sandbox);
        is_sandboxed.then(|| format!("its runtime class {class} is a virtual machine or sandbox"))
    }

    /// Why a filter inside its network namespace would not bind it; none = it would.
    fn unconfined(&self) -> Option<String> {
        let spec = &self.spec;
        let containers = [
            &spec.containers,
            &spec.init_containers,
            &spec.ephemeral_containers,
        ];
        let mut containers = containers.into_iter().flatten();
        self.own_kernel()
            .or_else(|| containers.find_map(Container::unconfined))
    }

    /// Why Services must not be translated at its sockets; none = they may be.
    fn socket_opt_out(&self) -> Option<String> {
        let pod = &self.metadata;
        if !self.spec.host_network {
            return mesh::reason(pod)
                .map(str::to_owned)
                .or_else(|| self.own_kernel());
        }
        if pod.annotations.contains_key(SOCKET_SERVICES) {
            warn!(
                "the annotation {SOCKET_SERVICES} has no effect on the pod {}/{}, because it uses hostNetwork; remove the annotation",
                pod.namespace, pod.name
            );
        }
        None
    }

    /// An annotation that cannot be read names no address: anybody may have written it.
    fn addresses(&self) -> PodAddresses {
        let status: Vec<String> = self
            .status
            .pod_ips
            .iter()
            .map(|one| one.ip.clone())
            .collect();
        let annotation = NETWORK_STATUS
            .iter()
            .find_map(|key| self.metadata.annotations.get(*key));
        let interfaces: Vec<NetworkStatus> = annotation
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let annotated = interfaces.into_iter().filter_map(|one| one.ips).flatten();
        let annotated = annotated.filter_map(|text| Some(parse::address(&text).ok()?.to_string()));
        PodAddresses {
            annotated: annotated
                .filter(|one| !status.contains(one))
                .take(ANNOTATED_ADDRESSES_MAX)
                .collect(),
            status,
            is_terminating: self.metadata.deletion_timestamp.is_some(),
            grace_ends_wall_ms: wall_ms(self.metadata.deletion_timestamp.as_deref()),
            created_wall_ms: wall_ms(self.metadata.creation_timestamp.as_deref()).unwrap_or(0),
        }
    }

    fn requests(&self) -> HashMap<String, u32> {
        let mut sums = HashMap::<String, u32>::new();
        for (name, count) in self
            .spec
            .containers
            .iter()
            .flat_map(|one| &one.requests().0)
        {
            let sum = sums.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
        sums
    }

    fn needs_no_address(&self) -> bool {
        self.spec.host_network || self.has_ended()
    }

    fn has_ended(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }
}

fn wall_ms(timestamp: Option<&str>) -> Option<u64> {
    let time: Timestamp = timestamp?.parse().ok()?;
    time.as_millisecond().try_into().ok()
}

impl Object for Pod {
    const KIND: &str = "pods";
    const TYPE: (&str, &str) = ("v1", "Pod");
    const PATH: &str = "/api/v1/pods";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(mut self) -> Report {
        let mirrored = self.metadata.annotations.remove(MIRRORED_UID);
        Report::Pod(PodFact {
            owner: self.owner(),
            owner_group: self.owner_group().unwrap_or_default(),
            no_address: self.needs_no_address(),
            host_network: self.spec.host_network && !self.has_ended(),
            addresses: Some(self.addresses()),
            requests: self.requests(),
            ports: self.named_ports(),
            unconfined: self.unconfined().unwrap_or_default(),
            socket_opt_out: self.socket_opt_out().unwrap_or_default(),
            ipam_claims: super::vm::references(&self.metadata),
            annotations: self.metadata.annotations_of_berth(),
            namespace: self.metadata.namespace,
            name: self.metadata.name,
            uid: mirrored.unwrap_or(self.metadata.uid),
            node: self.spec.node_name,
            labels: self.metadata.labels,
            gone: false,
        })
    }

    fn gone(name: Name, uid: String) -> Report {
        Report::Pod(PodFact {
            namespace: name.namespace,
            name: name.name,
            uid,
            gone: true,
            ..PodFact::default()
        })
    }
}
