//! The decisions for the clusters that people have.

use k8s_openapi::api::apps::v1::DaemonSet;
use serde_json::{Value, json};

use super::cluster::{Cluster, networks};
use super::decide::{UndecidedReason, decide};
use super::{Subnet, chosen_values};
use crate::network::plan;
use berth_operator_node::network_probe::Survey;

/// Two nodes with this main plugin.
fn cluster(plugin: &str) -> Cluster {
    let survey = Survey {
        plugin: plugin.into(),
        is_running: !plugin.is_empty(),
        ..Survey::default()
    };
    Cluster {
        surveys: ["n1", "n2"]
            .map(|node| (node.into(), Some(survey.clone())))
            .into(),
        has_all_pods: true,
        service_cidrs: networks(["10.96.0.0/12"]),
        ..Cluster::default()
    }
}

fn flannel() -> Cluster {
    let mut cluster = cluster("flannel");
    survey(&mut cluster).cidrs.push("10.244.0.0/16".into());
    cluster
}

fn survey(cluster: &mut Cluster) -> &mut Survey {
    cluster
        .surveys
        .values_mut()
        .flatten()
        .next()
        .expect("a node")
}

fn daemon_set(name: &str, env: Value) -> DaemonSet {
    let spec =
        json!({"selector": {}, "template": {"spec": {"containers": [{"name": name, "env": env}]}}});
    let set = json!({"metadata": {"namespace": "kube-system", "name": name}, "spec": spec});
    serde_json::from_value(set).expect("a DaemonSet")
}

/// The decision as `status` shows it, or the doubt.
fn outcome(cluster: &Cluster) -> String {
    match decide(cluster, &[], None) {
        Ok(decision) => chosen_values(&plan::entries(&decision)).join(" "),
        Err(doubt) => format!("{doubt:?}"),
    }
}

#[track_caller]
fn assert_says(cluster: &Cluster, words: &str) {
    let outcome = outcome(cluster);
    assert!(outcome.contains(words), "{outcome}");
}

/// Promise: without a network Berth is the network, with a free range in each family and a free port.
#[test]
fn alone_it_takes_what_is_free() {
    let mut cluster = cluster("");
    assert_eq!(
        outcome(&cluster),
        "subnets[0].cidr=10.144.0.0/16 network.vxlanPort=4789"
    );
    cluster.service_cidrs.extend(networks(["fd00:144::/112"]));
    cluster.hosts = networks(["10.144.3.4"]);
    survey(&mut cluster).ports.push(4789);
    assert_eq!(
        outcome(&cluster),
        "subnets[0].cidr=10.145.0.0/16 subnets[0].ipv6Cidr=fd00:145::/64 network.vxlanPort=4790"
    );
    survey(&mut cluster).routes.push("10.0.0.0/8".into());
    assert_says(&cluster, "cidr=172.24.0.0/16");
}

/// Promise: beside a network every namespace may ask, but none if that network has policies or encryption of its own.
#[test]
fn beside_it_serves_pods_that_ask() {
    let mut cluster = flannel();
    assert_says(
        &cluster,
        "serve=chosen network.beside.cidrs={10.244.0.0/16} network.beside.optInNamespaces={*}",
    );
    cluster.is_protected = true;
    assert!(outcome(&cluster).ends_with("cidrs={10.244.0.0/16}"));
}

/// Promise: nodes' blocks give a range with room for more nodes, which leaves out the Services and must hold every running pod.
#[test]
fn ranges_are_found_and_verified() {
    let mut cluster = cluster("bridge");
    assert_says(&cluster, "cannot find the pod ranges");
    cluster.node_blocks = networks(["10.233.64.0/24", "10.233.65.0/24"]);
    cluster.service_cidrs = networks(["10.233.0.0/18"]);
    assert_says(&cluster, "cidrs={10.233.64.0/18}");
    cluster.cluster_cidrs = networks(["10.233.64.0/20"]);
    assert_says(&cluster, "cidrs={10.233.64.0/20}");
    cluster
        .pods
        .insert(networks(["10.233.99.1"])[0], "shop/web".into());
    assert_says(&cluster, "the pod shop/web has 10.233.99.1");
}

/// Promise: nothing is decided while a node is silent, or a network is starting.
#[test]
fn a_starting_network_is_unsure() {
    let mut half = flannel();
    *survey(&mut half) = Survey::default();
    assert!(matches!(
        decide(&half, &[], None),
        Err(UndecidedReason::Unsure(_))
    ));
    let mut empty = cluster("");
    empty.daemon_sets.push(daemon_set("kube-proxy", json!([])));
    assert_says(&empty, "subnets[0]");
    empty
        .pods
        .insert(networks(["10.42.0.5"])[0], "kube-system/dns".into());
    assert_says(&empty, "the pod kube-system/dns runs");
    empty
        .daemon_sets
        .push(daemon_set("kube-flannel-ds", json!([])));
    assert_says(&empty, "Unsure(\"the DaemonSet kube-system/kube-flannel-ds");
    empty.surveys.insert("n3".into(), None);
    assert_says(&empty, "Waiting(\"n3");
}

/// Promise: Cilium, an unknown network and Calico's first-found are left alone. After the advice, Calico gets another port (the control).
#[test]
fn harm_is_refused() {
    assert_says(&cluster("cilium-cni"), "cni.exclusive");
    assert_says(&cluster("aws-cni"), "untested");
    let mut calico = cluster("calico");
    calico.ip_pools = networks(["192.168.0.0/16"]);
    for (key, value, words) in [
        (
            "IP",
            "autodetect",
            "set env daemonset/calico-node IP_AUTODETECTION_METHOD=",
        ),
        (
            "IP_AUTODETECTION_METHOD",
            "skip-interface=docker",
            "METHOD=skip-interface=docker,berth",
        ),
        (
            "IP_AUTODETECTION_METHOD",
            "skip-interface=berth",
            "vxlanPort=4790",
        ),
        (
            "IP_AUTODETECTION_METHOD",
            "cidr=10.0.0.0/8",
            "METHOD=interface=UPLINK",
        ),
        (
            "CALICO_NETWORKING_BACKEND",
            "none",
            "cidrs={192.168.0.0/16}",
        ),
    ] {
        calico.daemon_sets = vec![daemon_set(
            "calico-node",
            json!([{"name": key, "value": value}]),
        )];
        assert_says(&calico, words);
    }
}

/// Promise: an earlier install's subnet and tunnel are kept, and running agents keep their network too.
#[test]
fn an_earlier_install_is_continued() {
    let mut cluster = cluster("");
    cluster.own_subnets.push(Subnet {
        name: "old".into(),
        zone: "default".into(),
        cidr: Some("10.88.0.0/16".into()),
        ipv6_cidr: None,
    });
    survey(&mut cluster).ports.push(4789);
    survey(&mut cluster).has_tunnel = true;
    let subnet = "subnets[0].name=old subnets[0].cidr=10.88.0.0/16";
    assert_eq!(
        outcome(&cluster),
        format!("{subnet} network.vxlanPort=4789")
    );
    cluster.has_agents = true;
    assert_eq!(outcome(&cluster), subnet);
}
