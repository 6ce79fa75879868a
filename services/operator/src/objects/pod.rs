//! Converts Pods into reports, which include each pod's node, its owner, and whether it needs an
//! address.

use std::collections::HashMap;

use berth_address::parse;
use berth_conventions::annotations::NETWORK_STATUS;
use berth_operator_node::sandbox::Sandbox;
use berth_proto::unconfined::VIRTUAL_MACHINE;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NamedPort, PodAddresses, PodFact};
use serde::Deserialize;
use tracing::warn;

use super::container::Container;
use super::metadata::Owner;
use super::metadata::wall_ms;
use super::{Metadata, Name, Object, mesh};
use crate::terms::{ObjectKind, Phase};

/// The annotation that holds the real uid of a static pod. Kubernetes represents a static pod by a
/// mirror Pod with a different uid. The kubelet and the container runtime use the uid in this
/// annotation.
pub const MIRRORED_UID: &str = "kubernetes.io/config.mirror";
/// The label on each pod of a Deployment. Its value is the suffix of the ReplicaSet's name.
const TEMPLATE_HASH: &str = "pod-template-hash";
/// The pod annotation that controls whether Berth translates Service addresses at the pod's
/// sockets. This module only reports reasons not to translate them, such as a service mesh. The
/// servers evaluate the annotation, and it overrides those reasons.
const SOCKET_SERVICES: &str = "berth.io/socket-services";
/// The most addresses to report from a pod's network status annotation. The servers would ignore
/// any more.
const ANNOTATED_ADDRESSES_MAX: usize = 32;
/// Prefixes that identify the runtime classes whose pods have their own kernel or network stack. A
/// class matches if any word of its name starts with one of the prefixes, as in "kata-qemu".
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

/// The fields that Berth uses from a `v1` Pod.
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
    phase: Phase,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIp>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PodIp {
    ip: String,
}

/// One interface in the network status annotation that Multus writes on a pod.
#[derive(Deserialize)]
struct NetworkStatus {
    ips: Option<Vec<String>>,
}

// === impl Pod ===

impl Pod {
    /// Describes a pod by its sandbox on `node`. A sandbox does not show the pod's named ports, its
    /// containers' capabilities, or later changes to its labels.
    pub fn fact_from_sandbox(sandbox: Sandbox, node: &str) -> PodFact {
        let config = sandbox.config;
        let mut pod = Self {
            metadata: Metadata {
                labels: config.labels,
                annotations: config.annotations,
                ..Metadata::default()
            },
            spec: Spec {
                runtime_class_name: sandbox.runtime_handler,
                ..Spec::default()
            },
            status: Status::default(),
        };
        let is_privileged = config.linux.security_context.privileged;
        let privileged = is_privileged.then(|| "a container is privileged".to_owned());
        PodFact {
            unconfined: pod.own_kernel_reason().or(privileged).unwrap_or_default(),
            annotations: pod.metadata.take_berth_annotations(),
            labels: pod.metadata.labels,
            namespace: config.metadata.namespace,
            name: config.metadata.name,
            uid: config.metadata.uid,
            node: node.to_owned(),
            ..PodFact::default()
        }
    }

    /// Returns the pod's controller as "KIND/NAME", such as "StatefulSet/web", or an empty string
    /// if it has none.
    ///
    /// A Deployment's pod is owned by a ReplicaSet, but the Deployment is returned instead. The
    /// ReplicaSet's name is the Deployment's name followed by the hash in the pod's
    /// `pod-template-hash` label. Removing that hash gives the Deployment's name, so the operator
    /// does not need to watch ReplicaSets.
    fn owner(&self) -> String {
        let Some(Owner { kind, name, .. }) = self.metadata.controller() else {
            return String::new();
        };
        let hash = self.metadata.labels.get(TEMPLATE_HASH);
        let deployment = hash
            .filter(|_| ObjectKind::from(kind.as_str()) == ObjectKind::ReplicaSet)
            .and_then(|hash| name.strip_suffix(hash.as_str())?.strip_suffix('-'));
        match deployment {
            Some(deployment) => format!("Deployment/{deployment}"),
            None => format!("{kind}/{name}"),
        }
    }

    /// Returns the API group of the pod's controller if that is a custom resource. The kind alone
    /// is ambiguous: OpenKruise and TiDB also define a StatefulSet, and Volcano defines a Job.
    fn owner_group(&self) -> Option<String> {
        let (group, _) = self.metadata.controller()?.api_version.split_once('/')?;
        // The group of a custom resource must contain a dot, unlike `apps` and `batch`.
        group.contains('.').then(|| group.to_owned())
    }

    fn named_ports(&self) -> Vec<NamedPort> {
        let sidecars = { self.spec.init_containers.iter() }.filter(|init| init.is_sidecar());
        let running = self.spec.containers.iter().chain(sidecars);
        running.flat_map(Container::named_ports).collect()
    }

    /// Explains why the pod's sockets live in a virtual machine or sandbox instead of the node's
    /// kernel. Returns `None` for an ordinary pod.
    fn own_kernel_reason(&self) -> Option<String> {
        let spec = &self.spec;
        let labels = &self.metadata.labels;
        if labels
            .get("kubevirt.io")
            .is_some_and(|role| role == "virt-launcher")
        {
            return Some(format!("it runs a KubeVirt {VIRTUAL_MACHINE}"));
        }
        let class = &spec.runtime_class_name;
        let is_sandbox = |word: &str| SANDBOXES.iter().any(|known| word.starts_with(known));
        let is_sandboxed = class.split(['-', '.']).any(is_sandbox);
        is_sandboxed.then(|| format!("its runtime class {class} is a {VIRTUAL_MACHINE} or sandbox"))
    }

    /// Explains why the pod could bypass a packet filter inside its own network namespace, or
    /// returns `None` if it could not.
    fn unconfined_reason(&self) -> Option<String> {
        let spec = &self.spec;
        let mut containers = [
            &spec.containers,
            &spec.init_containers,
            &spec.ephemeral_containers,
        ]
        .into_iter()
        .flatten();
        self.own_kernel_reason()
            .or_else(|| containers.find_map(Container::unconfined_reason))
    }

    /// Explains why Berth must not translate Service addresses at this pod's sockets, or returns
    /// `None` if it may.
    fn socket_opt_out(&self) -> Option<String> {
        let pod = &self.metadata;
        if !self.spec.host_network {
            return mesh::reason(pod)
                .map(str::to_owned)
                .or_else(|| self.own_kernel_reason());
        }
        if pod.annotations.contains_key(SOCKET_SERVICES) {
            warn!(
                "the annotation {SOCKET_SERVICES} has no effect on the pod {}/{}, because it uses hostNetwork; remove the annotation",
                pod.namespace, pod.name
            );
        }
        None
    }

    /// Collects the pod's addresses from its status and from Multus' network status annotation. An
    /// invalid annotation is ignored, because any user could have written it.
    fn addresses(&self) -> PodAddresses {
        let status: Vec<String> = self
            .status
            .pod_ips
            .iter()
            .map(|pod_ip| pod_ip.ip.clone())
            .collect();
        let annotation = NETWORK_STATUS
            .iter()
            .find_map(|key| self.metadata.annotations.get(*key));
        let interfaces: Vec<NetworkStatus> = annotation
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let annotated = interfaces
            .into_iter()
            .filter_map(|interface| interface.ips)
            .flatten()
            .filter_map(|text| Some(parse::address(&text).ok()?.to_string()));
        PodAddresses {
            annotated: annotated
                .filter(|address| !status.contains(address))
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
            .flat_map(|container| &container.requests().0)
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
        self.status.phase.has_ended()
    }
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
            unconfined: self.unconfined_reason().unwrap_or_default(),
            socket_opt_out: self.socket_opt_out().unwrap_or_default(),
            ipam_claims: super::vm::ipam_claim_references(&self.metadata),
            annotations: self.metadata.take_berth_annotations(),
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
