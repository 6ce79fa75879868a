//! An IPClaim's field `egress`.

use berth_proto::v1::{Claim, SetEgressClaimRequest};
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{Api, World, path};

const CLAIM: &str = "ipclaims/partner";
const PLACE: &str = "vSwitchOptions: [storage], addresses: [10.5.0.131]";

/// Waits until the operator has finished applying the object for the first time. The servers answer a moment after the ledger has
/// changed, and the finalizer comes only then.
async fn await_ownership(api: &Api) {
    eventually("the object owns its claim", async || {
        let object = api.kubernetes.get(&path(CLAIM)).await?;
        object["metadata"]["finalizers"].is_array().then_some(())
    })
    .await;
}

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

    await_ownership(api).await;
    api.kubernetes.delete(&path(CLAIM)).await;
    api.gone(CLAIM).await;
    assert_eq!(spec().await, None);
}

/// Promise: the ledger follows an object's `except`, also after a change outside Kubernetes. The
/// operator leaves an egress claim alone that no object declares.
#[tokio::test(flavor = "multi_thread")]
async fn exceptions_follow_the_object() {
    let world = World::start().await;
    let api = &world.api;
    let _operator = world.operator(&[]);
    let announced = json!({"spec": {"announce": "link"}});
    api.kubernetes
        .patch(&path("vswitches/storage"), &announced)
        .await;
    let declare = |except: &str| {
        let spec = format!("{PLACE}, egress: {{podSelector: {{}}, except: [{except}]}}");
        api.declare("IPClaim", "partner", &spec)
    };
    let spec = async || world.claim("egress=partner").await?.egress?.spec;
    let await_except = async |expected: &[&str]| {
        let matching = async || spec().await.filter(|spec| spec.except == expected);
        eventually(&format!("the exceptions are {expected:?}"), matching).await
    };
    let set_directly = |name: &str, spec| SetEgressClaimRequest {
        name: format!("default/shop/egress={name}"),
        vswitches: vec!["storage".into()],
        spec,
        ..Default::default()
    };
    let refusal = declare(&["192.0.2.10"; 257].join(",")).expect_err("refused");
    assert!(refusal.contains("256"), "{refusal}");

    declare("192.0.2.10").expect("accepted");
    let mut stored = await_except(&["192.0.2.10/32"]).await;
    let undeclared = world
        .berth
        .set_egress_claim(set_directly("manual", Some(stored.clone())));
    let undeclared = undeclared.await.expect("created");

    await_ownership(api).await;
    stored.except = vec!["192.0.2.99".into()];
    let edit = set_directly("partner", Some(stored));
    world.berth.set_egress_claim(edit).await.expect("changed");
    await_except(&["192.0.2.10/32"]).await;
    declare("192.0.2.0/28, 192.0.2.77").expect("accepted");
    await_except(&["192.0.2.0/28", "192.0.2.77/32"]).await;
    declare("").expect("accepted");
    await_except(&[]).await;

    let kept = world.claim("egress=manual").await.expect("it stays");
    let spec_of = |claim: Claim| claim.egress?.spec;
    assert_eq!(spec_of(kept), spec_of(undeclared));
}
