//! The cluster's nodes, workloads and pods, as Kubernetes and the runtimes describe them.

use std::collections::HashMap;
use std::fmt;
use std::net::Ipv4Addr;

use berth_operator_tests::api_server::ApiServer;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::pod;
use berth_proto::v1::{AllocateRequest, PodFact};
use serde_json::json;

pub const CIDR: &str = "10.144.0.0/13";
/// The name of the chart's ConfigMap.
pub const NETWORK: &str = "berth-network";
pub const PODS_PER_NODE: usize = 30;
pub const REPLICAS: usize = 10;
/// The number of further pods that have no address yet. The measured ADDs are theirs.
pub const STARTING: usize = 100;
const NAMESPACES: usize = 97;
const HASH: &str = "7d4b9c8f6d";

pub struct Objects {
    pub nodes: usize,
    /// The address and the generation of each running pod.
    pub binds: Vec<(String, u64)>,
}

/// Every tenth workload has static addresses: the first by a template, and the others as annotated StatefulSets.
pub struct Workload(pub usize);

impl Workload {
    pub fn namespace(&self) -> String {
        format!("team-{}", self.0 % NAMESPACES)
    }

    fn name(&self) -> String {
        format!("service-{}", self.0)
    }

    pub fn owner(&self) -> String {
        let kind = if self.is_stateful() {
            "StatefulSet"
        } else {
            "Deployment"
        };
        format!("{kind}/{}", self.name())
    }

    fn is_stateful(&self) -> bool {
        self.0 % 10 == 9 && self.0 != TEMPLATED.0
    }

    fn json(&self) -> String {
        let metadata = json!({"namespace": self.namespace(), "name": self.name(), "uid": self.name(), "resourceVersion": "1"});
        json!({"metadata": metadata, "spec": {"replicas": REPLICAS}}).to_string()
    }
}

/// The workload that has the claim template.
pub const TEMPLATED: Workload = Workload(9);

pub fn node_name(node: usize) -> String {
    format!("worker-{node}")
}

pub fn boot_id(node: usize) -> String {
    format!("boot-{node}")
}

pub fn node_address(node: usize) -> String {
    Ipv4Addr::from_bits(0xc612_0001 + node as u32).to_string()
}

impl Objects {
    pub fn running(&self) -> usize {
        self.nodes * PODS_PER_NODE
    }

    /// Returns the number of claims, which belong to the pods of every tenth workload.
    pub fn claims(&self) -> usize {
        self.running() / REPLICAS / 10 * REPLICAS
    }

    pub fn pod(&self, number: usize) -> PodFact {
        let workload = Workload(number / REPLICAS);
        let mut annotations = HashMap::new();
        let name = if workload.is_stateful() {
            if number < self.running() {
                annotations.insert("berth.io/static-address".to_owned(), "never".to_owned());
            }
            format!("{}-{}", workload.name(), number % REPLICAS)
        } else {
            format!("{}-{HASH}-x7k2{}", workload.name(), number % REPLICAS)
        };
        PodFact {
            namespace: workload.namespace(),
            name,
            uid: format!("5f0c1a2e-7b3d-4c8e-9a61-{number:012}"),
            node: node_name(number % self.nodes),
            owner: workload.owner(),
            annotations,
            ..PodFact::default()
        }
    }

    pub fn add(&self, number: usize, sandbox: u64) -> AllocateRequest {
        let fact = self.pod(number);
        let mut request = pod::add(&fact.name, &fact.uid);
        request.pod.get_or_insert_default().namespace = fact.namespace;
        request.attachment.get_or_insert_default().container_id =
            format!("{number:032x}{sandbox:032x}");
        request.node = fact.node;
        request.boot_id = boot_id(number % self.nodes);
        request.invoked_at_ms += sandbox;
        request
    }

    /// Starts an API server that has all objects.
    pub async fn serve(&self) -> ApiServer {
        let server = ApiServer::start().await;
        let subnets = json!([{"name": "pods", "zone": "default", "cidr": CIDR}]);
        let network =
            json!({"name": "pods", "chained": [], "choice": null, "ipam": {"type": "berth-cni"}});
        let values = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NETWORK},
            "data": {"subnets.json": subnets.to_string(), "network.json": network.to_string()},
        });
        let path = "/api/v1/namespaces/kube-system/configmaps";
        Kubernetes::of(&server).await.create(path, &values).await;

        let pods = self.running() + STARTING;
        let workloads = (0..pods / REPLICAS).map(Workload);
        let (sets, deployments): (Vec<_>, Vec<_>) = workloads.partition(Workload::is_stateful);
        server.set_list("statefulsets", sets.iter().map(Workload::json));
        server.set_list("deployments", deployments.iter().map(Workload::json));
        server.set_list("namespaces", (0..NAMESPACES).map(namespace_json));
        server.set_list("nodes", (0..self.nodes).map(node_json));
        server.set_list("pods", (0..pods).map(|number| self.pod_json(number)));
        server
    }

    /// The pod is formatted as text, because a debug build would need half a minute for so many JSON values.
    fn pod_json(&self, number: usize) -> String {
        let PodFact {
            namespace,
            name,
            uid,
            node,
            annotations,
            ..
        } = self.pod(number);
        let workload = Workload(number / REPLICAS);
        let app = workload.name();
        let owner = if workload.is_stateful() {
            format!(r#""kind":"StatefulSet","name":"{app}""#)
        } else {
            format!(r#""kind":"ReplicaSet","name":"{app}-{HASH}""#)
        };
        let status = match self.binds.get(number) {
            Some((ip, _)) => {
                format!(r#""phase":"Running","podIP":"{ip}","podIPs":[{{"ip":"{ip}"}}]"#)
            }
            None => r#""phase":"Pending""#.to_owned(),
        };
        format!(
            r#"{{"metadata":{{"namespace":"{namespace}","name":"{name}","uid":"{uid}","resourceVersion":"1",
"labels":{{"app.kubernetes.io/name":"{app}","app.kubernetes.io/version":"1.2.3","pod-template-hash":"{HASH}"}},
"annotations":{annotations:?},"ownerReferences":[{{"apiVersion":"apps/v1",{owner},"uid":"1","controller":true}}]}},
"spec":{{"nodeName":"{node}","containers":[{{"name":"main"}}]}},"status":{{{status}}}}}"#
        )
    }
}

impl fmt::Display for Objects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pods = self.running();
        write!(
            formatter,
            "{} nodes, {pods} pods and {} claims",
            self.nodes,
            self.claims()
        )
    }
}

/// Creates a PodNetworking for all pods, so that the leader must compare each of them with its request.
pub async fn create_rule(server: &ApiServer) {
    let rule = json!({
        "apiVersion": "berth.io/v1beta1", "kind": "PodNetworking", "metadata": {"name": "all", "generation": 1},
        "spec": {"selector": {"matchAll": true}, "vSwitchOptions": ["pods"]},
    });
    let path = "/apis/berth.io/v1beta1/podnetworkings";
    Kubernetes::of(server).await.create(path, &rule).await;
}

fn namespace_json(number: usize) -> String {
    let name = Workload(number).namespace();
    json!({"metadata": {"name": name, "uid": name, "resourceVersion": "1"}}).to_string()
}

fn node_json(number: usize) -> String {
    let name = node_name(number);
    let node = json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "1", "labels": {
            "kubernetes.io/hostname": name, "kubernetes.io/arch": "amd64", "kubernetes.io/os": "linux",
            "topology.kubernetes.io/zone": "a",
        }},
        "status": {
            "addresses": [{"type": "InternalIP", "address": node_address(number)}],
            "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"bootID": boot_id(number)},
        },
    });
    node.to_string()
}
