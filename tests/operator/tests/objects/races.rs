//! Objects that come and go together with their pods.

use berth_operator_tests::pod::add;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, path};

const PODS: &str = "/api/v1/namespaces/shop/pods";
const KEEP: [&str; 2] = ["berth.io/static-address", "keep"];

/// Creates a pod with this annotation; its ADD.
async fn create(world: &World, name: &str, annotation: [&str; 2]) -> AllocateRequest {
    let [key, value] = annotation;
    let pod = json!({
        "metadata": {"name": name, "labels": {"app": name}, "annotations": {key: value}},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    let pod = world.api.kubernetes.create(PODS, &pod).await;
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    let mut request = add(name, uid);
    request.attachment.as_mut().expect("a key").container_id = uid.to_owned();
    request.deadline_ms = 2_000;
    request
}

async fn address(world: &World, add: &AllocateRequest) -> String {
    let given = eventually("an address", async || {
        world.berth.allocate(add.clone()).await.ok()
    });
    given.await.addresses.remove(0).address
}

async fn delete(world: &World, add: AllocateRequest) {
    let del = ReleaseRequest {
        attachment: add.attachment,
        node: add.node,
        boot_id: add.boot_id,
        invoked_at_ms: 2_000,
        ..ReleaseRequest::default()
    };
    world.node("worker-1").release(del).await.expect("a DEL");
    world
        .api
        .kubernetes
        .delete(&format!("{PODS}/{}", add.pod.expect("a pod").name))
        .await;
}

async fn warning(world: &World, words: &[&str]) -> Option<Trouble> {
    let found = world
        .berth
        .list_troubles(ListTroublesRequest::default())
        .await;
    let mut all = found.expect("listed").troubles.into_iter();
    all.find(|trouble| {
        trouble.severity == "warning" && words.iter().all(|word| trouble.message.contains(word))
    })
}

async fn claim(world: &World, name: &str, address: &str, reason: &str) {
    let spec = format!("vSwitchOptions: [storage], addresses: [{address}]");
    world.api.declare("IPClaim", name, &spec).expect("valid");
    world.api.reason(&format!("ipclaims/{name}"), reason).await;
}

/// Promise: a pod that was faster than its IPClaim keeps running, is named in a warning, and has the address after one restart, even without
/// an operator. A mistaken IPClaim and an edit replace nothing (controls). No install during a deletion loses its object silently.
#[tokio::test(flavor = "multi_thread")]
async fn objects_and_their_pods_come_in_any_order() {
    let world = World::start().await;
    let operator = world.operator(&[]);
    world.api.reason("ipclaims/db-0", "Applied").await;
    operator.await_sync().await;

    let fast = create(&world, "fast", KEEP).await;
    let first = address(&world, &fast).await;
    claim(&world, "fast", "10.5.0.130", "AddressInUse").await;
    an_adopted_claim_stays(&world).await;
    a_deleted_template_takes_no_new_pod(&world).await;
    a_key_gets_its_annotated_address(&world).await;
    let event = world.api.event("fast", "ObjectRefused").await;
    assert!(
        event.contains("kubectl edit ipclaim.berth.io fast --namespace shop"),
        "{event}"
    );
    assert_eq!(
        world.claim("fast").await.expect("it stays").addresses[0],
        first
    );

    claim(&world, "fast", "10.5.0.140", "Applied").await;
    eventually("a warning", async || {
        warning(&world, &["shop/fast", "kubectl", "delete pod"]).await
    })
    .await;
    assert_eq!(address(&world, &fast).await, first);
    operator.kill();
    delete(&world, fast).await;
    let again = create(&world, "fast", KEEP).await;
    assert_eq!(address(&world, &again).await, "10.5.0.140");
}

async fn an_adopted_claim_stays(world: &World) {
    for (name, annotation) in [
        ("kept", KEEP),
        ("named", ["berth.io/address", "10.5.0.150"]),
    ] {
        let own = address(world, &create(world, name, annotation).await).await;
        claim(world, name, &own, "Applied").await;
        // An edit only sets the next address, and reverting the edit clears it.
        for (declared, next) in [("10.5.0.151", &["10.5.0.151"][..]), (&own, &[])] {
            claim(world, name, declared, "Applied").await;
            let row = world.claim(name).await.expect("there");
            assert_eq!(row.holder_pod, name);
            assert_eq!(row.addresses, [own.as_str()]);
            assert_eq!(row.next_addresses, next);
            let status = world
                .api
                .reason(&format!("ipclaims/{name}"), "Applied")
                .await;
            assert_eq!(status["nextAddresses"][0].as_str(), next.first().copied());
        }
    }
    // As `helm uninstall` does it: the object does not wait for a terminating pod.
    world
        .api
        .kubectl("delete --namespace=shop --wait=false pod/kept ipclaim/kept");
    world.api.gone("ipclaims/kept").await;
    assert_eq!(world.claim("kept").await, None);
}

async fn a_deleted_template_takes_no_new_pod(world: &World) {
    const OBJECT: &str = "ipclaimtemplates/pay";
    const SPEC: &str = "podSelector: {matchExpressions: [{key: app, operator: In, values: [old, new]}]}, vSwitch: storage, slots: 2";
    const PLAIN: [&str; 2] = ["example.org/note", ""];
    let api = &world.api;
    api.declare("IPClaimTemplate", "pay", SPEC).expect("valid");
    let is_applied = async || {
        api.kubernetes
            .get(&path(OBJECT))
            .await
            .is_some_and(|object| object["metadata"]["finalizers"].is_array())
    };
    eventually("the template is applied", is_applied).await;
    address(world, &create(world, "old", PLAIN).await).await;
    api.kubernetes.delete(&path(OBJECT)).await;
    eventually("the servers know of the deletion", async || {
        api.reason(OBJECT, "InUse")
            .await
            .to_string()
            .contains("pod shop/old has")
    })
    .await;
    let new = create(world, "new", PLAIN).await;
    eventually("the new pod waits", async || {
        let refusal = world
            .berth
            .allocate(new.clone())
            .await
            .expect_err("no slot");
        refusal
            .to_string()
            .contains("IPClaimTemplate shop/pay is being deleted")
    })
    .await;

    api.kubectl("delete --namespace=shop --wait=false pod/old");
    api.gone(OBJECT).await;
    let lost = async || warning(world, &["shop/new was installed", "helm upgrade"]).await;
    eventually("a warning", &lost).await;
    api.declare("IPClaimTemplate", "pay", SPEC).expect("valid");
    eventually("the warning ends", async || lost().await.is_none()).await;
}

async fn a_key_gets_its_annotated_address(world: &World) {
    const NAMED: [&str; 2] = ["berth.io/address", "10.7.0.9"];
    let api = &world.api;
    api.declare("VSwitch", "quick", "cidr: 10.7.0.0/24, cooling: 2s")
        .expect("valid");
    let first = create(world, "gate", NAMED).await;
    address(world, &first).await;
    let spec = "key: vip, vSwitchOptions: [quick], addresses: [10.7.0.9]";
    api.declare("IPClaim", "vip", spec).expect("valid");
    let status = api.reason("ipclaims/vip", "InUse").await.to_string();
    assert!(
        status.contains("kubectl delete pod gate -n shop"),
        "{status}"
    );
    delete(world, first).await;
    address(world, &create(world, "gate", NAMED).await).await;
    assert_eq!(
        world.claim("key=vip").await.expect("there").holder_pod,
        "gate"
    );
}
