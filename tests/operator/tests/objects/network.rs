//! The cluster's kind of network, through installs and upgrades.

use berth_operator_tests::operator::Operator;
use berth_testkit::process::reserve_port;
use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, newest_release, releases};

const RECORD: &str = "/api/v1/namespaces/berth/configmaps/berth-node";
/// What `--reuse-values` carries along from a release whose default was the bridge.
const OLD_DEFAULTS: [&str; 5] = [
    "network.plugin.type=bridge",
    "network.plugin.bridge=berth0",
    "network.plugin.isGateway=true",
    "network.plugin.forceAddress=true",
    "network.plugin.ipMasq=false",
];

/// Starts an operator with the chart's rights, as a rollout does, and returns the agents' `--overlay` and the main plugin.
async fn outcome(api: &Api) -> (String, Value) {
    // It asks for the lease only after it has seen to the record.
    outcome_after(api, "leads").await
}

async fn outcome_after(api: &Api, logged: &str) -> (String, Value) {
    // No server listens there: the record must not wait for one.
    let endpoint = format!("http://127.0.0.1:{}", reserve_port().expect("a port"));
    let flags = ["--network=berth-network", "--lease-namespace=berth"];
    let kubeconfig = api.kubeconfig_of("berth", "berth-operator");
    let operator = Operator::start_with("one", &kubeconfig, &endpoint, &flags);
    operator.await_log(logged).await;
    operator.stop().await;
    let data = api.kubernetes.get(RECORD).await.expect("a record")["data"].take();
    let text = |key: &str| data[key].as_str().expect(key).to_owned();
    let mut conflist: Value = serde_json::from_str(&text("conflist")).expect("JSON");
    (text("BERTH_AGENT_OVERLAY"), conflist["plugins"][0].take())
}

async fn data_path(api: &Api) -> Value {
    api.kubernetes.get(RECORD).await.expect("a record")["data"]["BERTH_AGENT_DATA_PATH"].take()
}

async fn upgrade(api: &Api, values: &[&str]) -> (String, Value) {
    api.helm(values).expect("accepted");
    outcome(api).await
}

/// Like [`upgrade`], but only of the ConfigMap from which the operator computes the network.
async fn upgrade_values(api: &Api, values: &[&str]) -> (String, Value) {
    api.upgrade_only("network.yaml", values);
    outcome(api).await
}

/// `helm template | kubectl apply`, of the one template that matters here.
async fn apply(api: &Api, values: &str) -> (String, Value) {
    let words = format!(
        "template --namespace=berth --show-only=templates/network.yaml --set=subnets[0].cidr=10.88.0.0/16,{values} berth"
    );
    let chart = format!("{DEPLOY}/chart");
    let words: Vec<&str> = words.split(' ').chain([chart.as_str()]).collect();
    let manifest = api.run("helm", &words, "").expect("it renders");
    // As Helm's own, so that the next `helm upgrade` finds no conflict.
    let words = [
        "apply",
        "--server-side",
        "--field-manager=helm",
        "--filename=-",
    ];
    let owned = "  namespace: berth\n  labels: {app.kubernetes.io/managed-by: Helm}\n  annotations: {meta.helm.sh/release-name: berth, meta.helm.sh/release-namespace: berth}\n";
    let manifest = manifest.replacen("  namespace: berth\n", owned, 1);
    api.run("kubectl", &words, &manifest).expect("applied");
    outcome(api).await
}

/// Promise: on each release of Kubernetes, a new cluster gets the overlay with the Service CIDR, and keeps it when the operator has made
/// what older releases made too.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gets_the_overlay() {
    // No repetition: before Kubernetes 1.33 the operator finds the Service CIDR in another way.
    for release in releases() {
        let api = Api::start_with(&release, &[]).await;
        let first = outcome(&api).await;
        let expected = json!({
            "type": "berth-cni",
            "mode": "overlay",
            "ipMasq": true,
            "node_cidrs": ["10.0.0.0/24"],
            "capabilities": {"portMappings": true, "io.kubernetes.cri.pod-annotations": true},
            "ipam": {"type": "berth-cni", "endpoints": ["unix:///run/berth/agent.sock"], "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]},
        });
        assert_eq!(
            first,
            ("vxlan".to_owned(), expected),
            "{}",
            release.display()
        );
        api.kubectl("create configmap --namespace=berth berth-ca");
        assert_eq!(outcome(&api).await, first);
        assert_eq!(upgrade_values(&api, &["network.mode=overlay"]).await, first);
        assert_eq!(data_path(&api).await, "auto");
    }
}

/// Promise: a cluster of a release without the record keeps its bridge and its data path until the values choose, and then keeps that choice.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_keeps_the_network() {
    let api = Api::start().await;
    api.kubectl("create configmap --namespace=berth berth-cluster");
    let bridge = outcome(&api).await;
    assert_eq!((&*bridge.0, &bridge.1["bridge"]), ("off", &json!("berth0")));
    assert_eq!(upgrade(&api, &OLD_DEFAULTS).await, bridge);
    let (_, partial) = apply(&api, "network.plugin.ipMasq=true").await;
    assert_eq!(
        (&partial["type"], &partial["ipMasq"]),
        (&json!("bridge"), &json!(true))
    );

    let moved = upgrade(
        &api,
        &[&OLD_DEFAULTS[..], &["network.mode=direct"]].concat(),
    )
    .await;
    assert_eq!((&*moved.0, &moved.1["ipMasq"]), ("direct", &json!(true)));
    assert_eq!(upgrade(&api, &[]).await, moved);
    for left_over in [&OLD_DEFAULTS[..], &["network.plugin.mtu=1400"]] {
        let refused = api.helm(left_over).expect_err("it would be the bridge");
        assert!(refused.contains("set network.mode"), "{refused}");
    }
    assert_eq!(apply(&api, "network.plugin.mtu=1400").await, moved);
    let note = api.event("berth-network", "ValuesUnused").await;
    assert!(note.contains("network.plugin"), "{note}");

    let (overlay, routed) = upgrade(&api, &["network.plugin.type=berth-cni"]).await;
    assert_eq!((&*overlay, &routed["mode"]), ("off", &Value::Null));
    assert_eq!(routed["ipMasq"], false);

    assert_eq!(data_path(&api).await, Value::Null);
    // No operator records this choice, as none did before 0.5.0.
    api.helm(&["network.dataPath=v2"]).expect("accepted");
    upgrade(&api, &[]).await;
    assert_eq!(data_path(&api).await, "v2");
}

/// Promise: `helm upgrade` from a release without the record keeps a plugin that the new values no longer name.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_plugin_is_kept() {
    let api = Api::start().await;
    api.kubectl("create configmap --namespace=berth berth-cluster");
    let plugin = json!({"type": "macvlan", "master": "eth1", "ipam": {"type": "berth-cni", "vswitch": "lan"}});
    let conflist = json!({"name": "pods", "plugins": [plugin]}).to_string();
    let released = json!({"data": {"network.json": null, "10-berth.conflist": conflist}});
    let source = "/api/v1/namespaces/berth/configmaps/berth-network";
    api.kubernetes.patch(source, &released).await;
    let (_, kept) = upgrade(&api, &[]).await;
    assert_eq!(
        (&kept["master"], &kept["ipam"]["vswitch"]),
        (&json!("eth1"), &json!("lan"))
    );
}

/// Promise: Helm refuses an upgrade that drops the subnets. Argo CD cannot, and the running network then stays as it is.
#[tokio::test(flavor = "multi_thread")]
async fn dropped_subnets_change_no_network() {
    let api = Api::start_with(&newest_release(), &["network.beside.cidrs=10.244.0.0/16"]).await;
    let before = outcome(&api).await;
    let chart = format!("{DEPLOY}/chart");
    let upgrade = [
        "upgrade",
        "berth",
        &chart,
        "--namespace=berth",
        "--reset-values",
    ];
    let refused = api.run("helm", &upgrade, "").expect_err("it is refused");
    assert!(refused.contains("an upgrade cannot drop"), "{refused}");

    api.declare("VSwitch", "pods", "cidr: 10.88.0.0/16")
        .expect("accepted");
    api.kubectl("label vswitch pods app.kubernetes.io/managed-by=berth-operator");
    api.kubectl(
        "run agent --namespace=berth --image=berth --labels=app.kubernetes.io/name=berth,app.kubernetes.io/component=agent \
         --overrides={\"spec\":{\"serviceAccountName\":\"berth-agent\"}}",
    );
    let template = [
        "template",
        "berth",
        &chart,
        "--namespace=berth",
        "--show-only=templates/network.yaml",
    ];
    let manifest = api.run("helm", &template, "").expect("it renders");
    api.run("kubectl", &["replace", "--filename=-"], &manifest)
        .expect("replaced");
    assert_eq!(
        outcome_after(&api, "chose the install's values").await,
        before
    );
}
