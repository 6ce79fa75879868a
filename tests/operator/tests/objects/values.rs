//! What the chart's values, and the cluster that it finds, come to in a real API server.

use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, items};

const VALUES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/objects/values.yaml");
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";

fn get(api: &Api, object: &str) -> Value {
    let text = api.kubectl(&format!("get --namespace=berth --output=json {object}"));
    serde_json::from_str(&text).expect("JSON")
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let found = items(list).iter().find(|item| item["name"] == name);
    found.unwrap_or_else(|| panic!("no {name} in {list}"))
}

/// Promise: each value arrives in its workload, numbers as they were written, and what Berth needs there stays.
#[tokio::test(flavor = "multi_thread")]
async fn every_value_arrives() {
    let api = Api::start().await;
    let chart = format!("{DEPLOY}/chart");
    let upgrade = [
        "upgrade",
        "berth",
        &chart,
        "--namespace=berth",
        "--values",
        VALUES,
    ];
    api.run("helm", &upgrade, "").expect("accepted");
    has_shared_values(&get(&api, "daemonset/berth-agent"), &["rack"]);
    for workload in ["statefulset/berth", "deployment/berth-operator"] {
        let workload = get(&api, workload);
        has_shared_values(&workload, &["kubernetes.io/hostname", "rack"]);
        let tolerations = items(&workload["spec"]["template"]["spec"]["tolerations"]);
        for key in ["dedicated", "node.kubernetes.io/not-ready"] {
            assert!(tolerations.iter().any(|one| one["key"] == key), "{key}");
        }
    }
    let config = get(&api, "configmap/berth-server");
    assert_eq!(config["data"]["BERTH_HISTORY_MIB"], "1048576");

    let pod = &get(&api, "statefulset/berth")["spec"]["template"]["spec"];
    let server = &pod["containers"][0];
    let token = &named(&pod["volumes"], "rrsa")["projected"]["sources"][0]["serviceAccountToken"];
    assert_eq!(token["audience"], "sts.aliyuncs.com");
    let parts = [
        &named(&server["volumeMounts"], "rrsa")["mountPath"],
        &token["path"],
    ];
    let file = parts.map(|part| part.as_str().expect("a path")).join("/");
    assert_eq!(
        named(&server["env"], "ALIBABA_CLOUD_OIDC_TOKEN_FILE")["value"],
        file
    );
    assert_eq!(pod["securityContext"]["seLinuxOptions"]["type"], "spc_t");
}

fn has_shared_values(workload: &Value, apart_by: &[&str]) {
    assert_eq!(workload["metadata"]["labels"]["cost-centre"], "1048576");
    assert_eq!(workload["metadata"]["annotations"]["owner"], "network");
    let template = &workload["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["scraped"], "true");
    assert_eq!(template["metadata"]["annotations"]["note"], "hello");
    let pod = &template["spec"];
    assert_eq!(pod["priorityClassName"], "high");
    assert_eq!(pod["nodeSelector"], json!({"disk": "ssd"}));
    let terms =
        &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let keys: Vec<_> = items(terms)
        .iter()
        .filter_map(|term| term["topologyKey"].as_str())
        .collect();
    assert_eq!(keys, apart_by);
    assert!(named(&pod["volumes"], "scratch")["emptyDir"].is_object());
    let main = &pod["containers"][0];
    assert_eq!(
        named(&main["volumeMounts"], "scratch")["mountPath"],
        "/scratch"
    );
    assert_eq!(named(&main["env"], "LIMIT")["value"], "1048576");
    for container in items(&pod["containers"])
        .iter()
        .chain(items(&pod["initContainers"]))
    {
        let image = container["image"].as_str().expect("an image");
        assert!(image.starts_with("localhost/berth@sha256:0123"), "{image}");
    }
}

/// Promise: where Pod Security would leave Berth without pods, by a label or by a distribution's default, Helm refuses with a
/// remedy that works.
#[tokio::test(flavor = "multi_thread")]
async fn pod_security_fails_at_once() {
    let api = Api::start().await;
    let remedy = format!("label --overwrite namespace berth {ENFORCE}=privileged");
    let is_refused_for = |cause: &str| {
        let refusal = api.helm(&[]).expect_err(cause);
        assert!(
            refusal.contains(cause) && refusal.contains(&remedy),
            "{refusal}"
        );
    };
    api.kubectl(&format!("label namespace berth {ENFORCE}=baseline"));
    is_refused_for("level baseline");

    // No kubelet would run the hook.
    let uninstall = ["uninstall", "berth", "--namespace=berth", "--no-hooks"];
    api.run("helm", &uninstall, "").expect("uninstalled");
    api.kubectl(&format!("label namespace berth {ENFORCE}-"));
    let rke2 = json!({"metadata": {"name": "a", "annotations": {"rke2.io/node-args": r#"["server","--profile","cis"]"#}}});
    let talos =
        json!({"metadata": {"name": "b"}, "status": {"nodeInfo": {"osImage": "Talos (v1.11.5)"}}});
    api.kubernetes.create("/api/v1/nodes", &rke2).await;
    is_refused_for("RKE2");
    api.kubectl("delete node a");
    api.kubernetes.create("/api/v1/nodes", &talos).await;
    is_refused_for("Talos");
    api.kubectl(&remedy);
    api.helm(&[]).expect("the remedy works");
}
