//! Kubernetes' own scheduler places pods by what Berth tells it.

mod site;

use std::time::Duration;

use berth_operator_tests::pod::add;
use berth_proto::v1::{AllocateRequest, CreateVSwitchRequest};
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use site::{PODS, Site, WEBHOOKS, WITH_CLOUD};

const UNLIMITED: Option<u32> = Some(9_999);

fn pod(app: &str, number: u32, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "main", "image": "main"}]);
    // No controller removes a new Node's taint.
    spec["tolerations"] = json!([{"operator": "Exists"}]);
    json!({"metadata": {"name": format!("{app}-{number}"), "labels": {"app": app}}, "spec": spec})
}

fn on(pool: &str) -> Value {
    json!({"nodeSelector": {"berth.io/pool": pool}})
}

fn requests(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["resources"]["requests"]
}

async fn create(site: &Site, app: &str, count: u32, spec: Value) {
    for number in 0..count {
        let pod = pod(app, number, spec.clone());
        let made = site.api.kubernetes.create(PODS, &pod).await;
        assert!(is_admitted(&made), "{made}");
    }
}

/// Whether the webhook has changed the pod by the servers' answer.
fn is_admitted(pod: &Value) -> bool {
    requests(pod)["berth.io/new-address"] == "1" || pod["spec"]["affinity"].is_object()
}

/// The API server learns of a new webhook by a watch.
async fn await_webhook(site: &Site) {
    let path = format!("{PODS}?dryRun=All");
    let probe = pod("probe", 0, json!({}));
    eventually("the API server calls the webhook", async || {
        is_admitted(&site.api.kubernetes.create(&path, &probe).await)
    })
    .await;
}

async fn send_add(site: &Site, pod: &Value) {
    let text = |path| pod.pointer(path).and_then(Value::as_str).expect(path);
    let request = AllocateRequest {
        node: text("/spec/nodeName").to_owned(),
        ..add(text("/metadata/name"), text("/metadata/uid"))
    };
    eventually("an address", async || {
        site.berth.allocate(request.clone()).await.ok()
    })
    .await;
}

/// One node in each mode, named after it.
async fn add_pools(site: &Site) {
    for (mode, zone, (vswitch, cidr), (instance, kind)) in [
        ("exclusive", "i", ("i", "10.1.0.0/20"), ("g7", "g7.xlarge")),
        (
            "trunk",
            "i",
            ("small", "10.3.0.0/28"),
            ("u1", "u1-c1m4.xlarge"),
        ),
        ("shared", "j", ("j", "10.2.0.0/20"), ("g6", "g6.large")),
    ] {
        let zone = format!("cn-hangzhou-{zone}");
        site.berthctl(&format!("vswitch create {vswitch} --zone {zone} --cidr {cidr} --network vpc --cloud-id vsw-{vswitch}"));
        site.berthctl(&format!(
            "pool set {mode} --mode {mode} --vswitch {vswitch} --security-group sg-built-in"
        ));
        site.berthctl(&format!("node register {mode} --zone {zone} --identity i-{instance} --instance-type ecs.{kind} --pool {mode} --allow-few-pods"));
        site.add_node(mode, &zone).await;
    }
    site.add_node("outside", "elsewhere").await;
    site.berthctl("policy set member --pod-labels app=member --eni-type trunk");
    site.berthctl("policy set ruled --pod-labels app=ruled --vswitch j");
    for (app, vswitch) in [("static", "small"), ("far", "j"), ("torn", "j")] {
        site.berthctl(&format!("claim create shop/{app}-0 --vswitch {vswitch}"));
    }
}

async fn nodes_take_what_their_enis_carry(site: &Site) {
    for (node, pods) in [
        ("exclusive", Some(3)),
        ("trunk", Some(20)),
        ("shared", Some(6)),
        ("outside", UNLIMITED),
    ] {
        site.offers(node, "pod", pods).await;
    }
    let kubernetes = &site.api.kubernetes;
    let host = json!({"hostNetwork": true, "nodeSelector": {"berth.io/pool": "exclusive"}});
    let host = kubernetes.create(PODS, &pod("host", 0, host)).await;
    let named = kubernetes
        .create(PODS, &pod("named", 0, json!({"nodeName": "exclusive"})))
        .await;
    assert!(requests(&host).is_null() && requests(&named).is_null());
    site.offers("exclusive", "pod", Some(2)).await;
    create(site, "web", 3, on("exclusive")).await;
    for pod in site.placed("web", 2).await.iter().chain([&named]) {
        send_add(site, pod).await;
    }
    // As a kubelet does that has lost its state.
    let zero = json!({"berth.io/pod": "0"});
    kubernetes
        .patch(
            "/api/v1/nodes/exclusive/status",
            &json!({"status": {"capacity": zero, "allocatable": zero}}),
        )
        .await;
    site.offers("exclusive", "pod", Some(2)).await;
}

/// The small vSwitch has twelve addresses, and a claim has one of them.
async fn members_and_addresses_run_out(site: &Site) {
    create(site, "member", 4, on("trunk")).await;
    site.placed("member", 3).await;
    create(site, "burst", 10, on("trunk")).await;
    site.placed("burst", 8).await;
    site.offers("trunk", "new-address", None).await;
    create(site, "guest", 1, on("outside")).await;
    site.placed("guest", 1).await;
}

async fn pods_go_to_their_addresses(site: &Site) {
    for (app, node) in [("static", "trunk"), ("far", "shared"), ("ruled", "shared")] {
        create(site, app, 1, json!({})).await;
        assert_eq!(site.placed(app, 1).await[0]["spec"]["nodeName"], node);
    }
    create(site, "torn", 1, on("outside")).await;
    site.placed("torn", 0).await;
}

/// The negative control: without the webhook, the scheduler overfills a node.
async fn a_stuck_pod_is_named(site: &Site) {
    site.api
        .kubernetes
        .create(PODS, &pod("late", 0, on("exclusive")))
        .await;
    site.placed("late", 1).await;
    let note = site.api.event("late-0", "StuckOnNode").await;
    assert!(
        note.contains("shop/late-0") && note.contains("webhook"),
        "{note}"
    );
    // With the number 1, a kubelet that restarts would fail a running pod.
    site.offers("exclusive", "pod", None).await;
}

/// Promise: a pod is placed on a node that can serve it, or stays unschedulable. An operator on standby admits pods too. Without the webhook
/// pods are still created, and an event names those that are stuck. Switching it off strands no pod, and leaves nothing behind.
#[tokio::test(flavor = "multi_thread")]
async fn pods_are_placed_where_they_can_start() {
    let mut site = Site::start().await;
    add_pools(&site).await;
    let _leader = site.operator("leader").await;
    site.offers("exclusive", "new-address", UNLIMITED).await;
    let standby = site.operator("standby").await;
    await_webhook(&site).await;
    nodes_take_what_their_enis_carry(&site).await;
    members_and_addresses_run_out(&site).await;
    pods_go_to_their_addresses(&site).await;
    standby.kill();
    a_stuck_pod_is_named(&site).await;
    for (app, count) in [("web", 2), ("member", 3), ("burst", 8)] {
        site.placed(app, count).await;
    }

    site.stop_cloud();
    // Berth notices an outage with its next call, which would otherwise be the audit's.
    let lookup = CreateVSwitchRequest {
        name: "more".into(),
        cloud_id: "vsw-more".into(),
        ..CreateVSwitchRequest::default()
    };
    let hasty = site.berth.within(Duration::from_secs(1));
    hasty.create_vswitch(lookup).await.expect_err("no cloud");
    site.offers("exclusive", "new-address", None).await;

    site.api.kubernetes.delete(&format!("{PODS}/torn-0")).await;
    site.api
        .helm(&[WITH_CLOUD, "scheduling.enabled=false"])
        .expect("accepted");
    site.placed("burst", 10).await;
    site.offers("trunk", "pod", None).await;
    assert_eq!(site.api.kubernetes.get(WEBHOOKS).await, None);
}
