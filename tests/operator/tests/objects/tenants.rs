//! Quotas and limited vSwitches, from their objects to a pod's event.

use berth_operator_tests::pod;
use berth_proto::v1::{AllocateRequest, ListQuotasRequest};
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, path};

/// Promise: a pod that names a vSwitch of other namespaces, or exceeds its namespace's quota, is refused and gets an event that says
/// why. Without the limit it is served.
#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_against_a_pods_own_wishes() {
    let world = World::start().await;
    let api = &world.api;
    let operator = world.operator(&[]);
    operator.await_sync().await;
    let declare = async |kind, object: &str, spec| {
        let name = object.rsplit('/').next().expect("a name");
        api.declare(kind, name, spec).expect("accepted");
        api.reason(object, "Applied").await
    };
    declare(
        "VSwitch",
        "vswitches/bank",
        "cidr: 10.7.0.0/24, namespaces: [bank]",
    )
    .await;
    let annotated = create(&world, "annotated", "bank").await;
    let requesting = AllocateRequest {
        requested_addresses: vec!["10.7.0.9".into()],
        ..create(&world, "requesting", "").await
    };
    for request in [&annotated, &requesting] {
        let note = refused(&world, request, "NamespaceNotAllowed").await;
        assert!(note.contains("not allowed to use vSwitch bank"), "{note}");
    }
    declare(
        "VSwitch",
        "vswitches/bank",
        "cidr: 10.7.0.0/24, namespaces: [bank, shop]",
    )
    .await;
    world.berth.allocate(annotated).await.expect("allowed now");

    // The examples have four claims.
    api.reason("ipclaims/db-0", "Applied").await;
    api.reason("ipclaimtemplates/web", "Applied").await;
    api.declare("IPQuota", "addresses", "addresses: 5")
        .expect("accepted");
    let status = api.reason("ipquotas/addresses", "Warning").await;
    assert_eq!(status["conditions"][0]["status"], "True");
    assert_eq!([&status["addresses"], &status["staticAddresses"]], [5, 4]);
    let note = refused(&world, &requesting, "QuotaExceeded").await;
    assert!(
        note.contains("quota of namespace shop allows 5 addresses"),
        "{note}"
    );
    api.kubernetes.delete(&path("ipquotas/addresses")).await;
    api.gone("ipquotas/addresses").await;
    let quotas = world.berth.list_quotas(ListQuotasRequest::default()).await;
    assert_eq!(quotas.expect("listed").quotas, []);
    world.berth.allocate(requesting).await.expect("no quota");
}

/// A pod with an annotation for this vSwitch, if any; its ADD.
async fn create(world: &World, name: &str, vswitch: &str) -> AllocateRequest {
    let annotations = (!vswitch.is_empty()).then(|| json!({"berth.io/vswitch": vswitch}));
    let object = json!({
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    let pods = "/api/v1/namespaces/shop/pods";
    let made = world.api.kubernetes.create(pods, &object).await;
    pod::add(name, made["metadata"]["uid"].as_str().expect("a uid"))
}

/// Asks again and again, as a kubelet does, until the pod has an event with this reason; its note.
async fn refused(world: &World, request: &AllocateRequest, reason: &str) -> String {
    let name = &request.pod.as_ref().expect("a pod").name;
    let look = async || {
        world
            .berth
            .allocate(request.clone())
            .await
            .expect_err("refused");
        let events = world
            .api
            .kubernetes
            .list("/apis/events.k8s.io/v1/events")
            .await;
        let mut own = events
            .iter()
            .filter(|event| event["regarding"]["name"] == **name);
        Some(own.find(|event| event["reason"] == reason)?["note"].to_string())
    };
    eventually(&format!("{name} has the event {reason}"), look).await
}
