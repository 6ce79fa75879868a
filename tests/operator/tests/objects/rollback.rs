//! The admission policy that refuses a rollback to a release that cannot read the data.

use std::fs;

use berth_proto::v1::ClusterStatusRequest;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, World, items, repeated_releases};

const RECORD: &str = "/api/v1/namespaces/berth/configmaps/berth-version";
const SERVERS: &str = "/apis/apps/v1/namespaces/berth/statefulsets/berth";
const ALLOW_ROLLBACK: &str = "berth.io/allow-rollback";
const REFUSAL: &str = "cannot read the data";

/// Returns the folder of a copy of the chart that supports cluster version 12, as 0.9.0 does.
fn copy_older_chart(api: &Api) -> String {
    let chart = format!("{}/older", api.folder.path().display());
    api.run("cp", &["-r", &format!("{DEPLOY}/chart"), &chart], "")
        .expect("copied");
    let file = format!("{chart}/templates/_version.tpl");
    let text = fs::read_to_string(&file).expect("read");
    let version = text.lines().find(|line| line.parse::<u32>().is_ok());
    let version = format!("\n{}\n", version.expect("berth.maxClusterVersion"));
    fs::write(file, text.replace(&version, "\n12\n")).expect("written");
    chart
}

fn run(api: &Api, command: &str, input: &str) -> Result<String, String> {
    let words = Vec::from_iter(command.split(' ').chain(["--namespace=berth"]));
    api.run(words[0], &words[1..], input)
}

/// Promise: a release that cannot read the data changes no workload, however it is applied.
/// Controls: it is accepted without the record, at a version that it supports, and with the override.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_rollback_is_refused() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        let older = format!(
            "berth {} --set=subnets[0].cidr=10.88.0.0/16,image.tag=own",
            copy_older_chart(&api)
        );
        let manifest = run(&api, &format!("helm template {older}"), "").expect("it renders");
        // Act as Helm's field manager, so that the fields which the manifest lacks are removed.
        let apply = |manifest: &str| {
            let command = "kubectl apply --server-side --field-manager=helm --dry-run=server --validate=false --filename=-";
            run(&api, command, manifest)
        };
        let set_image = |tag: &str| {
            let command =
                "kubectl set image statefulset/berth --dry-run=server berthd=registry:5000/berth";
            run(&api, &format!("{command}:{tag}"), "")
        };

        set_image("0.8.0").expect("there is no record");
        api.kubectl(
            "--namespace=berth create configmap berth-version --from-literal=clusterVersion=12",
        );
        let refusal = eventually("0.8.0 is refused", async || set_image("0.8.0").err()).await;
        assert!(refusal.contains(ALLOW_ROLLBACK), "{refusal}");
        set_image("0.9.0").expect("it supports version 12");
        set_image("own").expect("its release is unknown");
        apply(&manifest).expect("0.9.0 supports version 12");
        let refusal = apply(&manifest.replace("berth.io/max-cluster-version: ", "other: "))
            .expect_err("a chart before 0.9.0 states no version");
        assert!(refusal.contains(REFUSAL), "{refusal}");

        let newer = json!({"data": {"clusterVersion": "13"}});
        api.kubernetes.patch(RECORD, &newer).await;
        eventually("0.9.0 is refused", async || set_image("v0.9.1-quick").err()).await;
        let before = api.kubernetes.get(SERVERS).await;
        let downgrade = format!("helm upgrade {older} --disable-openapi-validation");
        let refusal = run(&api, &downgrade, "").expect_err("it is too late");
        for kind in [
            "statefulsets.apps",
            "daemonsets.apps",
            "deployments.apps",
            "configmaps",
            "clusterroles.rbac",
            " roles.rbac",
            "customresourcedefinitions",
        ] {
            assert!(refusal.contains(kind), "{kind}: {refusal}");
        }
        assert_eq!(api.kubernetes.get(SERVERS).await, before);
        run(&api, "helm rollback berth 1", "").expect("the refusal's advice works");
        run(&api, "kubectl rollout restart statefulset/berth", "").expect("it is no rollback");

        api.kubectl(&format!(
            "--namespace=berth annotate configmap berth-version {ALLOW_ROLLBACK}=true"
        ));
        eventually("the override works", async || apply(&manifest).ok()).await;
    }
}

/// Promise: the operator publishes the cluster's version, also a lower one after a restore, and that ends an override.
/// The chart states the same highest version as the servers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operator_publishes_the_cluster_version() {
    let world = World::start().await;
    let kubernetes = &world.api.kubernetes;
    let status = world.berth.cluster_status(ClusterStatusRequest {}).await;
    let status = status.expect("a status");
    let servers = kubernetes.get(SERVERS).await.expect("installed");
    assert_eq!(
        servers["metadata"]["annotations"]["berth.io/max-cluster-version"],
        status.highest_version.to_string(),
        "change berth.maxClusterVersion in the chart's _version.tpl"
    );

    let operator = world.operator(&["--publish-version"]);
    let data = json!({"clusterId": status.cluster_id, "clusterVersion": status.cluster_version.to_string()});
    let published = async || {
        let record = kubernetes.get(RECORD).await;
        record.filter(|record| record["data"] == data)
    };
    let record = eventually("the version is published", published).await;
    let owners = items(&record["metadata"]["ownerReferences"]);
    assert_eq!(owners[0]["uid"], servers["metadata"]["uid"]);

    let before_restore = json!({
        "metadata": {"annotations": {ALLOW_ROLLBACK: "true"}},
        "data": {"clusterId": "replaced", "clusterVersion": "99"},
    });
    kubernetes.patch(RECORD, &before_restore).await;
    let record = eventually("the lower version is published", published).await;
    assert_eq!(
        record["metadata"]["annotations"][ALLOW_ROLLBACK],
        Value::Null
    );
    operator.stop().await;
}

/// Promise: the policy ignores a ConfigMap that is older than the StatefulSet, because it may be
/// the API server's copy from a deleted install. The operator renews a ConfigMap that still exists,
/// and gives it the new owner. The policy then refuses again (the control), also the operator's
/// probe.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_this_installs_record_counts() {
    let world = World::start().await;
    let api = &world.api;
    api.kubectl(
        "--namespace=berth create configmap berth-version --from-literal=clusterVersion=99",
    );
    let go_back = || {
        let command = "kubectl set image statefulset/berth --dry-run=server berthd=berth:0.8.0";
        run(api, command, "")
    };
    eventually("0.8.0 is refused", async || go_back().err()).await;

    let record = api.kubernetes.get(RECORD).await.expect("created");
    let manifest = api.kubectl("--namespace=berth get statefulset/berth --output=json");
    // Creation times are in whole seconds.
    let servers = eventually("the StatefulSet is newer", async || {
        run(api, "kubectl replace --force --filename=-", &manifest).expect("replaced");
        let servers = api.kubernetes.get(SERVERS).await?;
        let created = |object: &Value| object["metadata"]["creationTimestamp"].to_string();
        (created(&servers) > created(&record)).then_some(servers)
    })
    .await;
    go_back().expect("the record may be left over");

    let _operator = world.operator(&["--publish-version"]);
    eventually("0.8.0 is refused again", async || go_back().err()).await;
    let record = api.kubernetes.get(RECORD).await.expect("it stays");
    let owners = items(&record["metadata"]["ownerReferences"]);
    assert_eq!(owners[0]["uid"], servers["metadata"]["uid"]);
    let probe = "kubectl annotate configmap/berth-version --dry-run=server berth.io/guard-probe=";
    let refusal = eventually("the probe is refused", async || run(api, probe, "").err()).await;
    assert!(refusal.contains("berth.io/guard-probe"), "{refusal}");
}
