//! An install without values, and the containers that it needs.

use serde_json::Value;

use crate::{PLAIN, rendered, rendered_with};

/// The pods of the chart and of its hooks.
fn pods(values: &[&str]) -> Vec<Value> {
    let manifest = rendered_with(&["--api-versions=batch/v1/Job"], values).expect("it renders");
    let workloads = manifest
        .split("\n---\n")
        .filter(|text| text.contains(" containers:"));
    let objects = workloads.map(|text| serde_saphyr::from_str::<Value>(text).expect("YAML"));
    objects
        .map(|mut object| object["spec"]["template"]["spec"].take())
        .collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["initContainers"]).chain(items(&pod["containers"]))
}

/// Promise: only an install may leave the subnets out. With them, no agent waits for a decision (the control).
#[test]
fn only_an_install_decides_by_itself() {
    assert!(
        rendered(&[])
            .expect("it renders")
            .contains("key: subnets.json")
    );
    assert!(
        !rendered(&PLAIN)
            .expect("it renders")
            .contains("key: subnets.json")
    );
    assert!(rendered(&["network.beside.optInNamespaces={shop}"]).is_ok());
    let refused = rendered_with(&["--is-upgrade"], &[]).expect_err("it is refused");
    assert!(refused.contains("an upgrade cannot drop"), "{refused}");
}

/// Promise: every container has what a ResourceQuota demands, also if that has limits.cpu and the values name the three limits.
#[test]
fn a_quota_admits_every_container() {
    let limits =
        ["server", "operator", "agent"].map(|name| format!("{name}.resources.limits.cpu=1"));
    let pods = pods(&[&limits.join(",")]);
    assert_eq!(pods.len(), 5);
    for container in pods.iter().flat_map(containers) {
        for key in [
            "/requests/cpu",
            "/requests/memory",
            "/limits/cpu",
            "/limits/memory",
        ] {
            assert!(
                container["resources"].pointer(key).is_some(),
                "{key} of {}",
                container["name"]
            );
        }
    }
}

/// Promise: no container with a token reaches the node's root or its runtime. The installer does (the control).
#[test]
fn no_token_reaches_the_runtime() {
    let mut powerful = Vec::new();
    for pod in pods(&[]) {
        let is_wide = |mount: &Value| {
            let volume = items(&pod["volumes"]).find(|volume| volume["name"] == mount["name"]);
            volume.is_some_and(|volume| {
                ["/", "/run", "/var/lib/cni"]
                    .iter()
                    .any(|path| volume["hostPath"]["path"] == *path)
            })
        };
        for container in containers(&pod) {
            let mut mounts = items(&container["volumeMounts"]);
            let has_token = pod["automountServiceAccountToken"] != false
                || mounts.any(|mount| mount["name"] == "token");
            if container["securityContext"]["privileged"] == true
                || items(&container["volumeMounts"]).any(is_wide)
            {
                assert!(!has_token, "{}", container["name"]);
                powerful.push(container["name"].clone());
            }
        }
    }
    assert!(powerful.contains(&"install".into()));
}
