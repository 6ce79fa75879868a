//! Prints the operator's peak memory in a cluster of 5,000 nodes and 50,000 pods, with a real berthd. It takes the programs of
//! `BERTH_BIN_DIR`, and the API server that the tests would take.

use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_testkit::process::Cluster;
use futures::StreamExt;
use serde_json::{Value, json};

const NODES: usize = 5_000;
const PODS: usize = 50_000;
const AT_ONCE: usize = 16;

#[tokio::main]
async fn main() {
    let kubernetes = &Kubernetes::any().await;
    history::begin(kubernetes).await;
    let nodes = (0..NODES).map(|number| ("/api/v1/nodes", node(number)));
    let pods = (0..PODS).map(|number| ("/api/v1/namespaces/shop/pods", pod(number)));
    let create = async |(path, object)| drop(kubernetes.create(path, &object).await);
    futures::stream::iter(nodes.chain(pods))
        .for_each_concurrent(AT_ONCE, create)
        .await;

    let cluster = tokio::task::spawn_blocking(Cluster::dev).await;
    let mut cluster = cluster.expect("no panic").expect("berthd --dev");
    let (endpoint, flags) = (cluster.endpoints().remove(0), ["--lease-seconds=60"]);
    let operator = Operator::start_with("one", kubernetes.kubeconfig(), &endpoint, &flags);
    operator.await_sync().await;
    println!("{NODES} nodes and {PODS} pods, peak resident memory:");
    println!("  berth-operator {}", peak(operator.process_id()));
    println!(
        "  berthd         {}",
        peak(cluster.members()[0].process_id())
    );
}

fn peak(process: u32) -> String {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.expect("Linux has this line").trim().to_owned()
}

fn node(number: usize) -> Value {
    let name = format!("worker-{number}");
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {
            "kubernetes.io/hostname": name, "kubernetes.io/arch": "amd64", "kubernetes.io/os": "linux",
            "topology.kubernetes.io/zone": "cn-hangzhou-h", "node.kubernetes.io/instance-type": "ecs.g7.4xlarge",
        }},
        "spec": {"providerID": format!("cn-hangzhou.i-{number:020}")},
    })
}

/// One of ten of a Deployment, with the labels that charts give.
fn pod(number: usize) -> Value {
    let app = format!("service-{}", number / 10);
    let set = format!("{app}-7d4b9c8f6d");
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": format!("{set}-{number:05}"),
            "labels": {
                "app.kubernetes.io/name": app, "app.kubernetes.io/instance": app, "app.kubernetes.io/version": "1.2.3",
                "pod-template-hash": "7d4b9c8f6d",
            },
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set, "uid": "1", "controller": true}],
        },
        "spec": {"nodeName": format!("worker-{}", number % NODES), "containers": [{"name": "main", "image": "main"}]},
    })
}
