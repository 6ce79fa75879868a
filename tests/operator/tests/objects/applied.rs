//! Objects become rows, and say so if they cannot.

use berth_proto::FieldMask;
use berth_proto::v1::*;
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, path};

/// Promise: an object of each kind, and a subnet of the chart's values, reach the ledger as declared. What Berth refuses shows on the object,
/// and changes nothing.
#[tokio::test(flavor = "multi_thread")]
async fn objects_reach_the_ledger() {
    let world = World::start().await;
    let file = world.api.folder.path().join("subnets.json");
    let subnets = r#"[{"name": "fixed", "cidr": "10.4.0.0/24", "zone": "b"}, {"name": "pods", "cidr": "10.88.0.0/16"}]"#;
    std::fs::write(&file, subnets).expect("written");
    world
        .api
        .declare("VSwitch", "fixed", "cidr: 10.4.0.0/24, zone: c")
        .expect("valid");
    let _operator = world.operator(&["--subnets", file.to_str().expect("text")]);
    assert_eq!(
        world.api.reason("vswitches/pods", "Applied").await["free"],
        "65533"
    );
    let record = "/api/v1/namespaces/berth/configmaps/berth-cluster";
    eventually("the cluster is recorded", async || {
        world.api.kubernetes.get(record).await
    })
    .await;
    assert!(
        world
            .api
            .event("fixed", "ValuesRefused")
            .await
            .contains("cannot change")
    );
    world.api.reason("vswitches/fixed", "ValuesRefused").await;
    the_examples_hold(&world).await;
    a_subnet_keeps_what_is_used(&world).await;
    an_adopted_subnet_keeps_its_exclusions(&world).await;
    a_claim_keeps_its_address(&world).await;
    a_second_default_rule_is_reported(&world).await;
}

async fn the_examples_hold(world: &World) {
    let api = &world.api;
    api.reason("ipclaims/db-0", "Applied").await;
    assert_eq!(world.start_pod("db-0").await, "10.5.0.130");
    let table = async || {
        Some(api.kubectl("get ipc --namespace=shop")).filter(|text| text.contains("worker-1"))
    };
    assert!(
        eventually("kubectl shows the holder", table)
            .await
            .contains("10.5.0.130")
    );
    let slots = api.reason("ipclaimtemplates/web", "Applied").await;
    assert_eq!(
        slots["addresses"],
        json!(["10.5.0.10", "10.5.0.11", "10.5.0.12"])
    );
    api.reason("podnetworkings/queues", "Applied").await;
    let rule = world.rule("queues").await.expect("a rule");
    assert_eq!(
        [rule.pod_selector(), &rule.release],
        ["app=queue,tier!=test", "ttl=10m"]
    );
    assert!(api.event("workers", "Warning").await.contains("zone"));
    let pools = world
        .berth
        .list_node_pools(ListNodePoolsRequest::default())
        .await;
    let pool = pools.expect("listed").pools.remove(0);
    assert_eq!(
        (
            &*pool.mode,
            pool.min_idle,
            pool.max_idle,
            pool.reclaim_after_ms
        ),
        ("shared+trunk", 3, 10, 600_000)
    );
}

async fn a_subnet_keeps_what_is_used(world: &World) {
    let api = &world.api;
    api.declare("VSwitch", "storage", "cidr: 10.5.0.0/25")
        .expect("valid");
    assert_eq!(
        api.reason("vswitches/storage", "InUse").await["cidr"],
        "10.5.0.0/24"
    );
    assert!(api.event("storage", "InUse").await.contains("10.5.0.130"));
    api.declare("VSwitch", "storage", "cidr: 10.5.0.0/23")
        .expect("valid");
    assert_eq!(
        api.reason("vswitches/storage", "Applied").await["cidr"],
        "10.5.0.0/23"
    );
    let exclusions = world.vswitch("storage").await.expect("there").exclusions;
    assert!(
        exclusions.contains(&"10.5.0.200-10.5.0.220".into()),
        "{exclusions:?}"
    );
}

async fn an_adopted_subnet_keeps_its_exclusions(world: &World) {
    let request = CreateVSwitchRequest {
        name: "old".into(),
        zone: "default".into(),
        ipv4_cidr: "10.8.0.0/24".into(),
        exclusions: vec!["10.8.0.2-9".into()],
        ..CreateVSwitchRequest::default()
    };
    world.berth.create_vswitch(request).await.expect("created");
    for (exclude, reason, free) in [
        ("10.8.0.2-8", "Conflict", "245"),
        ("10.8.0.2-10", "Applied", "244"),
        ("", "Applied", "253"),
    ] {
        let spec = format!("cidr: 10.8.0.0/24, exclude: [{exclude}]");
        world.api.declare("VSwitch", "old", &spec).expect("valid");
        assert_eq!(
            world.api.reason("vswitches/old", reason).await["free"],
            free
        );
    }
}

async fn a_claim_keeps_its_address(world: &World) {
    let api = &world.api;
    for (name, spec, reason) in [
        ("db-0", "addresses: ['::ffff:10.5.0.130']", "Applied"),
        ("again", "pod: db-0", "Duplicate"),
        ("vip", "key: vip, addresses: [10.5.0.130]", "AddressInUse"),
        ("vip", "key: vip", "Applied"),
        ("second", "pod: db-0, interface: net1", "Applied"),
    ] {
        api.declare(
            "IPClaim",
            name,
            &format!("vSwitchOptions: [storage], {spec}"),
        )
        .expect("valid");
        api.reason(&format!("ipclaims/{name}"), reason).await;
    }
    api.kubectl("delete --namespace=shop ipclaim/again");
    assert_eq!(
        world.claim("db-0").await.expect("there").addresses,
        ["10.5.0.130"]
    );
    assert!(world.claim("key=vip").await.is_some() && world.claim("db-0@net1").await.is_some());
}

async fn a_second_default_rule_is_reported(world: &World) {
    let api = &world.api;
    for name in ["one", "two"] {
        api.declare(
            "PodNetworking",
            name,
            "priority: -1, selector: {matchAll: true}",
        )
        .expect("valid");
    }
    assert!(
        api.event("two", "Warning")
            .await
            .contains("one comes first")
    );
    api.reason("podnetworkings/one", "Applied").await;
}

/// Promise: the operator undoes a change from outside, also one from before its start, and says so; a deleted claim returns with its address.
/// With a paused object the change stays (negative control).
#[tokio::test(flavor = "multi_thread")]
async fn an_object_wins_unless_it_is_paused() {
    let world = World::start().await;
    let (api, operator) = (&world.api, world.operator(&[]));
    api.declare("VSwitch", "quick", "cidr: 10.7.0.0/24, cooling: 2s")
        .expect("valid");
    api.declare("IPClaim", "any", "vSwitchOptions: [quick]")
        .expect("valid");
    api.declare(
        "IPClaimTemplate",
        "some",
        "workload: {name: some}, vSwitch: quick, slots: 2",
    )
    .expect("valid");
    let slots = api.reason("ipclaimtemplates/some", "Applied").await;
    let before = api.reason("ipclaims/any", "Applied").await;
    api.reason("podnetworkings/queues", "Applied").await;
    assert!(operator.stop().await.success());
    raise_priority(&world).await;
    let request = DeleteClaimRequest {
        name: "default/shop/any".into(),
        ..DeleteClaimRequest::default()
    };
    world.berth.delete_claim(request).await.expect("deleted");
    let (change, name) = (None, "default/shop/some".into());
    world
        .berth
        .delete_claim_template(DeleteClaimTemplateRequest { change, name })
        .await
        .expect("deleted");

    let _operator = world.operator(&[]);
    assert!(
        api.event("queues", "Reverted")
            .await
            .contains("priority was set to 7")
    );
    assert_eq!(world.rule("queues").await.expect("there").priority, 0);
    let claim = eventually("the claim is back", async || world.claim("any").await).await;
    assert_eq!(json!(claim.addresses), before["addresses"]);
    let slot = eventually("the slots are back", async || world.claim("some#0").await).await;
    assert_eq!(slot.addresses[0], slots["addresses"][0]);

    // A running operator finds the change by comparing the rows, because the object stays as it is.
    api.reason("ipclaims/db-0", "Applied").await;
    let request = ExtendClaimRequest {
        name: "default/shop/db-0".into(),
        policy: "ttl=1h".into(),
        ..ExtendClaimRequest::default()
    };
    world.berth.extend_claim(request).await.expect("changed");
    assert!(api.event("db-0", "Reverted").await.contains("policy"));

    api.kubectl("annotate pnw/queues berth.io/paused=True");
    api.reason("podnetworkings/queues", "Paused").await;
    raise_priority(&world).await;
    let rule = path("podnetworkings/queues");
    api.kubernetes
        .patch(&rule, &json!({"spec": {"priority": 1}}))
        .await;
    api.reason("podnetworkings/queues", "Paused").await;
    api.kubectl("delete pnw/queues");
    assert_eq!(world.rule("queues").await.expect("it stays").priority, 7);
}

async fn raise_priority(world: &World) {
    let request = SetPodNetworkingRequest {
        name: "queues".into(),
        priority: 7,
        update_mask: Some(FieldMask {
            paths: vec!["priority".into()],
        }),
        ..SetPodNetworkingRequest::default()
    };
    world.berth.set_pod_networking(request).await.expect("set");
}
