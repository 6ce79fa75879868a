//! An install without values, and the containers that it needs.

use serde_json::Value;

use crate::{PLAIN, deploy, rendered, rendered_from, rendered_with};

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

/// Promise: the agents wait for a decision if the values have `defaultSubnet`, or no subnets. With only subnets they do not (the control).
#[test]
fn the_values_say_who_decides() {
    let waits = |values: &[&str]| {
        rendered(values)
            .expect("it renders")
            .contains("key: subnets.json")
    };
    let office = "subnets[0].name=office,subnets[0].cidr=198.51.100.128/28";
    assert!(waits(&[]) && waits(&["network.beside.optInNamespaces={shop}"]));
    assert!(
        waits(&["defaultSubnet.cidr=10.200.0.0/16"])
            && waits(&[office, "defaultSubnet.fencing=Lease"])
    );
    assert!(!waits(&PLAIN));
}

/// Promise: `defaultSubnet` is refused by its name wherever it would have no effect, or would do harm.
#[test]
fn a_useless_default_subnet_is_refused() {
    for (values, words) in [
        (
            "defaultSubnet.fencing=Lease,subnets[0].cidr=10.200.0.0/16",
            "both describe",
        ),
        (
            "defaultSubnet.fencing=Lease,network.mode=secondary",
            "defaultSubnet has no effect",
        ),
        (
            "defaultSubnet.fencing=Lease,cloud.vSwitches={vsw-a}",
            "defaultSubnet has no effect",
        ),
        (
            "defaultSubnet.interface=eth1",
            "defaultSubnet.interface has no effect",
        ),
        (
            "defaultSubnet.cidr=10.244.0.0/24,network.beside.cidrs=10.244.0.0/16",
            "defaultSubnet.cidr 10.244.0.0/24 overlaps",
        ),
        ("defaultSubnet.fence=Lease", "fence"),
    ] {
        let refused = rendered(&[values]).expect_err(values);
        assert!(refused.contains(words), "{refused}");
    }
}

/// Promise: an upgrade renders without a look into the cluster, as dry runs and helm-diff need it, for each kind of install.
#[test]
fn every_upgrade_can_be_planned() {
    for values in [
        "replicas=3",
        "defaultSubnet.cidr=10.200.0.0/16",
        "subnets[0].name=added,subnets[0].cidr=10.200.0.0/16,network.beside.serve=all",
        "network.mode=secondary",
        "cloud.vSwitches={vsw-a}",
    ] {
        rendered_with(&["--is-upgrade"], &[values]).expect(values);
    }
}

/// Promise: another chart can have Berth as a dependency, and switch it with Helm's usual condition.
#[test]
fn the_chart_can_be_a_dependency() {
    let parent = tempfile::TempDir::new().expect("a folder");
    let description = "{apiVersion: v2, name: platform, version: 1.0.0, dependencies: [{name: berth, version: '*', condition: berth.enabled}]}";
    std::fs::write(parent.path().join("Chart.yaml"), description).expect("written");
    std::fs::create_dir(parent.path().join("charts")).expect("made");
    std::os::unix::fs::symlink(deploy().join("chart"), parent.path().join("charts/berth"))
        .expect("linked");
    let has_agents = |value: &str| {
        rendered_from(parent.path(), &[], &[value])
            .expect(value)
            .contains("name: berth-agent")
    };
    assert!(has_agents("berth.enabled=true") && !has_agents("berth.enabled=false"));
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
