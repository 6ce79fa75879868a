//! An IPClaim's field `egress`.

use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, path};

const CLAIM: &str = "ipclaims/partner";
const PLACE: &str = "vSwitchOptions: [storage], addresses: [10.5.0.131]";

/// Promise: the ledger follows the field, and the object ends with its claim. A vSwitch that is not announced is refused with a remedy
/// that helps, and so is a claim that is also a pod's.
#[tokio::test(flavor = "multi_thread")]
async fn an_egress_claim_follows_its_object() {
    let world = World::start().await;
    let api = &world.api;
    let _operator = world.operator(&[]);
    let declare = |more: &str| api.declare("IPClaim", "partner", &format!("{PLACE}, {more}"));
    let spec = async || world.claim("egress=partner").await?.egress?.spec;
    let refusal = declare("key: sip, egress: {podSelector: {}}").expect_err("refused");
    assert!(refusal.contains("cannot be combined"), "{refusal}");

    declare("egress: {podSelector: {matchLabels: {app: billing}}}").expect("accepted");
    let status = api.reason(CLAIM, "Invalid").await.to_string();
    assert!(status.contains("announce: link"), "{status}");
    let announced = json!({"spec": {"announce": "link"}});
    api.kubernetes
        .patch(&path("vswitches/storage"), &announced)
        .await;
    let stored = eventually("the ledger has the claim", spec).await;
    assert_eq!(stored.pod_selector, "app=billing");
    assert_eq!(stored.ports_per_node, 2_016);

    declare("egress: {podSelector: {}, portsPerNode: 64, destinations: [192.0.2.10]}")
        .expect("accepted");
    let changed = async || spec().await.filter(|spec| spec.ports_per_node == 64);
    let changed = eventually("the claim has changed", changed).await;
    assert_eq!(changed.pod_selector, "");
    assert_eq!(changed.destinations, ["192.0.2.10/32"]);

    // The servers answer a moment after the ledger has changed, and the finalizer comes only then.
    eventually("the object owns its claim", async || {
        let object = api.kubernetes.get(&path(CLAIM)).await?;
        object["metadata"]["finalizers"].is_array().then_some(())
    })
    .await;
    api.kubernetes.delete(&path(CLAIM)).await;
    api.gone(CLAIM).await;
    assert_eq!(spec().await, None);
}
