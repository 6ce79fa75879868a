//! An install in which Berth chooses its subnet, and that install's later life.

use berth_operator_tests::operator::Operator;
use berth_proto::v1::ListWarningsRequest;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, World, path};

const DECISION: &str = "/api/v1/namespaces/berth/configmaps/berth-decision";
const OFFICE: &str = "subnets[0].name=office,subnets[0].cidr=198.51.100.128/28";

fn helm(api: &Api, command: &str, values: &str) -> Result<String, String> {
    let chart = format!("{DEPLOY}/chart");
    let values = format!("--set={values}");
    let flags = ["--namespace=berth", "--disable-openapi-validation", &values];
    api.run(
        "helm",
        &[&[command, "berth", &chart][..], &flags].concat(),
        "",
    )
}

/// Replaces the tests' usual release by one with these values, whose only node reports this survey.
async fn install(api: &Api, values: &str, survey: Value) {
    let uninstall = ["uninstall", "berth", "--namespace=berth", "--no-hooks"];
    api.run("helm", &uninstall, "").expect("uninstalled");
    helm(api, "install", values).expect("installed");
    let container = |name: &str| json!([{"name": name, "image": "berth"}]);
    let pod = json!({
        "metadata": {"name": "agent", "labels": {"app.kubernetes.io/name": "berth", "app.kubernetes.io/component": "agent"}},
        "spec": {"serviceAccountName": "berth-agent", "nodeName": "worker-1", "initContainers": container("survey"), "containers": container("agent")},
    });
    let pods = "/api/v1/namespaces/berth/pods";
    api.kubernetes.create(pods, &pod).await;
    let ended = json!({"terminated": {"exitCode": 0, "message": survey.to_string()}});
    let status = json!({"status": {"initContainerStatuses": [{"name": "survey", "image": "berth", "state": ended}]}});
    api.kubernetes
        .patch(&format!("{pods}/agent/status"), &status)
        .await;
    let agents = "/apis/apps/v1/namespaces/berth/daemonsets/berth-agent/status";
    api.kubernetes
        .patch(agents, &json!({"status": {"desiredNumberScheduled": 1}}))
        .await;
}

/// Starts an operator. It applies the Helm values at once, where a running one would take ten seconds.
fn operator(world: &World) -> Operator {
    let file = world.api.folder.path().join("subnets.json");
    let read =
        "get configmap berth-network --namespace=berth --output=jsonpath={.data.subnets\\.json}";
    std::fs::write(&file, world.api.kubectl(read)).expect("written");
    world.operator(&[
        "--network=berth-network",
        "--subnets",
        file.to_str().expect("text"),
    ])
}

async fn upgrade(world: &World, running: Operator, values: &str) -> Operator {
    running.stop().await;
    helm(&world.api, "upgrade", values).expect(values);
    operator(world)
}

/// Waits until the chosen subnet's object has this spec.
async fn await_spec(api: &Api, spec: Value) {
    eventually("the object has the spec", async || {
        let found = api
            .kubernetes
            .get(&path("vswitches/pods"))
            .await
            .unwrap_or_default();
        (found["spec"] == spec)
            .then_some(())
            .ok_or(found["spec"].to_string())
    })
    .await;
}

async fn await_refusal(world: &World, is_expected: bool) {
    eventually("the finding follows the values", async || {
        let answer = world
            .berth
            .list_warnings(ListWarningsRequest::default())
            .await
            .ok()?;
        let is_refused = answer
            .warnings
            .iter()
            .any(|finding| finding.reason == "ValuesRefused");
        (is_refused == is_expected).then_some(())
    })
    .await;
}

/// Promise: `defaultSubnet` changes the chosen subnet only in what it names, also after an edit with kubectl and after subnets were added.
/// A value that cannot be applied is a finding until it is taken back, and the object does not say Applied meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn the_default_subnet_follows_the_values() {
    let world = World::start().await;
    let api = &world.api;
    install(api, "replicas=3", json!({})).await;
    let running = operator(&world);
    await_spec(api, json!({"zone": "default", "cidr": "10.144.0.0/16"})).await;
    api.kubernetes
        .patch(
            &path("vswitches/pods"),
            &json!({"spec": {"cidr": "10.144.0.0/15"}}),
        )
        .await;

    let running = upgrade(&world, running, "defaultSubnet.fencing=Lease").await;
    await_spec(
        api,
        json!({"zone": "default", "cidr": "10.144.0.0/15", "fencing": "Lease"}),
    )
    .await;
    api.reason("vswitches/pods", "Applied").await;
    world.start_pod("web").await;

    let running = upgrade(&world, running, "defaultSubnet.zone=b").await;
    api.reason("vswitches/pods", "ValuesRefused").await;
    await_refusal(&world, true).await;

    let running = upgrade(
        &world,
        running,
        &format!("{OFFICE},subnets[0].announce=link,defaultSubnet.cidr=10.144.0.0/14"),
    )
    .await;
    await_spec(api, json!({"zone": "default", "cidr": "10.144.0.0/14"})).await;
    api.reason("vswitches/office", "Applied").await;
    api.reason("vswitches/pods", "Applied").await;
    await_refusal(&world, false).await;
    // An announced range warns of its fencing only if the user has asked for that mode.
    let fenced = json!({"spec": {"fencing": "Overlay"}});
    api.kubernetes
        .patch(&path("vswitches/office"), &fenced)
        .await;
    api.reason("vswitches/office", "Warning").await;

    let _running = upgrade(&world, running, OFFICE).await;
    await_spec(api, json!({"zone": "default", "cidr": "10.144.0.0/16"})).await;
    helm(api, "upgrade", "replicas=3").expect("the added subnet can be dropped again");
}

fn define(api: &Api, kind: &str, plural: &str, group: &str, version: &str) {
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": group,
            "scope": "Cluster",
            "names": {"kind": kind, "plural": plural},
            "versions": [{
                "name": version, "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    });
    api.apply(&definition.to_string()).expect("accepted");
}

async fn create(api: &Api, api_version: &str, kind: &str, name: &str, spec: Value) {
    let object =
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    eventually("the kind is served", async || {
        api.apply(&object.to_string())
    })
    .await;
}

/// Lets an operator decide anew, and returns its choice of `network.beside`.
async fn decide(world: &World) -> Value {
    world
        .api
        .kubectl("delete configmap berth-decision --namespace=berth --ignore-not-found");
    let running = operator(world);
    let decision = eventually("it decides", async || {
        world.api.kubernetes.get(DECISION).await
    })
    .await;
    running.stop().await;
    serde_json::from_str(decision["data"]["beside.json"].as_str().expect("a setting"))
        .expect("JSON")
}

/// Promise: with the chart's rights, the operator reads Calico's current kinds of pool and policy, and then lets no pod leave an
/// administrator's policy. Calico's own policy is not one (the control).
#[tokio::test(flavor = "multi_thread")]
async fn calicos_current_kinds_are_read() {
    let world = World::start().await;
    let api = &world.api;
    install(
        api,
        "replicas=3",
        json!({"plugin": "calico", "is_running": true}),
    )
    .await;
    define(api, "IPPool", "ippools", "projectcalico.org", "v3");
    define(
        api,
        "GlobalNetworkPolicy",
        "globalnetworkpolicies",
        "projectcalico.org",
        "v3",
    );
    define(
        api,
        "ClusterNetworkPolicy",
        "clusternetworkpolicies",
        "policy.networking.k8s.io",
        "v1alpha2",
    );
    let calico = "projectcalico.org/v3";
    create(
        api,
        calico,
        "IPPool",
        "usual",
        json!({"cidr": "192.168.0.0/16"}),
    )
    .await;
    create(
        api,
        calico,
        "GlobalNetworkPolicy",
        "own",
        json!({"tier": "calico-system"}),
    )
    .await;
    let beside = decide(&world).await;
    assert_eq!(beside["cidrs"], json!(["192.168.0.0/16"]));
    assert_eq!(beside["optInNamespaces"], json!(["*"]));
    a_later_policy_keeps_only_berths_users(&world).await;

    for [api_version, kind] in [
        [calico, "GlobalNetworkPolicy"],
        ["policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy"],
    ] {
        create(api, api_version, kind, "users", json!({})).await;
        assert_eq!(decide(&world).await["optInNamespaces"], json!([]), "{kind}");
        api.kubectl(&format!("delete {kind} users"));
    }
}

/// The namespace `shop` has claims, and `default` gets a pod that asks for Berth. The pod in
/// `berth` does not ask (the control).
async fn a_later_policy_keeps_only_berths_users(world: &World) {
    let api = &world.api;
    api.kubectl("run db --namespace=default --image=db --annotations=berth.io/vswitch=pods");
    let kind = "GlobalNetworkPolicy";
    create(api, "projectcalico.org/v3", kind, "later", json!({})).await;
    let running = operator(world);
    eventually("the list is narrowed", async || {
        let read = "get configmap berth-node --namespace=berth --output=jsonpath={.data.conflist}";
        let conflist: Value = serde_json::from_str(&api.kubectl(read)).expect("JSON");
        let namespaces = &conflist["plugins"][0]["beside"]["optInNamespaces"];
        (*namespaces == json!(["default", "shop"]))
            .then_some(())
            .ok_or(namespaces.to_string())
    })
    .await;
    running.stop().await;
    api.kubectl(&format!("delete {kind} later"));
}

/// Promise: Helm's notes say how to log in, and warn when an install with `subnets` takes the pods
/// of a running network. Without such a network, or beside it, they do not warn (the controls).
#[tokio::test(flavor = "multi_thread")]
async fn the_notes_warn_of_a_takeover() {
    let api = Api::start().await;
    let warns = |values: &[&str]| {
        let notes = api.notes(values);
        assert!(notes.contains("kubectl berth login"), "{notes}");
        notes.contains("takes ALL new pods")
    };
    assert!(!warns(&[]));
    let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    api.kubernetes.create("/api/v1/nodes", &node).await;
    assert!(warns(&[]));
    assert!(!warns(&["network.beside.cidrs=10.244.0.0/16"]));
    let refused =
        helm(&api, "upgrade", "defaultSubnet.fencing=Lease").expect_err("it began with subnets");
    assert!(refused.contains("began with subnets"), "{refused}");
}
