//! The whole way: Kubernetes, the operator, a real server, a pod.

use berth_client::{Client, Options};
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::pod::add;
use berth_proto::v1::*;
use berth_testkit::process::Cluster;
use serde_json::json;

pub async fn prepare(berth: &Client, cidr: &str) {
    let vswitch = CreateVSwitchRequest {
        name: "pods".to_owned(),
        zone: "a".to_owned(),
        ipv4_cidr: cidr.to_owned(),
        ..CreateVSwitchRequest::default()
    };
    berth.create_vswitch(vswitch).await.expect("a vSwitch");
    let node = RegisterNodeRequest {
        name: "worker-1".to_owned(),
        zone: "a".to_owned(),
        identity: "machine-1".to_owned(),
        ..RegisterNodeRequest::default()
    };
    berth.register_node(node).await.expect("a node");
}

/// A server, a Kubernetes, and an operator that has told the one everything of the other.
async fn begun() -> (Cluster, Client, Kubernetes, Operator) {
    // It waits in a runtime of its own.
    let cluster = tokio::task::spawn_blocking(Cluster::dev).await;
    let cluster = cluster.expect("no panic").expect("berthd --dev");
    let endpoint = cluster.endpoints().remove(0);
    let berth = Client::new(Options::endpoints([&endpoint])).expect("an endpoint");
    prepare(&berth, "10.0.3.0/24").await;

    let kubernetes = Kubernetes::any().await;
    history::begin(&kubernetes).await;
    let operator = Operator::start("one", kubernetes.kubeconfig(), &endpoint);
    operator.await_sync().await;
    (cluster, berth, kubernetes, operator)
}

/// A StatefulSet's pod; its uid.
async fn create(kubernetes: &Kubernetes, name: &str, annotations: serde_json::Value) -> String {
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "1", "controller": true,
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "annotations": annotations, "ownerReferences": [owner]},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    let pod = kubernetes
        .create("/api/v1/namespaces/shop/pods", &pod)
        .await;
    pod["metadata"]["uid"].as_str().expect("a uid").to_owned()
}

/// Promise: a static pod gets its static address whenever the operator is killed: before the pod is made, between that and its ADD, and
/// during the ADD. If its runtime does not pass annotations on, it may have to wait, and gets no dynamic address.
#[tokio::test]
async fn a_killed_operator_makes_no_static_pod_dynamic() {
    for step in 0..3 {
        let (_cluster, berth, kubernetes, operator) = begun().await;
        let mut operator = Some(operator);
        let mut kill_at = |now| {
            if now == step {
                operator.take().expect("killed once").kill();
            }
        };
        kill_at(0);
        let annotations = json!({"berth.io/static-address": "never"});
        let uid = create(&kubernetes, "db-0", annotations.clone()).await;
        let silent = create(&kubernetes, "db-1", annotations).await;
        kill_at(1);
        let mut request = add("db-0", &uid);
        let own = [("berth.io/static-address".to_owned(), "never".to_owned())];
        request.annotations = Some(PodAnnotations { own: own.into() });
        let (given, other, ()) = tokio::join!(
            berth.allocate(request),
            berth.allocate(add("db-1", &silent)),
            async { kill_at(2) }
        );
        let given = given.expect("an address");
        assert_eq!(given.claim, "default/shop/db-0", "killed at step {step}");
        let is_dynamic = other.is_ok_and(|given| given.claim.is_empty());
        assert!(!is_dynamic, "killed at step {step}");
    }
}

/// Promise: a StatefulSet's pod that is annotated in Kubernetes has a claim from its first ADD on; its neighbour has none.
#[tokio::test]
async fn an_annotated_pod_gets_a_claim_at_its_first_add() {
    let (_cluster, berth, kubernetes, _operator) = begun().await;
    for (name, annotations) in [
        ("db-0", json!({"berth.io/static-address": "never"})),
        ("web-1", json!({})),
    ] {
        let uid = create(&kubernetes, name, annotations).await;
        // At once, as a kubelet that was faster than the operator.
        let given = berth.allocate(add(name, &uid)).await;
        let given = given.expect("an address");
        let claim = if name == "db-0" {
            "default/shop/db-0"
        } else {
            ""
        };
        assert_eq!(given.claim, claim);
    }
}
