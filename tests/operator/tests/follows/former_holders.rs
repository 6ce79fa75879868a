//! Which pods lose the address in their status.

use berth_operator_tests::api_server::ApiServer;
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_proto::v1::FormerHolder;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/shop/pods";
const ADDRESS: &str = "10.0.0.7";

/// Creates the pod, and returns it as the servers would name it.
pub async fn pod_with_address(
    kubernetes: &Kubernetes,
    name: &str,
    annotations: Value,
) -> FormerHolder {
    let pod = json!({
        "metadata": {"name": name, "annotations": annotations},
        "status": {"podIP": ADDRESS, "podIPs": [{"ip": ADDRESS}]},
    });
    let pod = kubernetes.create(PODS, &pod).await;
    FormerHolder {
        namespace: "shop".into(),
        name: name.into(),
        uid: pod["metadata"]["uid"].as_str().expect("a uid").into(),
        address: ADDRESS.into(),
    }
}

/// Promise: an outdated answer harms neither a namesake nor a pod with a new address. The pod that is meant loses its address, even
/// a mirror pod (the control).
#[tokio::test]
async fn only_the_judged_pod_is_changed() {
    let server = ApiServer::start().await;
    let sink = Sink::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    history::begin(&kubernetes).await;
    let mut namesake = pod_with_address(&kubernetes, "namesake", json!({})).await;
    namesake.uid = "an-earlier-one".into();
    let mut restarted = pod_with_address(&kubernetes, "restarted", json!({})).await;
    restarted.address = "10.0.0.8".into();
    let deleted = pod_with_address(&kubernetes, "deleted", json!({})).await;
    kubernetes.delete(&format!("{PODS}/deleted")).await;
    let mirrored = json!({"kubernetes.io/config.mirror": "hash"});
    let mut mirror = pod_with_address(&kubernetes, "mirror", mirrored).await;
    mirror.uid = "hash".into();
    sink.troubles()
        .set_former_holders(vec![namesake, restarted, deleted, mirror]);

    let _operator = Operator::start("one", server.kubeconfig(), sink.endpoint());
    let has_address = async |name: &str| {
        let pod = kubernetes.get(&format!("{PODS}/{name}")).await;
        pod.expect("the pod stays")["status"]["podIP"] == ADDRESS
    };
    let is_cleared = async || (!has_address("mirror").await).then_some(());
    eventually("the last pod is cleared", is_cleared).await;
    assert!(has_address("namesake").await);
    assert!(has_address("restarted").await);
}
