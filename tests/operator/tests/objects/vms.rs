//! Virtual machines and IPAMClaims, from the objects to the addresses. The test plays KubeVirt, with definitions that have only names.

use berth_operator_tests::operator::Operator;
use berth_operator_tests::pod;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::world::World;

const KUBEVIRT: &str = "/apis/kubevirt.io/v1/namespaces/shop";
const CLAIMS: &str = "/apis/k8s.cni.cncf.io/v1alpha1/namespaces/shop/ipamclaims";
const PODS: &str = "/api/v1/namespaces/shop/pods";

/// With a second node, and an operator that has started before the definitions exist.
async fn start() -> (World, Operator) {
    let world = World::start().await;
    let node = RegisterNodeRequest {
        name: "worker-2".into(),
        zone: "default".into(),
        identity: "machine-2".into(),
        ..RegisterNodeRequest::default()
    };
    world.berth.register_node(node).await.expect("a node");
    let operator = world.operator(&[]);
    world.api.reason("vswitches/storage", "Applied").await;
    operator.await_sync().await;
    world.start_pod("ordinary").await;
    for kind in [
        "VirtualMachine",
        "VirtualMachineInstance",
        "VirtualMachineInstanceMigration",
    ] {
        define(&world, "kubevirt.io", "v1", kind, json!({})).await;
    }
    // The last one, and with the standard's status subresource.
    define(
        &world,
        "k8s.cni.cncf.io",
        "v1alpha1",
        "IPAMClaim",
        json!({"status": {}}),
    )
    .await;
    // The operator finds each definition by itself, and until it has listed the instances a machine is an ordinary pod.
    for kind in [
        "virtualmachines",
        "virtualmachineinstances",
        "virtualmachineinstancemigrations",
        "ipamclaims",
    ] {
        let is_list = |line: &str| line.contains("listed") && line.contains(kind);
        eventually(kind, async || operator.log().lines().any(is_list)).await;
    }
    (world, operator)
}

async fn define(world: &World, group: &str, version: &str, kind: &str, subresources: Value) {
    let plural = format!("{}s", kind.to_lowercase());
    let definition = json!({
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{
                "name": version, "served": true, "storage": true, "subresources": subresources,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    });
    let kubernetes = &world.api.kubernetes;
    kubernetes
        .create(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            &definition,
        )
        .await;
    let path = format!("/apis/{group}/{version}/{plural}");
    eventually("the kind is served", async || kubernetes.get(&path).await).await;
}

async fn create(world: &World, kind: &str, name: &str, spec: Value) -> Value {
    let object = json!({"apiVersion": "kubevirt.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let path = format!("{KUBEVIRT}/{}s", kind.to_lowercase());
    world.api.kubernetes.create(&path, &object).await
}

fn owned_by(owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    json!([{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"], "controller": true}])
}

async fn set_status(world: &World, vm: &str, status: Value) {
    let path = format!("{KUBEVIRT}/virtualmachineinstances/{vm}");
    world
        .api
        .kubernetes
        .patch(&path, &json!({"status": status}))
        .await;
}

/// A pod with KubeVirt's labels, which names an IPAMClaim for net1. Returns the ADD of eth0.
async fn create_pod(
    world: &World,
    name: &str,
    node: &str,
    owners: Value,
    claim: &str,
) -> AllocateRequest {
    let networks = json!([{"name": "blue", "ipam-claim-reference": claim}]).to_string();
    let object = json!({
        "metadata": {
            "name": name, "ownerReferences": owners, "labels": {"kubevirt.io": "virt-launcher", "vm.kubevirt.io/name": "db"},
            "annotations": {"kubevirt.io/domain": "db", "k8s.v1.cni.cncf.io/networks": networks},
        },
        "spec": {"nodeName": node, "containers": [{"name": "compute", "image": "launcher"}]},
    });
    let object = world.api.kubernetes.create(PODS, &object).await;
    AllocateRequest {
        node: node.into(),
        vswitch: "storage".into(),
        ..pod::add(name, object["metadata"]["uid"].as_str().expect("a uid"))
    }
}

/// The same for a pod that the instance lists.
async fn launch(
    world: &World,
    instance: &Value,
    name: &str,
    node: &str,
    claim: &str,
) -> AllocateRequest {
    let add = create_pod(world, name, node, owned_by(instance), claim).await;
    let uid = &add.pod.as_ref().expect("a pod").uid;
    let vm = instance["metadata"]["name"].as_str().expect("a name");
    set_status(world, vm, json!({"activePods": {uid: node}})).await;
    add
}

async fn create_claim(world: &World, name: &str, network: &str, owners: Value) {
    let claim = json!({
        "apiVersion": "k8s.cni.cncf.io/v1alpha1", "kind": "IPAMClaim",
        "metadata": {"name": name, "ownerReferences": owners}, "spec": {"network": network, "interface": ""},
    });
    world.api.kubernetes.create(CLAIMS, &claim).await;
}

/// The ADD of net1, in the network "blue".
fn blue(add: &AllocateRequest) -> AllocateRequest {
    let mut add = add.clone();
    let key = add.attachment.as_mut().expect("a key");
    (key.network, key.interface) = ("blue".into(), "net1".into());
    add
}

async fn given(world: &World, add: &AllocateRequest) -> AllocateResponse {
    eventually("an address", async || {
        world.berth.allocate(add.clone()).await.ok()
    })
    .await
}

/// Until the ADD is refused with these words. It must never succeed.
async fn refused(world: &World, add: &AllocateRequest, words: &str) {
    let berth = world.berth.within(std::time::Duration::from_secs(3));
    let look = async || {
        let error = berth.allocate(add.clone()).await.expect_err(words);
        error.to_string().contains(words).then_some(())
    };
    eventually(words, look).await;
}

async fn stop(world: &World, add: &AllocateRequest) {
    let mut attachment = add.attachment.clone().expect("a key");
    attachment.interface.clear();
    let del = ReleaseRequest {
        attachment: Some(attachment),
        node: add.node.clone(),
        boot_id: add.boot_id.clone(),
        invoked_at_ms: 2_000,
        ..ReleaseRequest::default()
    };
    world.node(&add.node).release(del).await.expect("a DEL");
    let name = &add.pod.as_ref().expect("a pod").name;
    world.api.kubernetes.delete(&format!("{PODS}/{name}")).await;
}

async fn status(world: &World, claim: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let look = async || {
        let object = world
            .api
            .kubernetes
            .get(&format!("{CLAIMS}/{claim}"))
            .await?;
        Some(object["status"].clone()).filter(&is_so)
    };
    eventually(&format!("the status of {claim}"), look).await
}

async fn has_claim(world: &World, name: &str, node: Option<&str>) {
    let look =
        async || (world.claim(name).await.map(|claim| claim.node).as_deref() == node).then_some(());
    eventually(&format!("{name} is on {node:?}"), look).await;
}

/// Promise: a machine keeps both addresses through a migration and a restart, until it is deleted. Only its instance proves a pod.
#[tokio::test(flavor = "multi_thread")]
async fn a_machine_keeps_its_addresses() {
    let (world, _operator) = start().await;
    let kubernetes = &world.api.kubernetes;
    let vm = create(&world, "VirtualMachine", "db", json!({})).await;
    let instance = create(&world, "VirtualMachineInstance", "db", json!({})).await;
    let source = launch(
        &world,
        &instance,
        "virt-launcher-db-a",
        "worker-1",
        "db.blue",
    )
    .await;
    refused(&world, &blue(&source), "shop/db.blue does not exist").await;
    create_claim(&world, "db.blue", "blue", owned_by(&vm)).await;
    let second = given(&world, &blue(&source)).await;
    let first = given(&world, &source).await;
    assert_eq!(
        [&*first.claim, &*second.claim],
        ["default/shop/vm=db", "default/shop/ipamclaim=db.blue"]
    );
    let written = status(&world, "db.blue", |it| {
        it["ownerPod"]["name"] == "virt-launcher-db-a"
    })
    .await;
    assert_eq!(
        written["ips"],
        json!([format!("{}/24", second.addresses[0].address)])
    );
    assert_eq!(written["conditions"][0]["reason"], "SuccessfulAllocation");
    set_status(&world, "db", json!({"nodeName": "worker-1"})).await;

    let target = launch(
        &world,
        &instance,
        "virt-launcher-db-b",
        "worker-2",
        "db.blue",
    )
    .await;
    refused(&world, &target, "is not migrating to this pod").await;
    create(
        &world,
        "VirtualMachineInstanceMigration",
        "move",
        json!({"vmiName": "db"}),
    )
    .await;
    let labelled = create_pod(
        &world,
        "virt-launcher-db-x",
        "worker-2",
        json!([]),
        "db.blue",
    )
    .await;
    refused(&world, &blue(&labelled), "is for virtual machine db").await;
    assert_eq!(
        given(&world, &labelled).await.claim,
        "",
        "labels make an ordinary pod"
    );
    let forged = create_pod(
        &world,
        "virt-launcher-db-y",
        "worker-2",
        owned_by(&instance),
        "db.blue",
    )
    .await;
    for add in [blue(&forged), forged] {
        refused(&world, &add, "does not list this pod").await;
    }
    let mut on_a_bridge = target.clone();
    on_a_bridge.main_plugin = Some(MainPlugin::default());
    refused(
        &world,
        &on_a_bridge,
        "cannot follow a live migration, because another CNI plugin",
    )
    .await;

    for (add, before) in [(&target, &first), (&blue(&target), &second)] {
        let now = given(&world, add).await;
        assert_eq!((&now.addresses, now.standby), (&before.addresses, true));
    }
    has_claim(&world, "vm=db", Some("worker-1")).await;
    let state = json!({"sourcePod": "virt-launcher-db-a", "targetPod": "virt-launcher-db-b", "completed": true});
    set_status(
        &world,
        "db",
        json!({"migrationState": state, "nodeName": "worker-2"}),
    )
    .await;
    has_claim(&world, "vm=db", Some("worker-2")).await;
    status(&world, "db.blue", |it| {
        it["ownerPod"]["name"] == "virt-launcher-db-b"
    })
    .await;
    stop(&world, &source).await;
    assert!(
        !given(&world, &target).await.created,
        "the source's DEL has left it"
    );

    stop(&world, &target).await;
    let instances = format!("{KUBEVIRT}/virtualmachineinstances/db");
    kubernetes.delete(&instances).await;
    status(&world, "db.blue", |it| it["ownerPod"].is_null()).await;
    let instance = create(&world, "VirtualMachineInstance", "db", json!({})).await;
    let again = launch(
        &world,
        &instance,
        "virt-launcher-db-c",
        "worker-1",
        "db.blue",
    )
    .await;
    assert_eq!(given(&world, &again).await.addresses, first.addresses);
    assert_eq!(
        given(&world, &blue(&again)).await.addresses,
        second.addresses
    );

    stop(&world, &again).await;
    kubernetes.delete(&instances).await;
    kubernetes
        .delete(&format!("{KUBEVIRT}/virtualmachines/db"))
        .await;
    has_claim(&world, "vm=db", None).await;
    has_claim(&world, "ipamclaim=db.blue", Some("")).await;
    kubernetes.delete(&format!("{CLAIMS}/db.blue")).await;
    has_claim(&world, "ipamclaim=db.blue", None).await;
}

/// Promise: once the pod network has a subnet for each zone, a new machine gets no claim by default, so it can restart in any zone.
#[tokio::test(flavor = "multi_thread")]
async fn zones_keep_machines_dynamic() {
    let (world, _operator) = start().await;
    let claim_of = async |name: &str| {
        create(&world, "VirtualMachine", name, json!({})).await;
        let instance = create(&world, "VirtualMachineInstance", name, json!({})).await;
        let pod = format!("virt-launcher-{name}-a");
        let add = launch(&world, &instance, &pod, "worker-1", "unused").await;
        // This answer shows that the servers know the pod, and so all that the operator has reported before it.
        refused(&world, &blue(&add), "shop/unused does not exist").await;
        given(&world, &add).await.claim
    };
    assert_eq!(claim_of("db").await, "default/shop/vm=db");
    let subnet = CreateVSwitchRequest {
        name: "far".into(),
        zone: "far".into(),
        ipv4_cidr: "10.88.0.0/24".into(),
        ..CreateVSwitchRequest::default()
    };
    world.berth.create_vswitch(subnet).await.expect("a subnet");
    let node = RegisterNodeRequest {
        name: "worker-3".into(),
        zone: "far".into(),
        identity: "machine-3".into(),
        ..RegisterNodeRequest::default()
    };
    world.berth.register_node(node).await.expect("a node");
    let mut far = create_pod(&world, "web", "worker-3", json!([]), "unused").await;
    far.vswitch = "far".into();
    given(&world, &far).await;
    assert_eq!(claim_of("cache").await, "");
}

/// Promise: a claim gets the address of its status, a second one that asks for it gets a condition, and another network's is left alone.
#[tokio::test(flavor = "multi_thread")]
async fn claims_that_do_not_fit() {
    let (world, _operator) = start().await;
    let mut adds = Vec::new();
    for (name, network) in [("one", "blue"), ("two", "blue"), ("red", "red")] {
        create_claim(&world, name, network, json!([])).await;
        let wish = json!({"status": {"ips": ["10.5.0.77/24"]}});
        world
            .api
            .kubernetes
            .patch(&format!("{CLAIMS}/{name}/status"), &wish)
            .await;
        adds.push(blue(
            &create_pod(&world, name, "worker-1", json!([]), name).await,
        ));
    }
    // Its object was the last, so the servers know all of them by then.
    refused(&world, &adds[2], "is for network red and not for blue").await;
    assert_eq!(
        given(&world, &adds[0]).await.addresses[0].address,
        "10.5.0.77"
    );
    refused(&world, &adds[1], "10.5.0.77").await;
    let second = status(&world, "two", |it| it["conditions"][0]["status"] == "False").await;
    assert_eq!(second["conditions"][0]["reason"], "IPAddressConflict");
    assert!(world.claim("ipamclaim=two").await.is_none());
    assert_eq!(
        status(&world, "red", |_| true).await,
        json!({"ips": ["10.5.0.77/24"]})
    );
}
