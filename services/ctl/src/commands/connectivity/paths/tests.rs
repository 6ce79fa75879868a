use std::net::IpAddr;

use berth_conventions::beside::Beside;
use serde_json::json;

use super::{
    Addresses, Cluster, Layer, Networks, Node, ONE_NODE, Outcome, Path, Pod, advice, plan,
};
use crate::commands::connectivity::report::Report;
use berthctl_common::output::Document;

fn both(subnet: u8, last: u8) -> Vec<IpAddr> {
    let ipv6 = [0x2001, 0xdb8, subnet.into(), 0, 0, 0, 0, last.into()];
    vec![[10, 0, subnet, last].into(), ipv6.into()]
}

/// Of a dual-stack cluster with so many nodes, up to three.
fn planned(nodes: u8, outside: &[String]) -> Vec<Path> {
    planned_beside(nodes, outside, &Beside::default())
}

fn planned_beside(nodes: u8, outside: &[String], beside: &Beside) -> Vec<Path> {
    let node = |number: u8| Node {
        name: format!("n{number}"),
        addresses: both(0, number),
        ..Node::default()
    };
    let cluster = Cluster {
        agents: serde_json::Value::Null,
        first: node(1),
        second: (nodes > 1).then(|| node(2)),
        control_plane: (nodes > 2).then(|| node(3)),
        api_server: Some(([10, 96, 0, 1], 443).into()),
        has_dns: nodes > 1,
        networks: Networks::from_setting(beside),
        other_cidrs: beside.cidrs.iter().flat_map(|cidr| cidr.parse()).collect(),
    };
    let numbered = |subnet| {
        Pod::ALL
            .map(|pod| (pod, both(subnet, pod as u8 + 1)))
            .into()
    };
    let addresses = Addresses {
        pods: numbered(88),
        services: numbered(96),
        node_port: 30_001,
        host_port: 20_001,
    };
    plan(&cluster, &addresses, outside)
}

/// Promise: every path is tried in both families, and each node's ports are tried from the other node and from a pod.
#[test]
fn a_full_cluster_skips_nothing() {
    let paths = planned(3, &["203.0.113.9:443".into()]);
    assert_eq!(paths.iter().filter(|path| path.probe.is_some()).count(), 35);
    let ports = paths
        .iter()
        .filter(|path| path.name.contains(" port") && path.family == Some("IPv6"));
    let ports: Vec<_> = ports
        .map(|path| path.node.as_deref().zip(path.target.as_deref()))
        .collect();
    let expected = [
        ("n1", "[2001:db8::2]:30001"),
        ("n2", "[2001:db8::1]:30001"),
        ("n1", "[2001:db8::2]:30001"),
        ("n1", "[2001:db8::1]:30001"),
        ("n1", "[2001:db8::2]:20001"),
    ];
    assert_eq!(ports, expected.map(Some));
}

/// Promise: what a small cluster cannot show is listed as skipped, with the reason, and no outside host is tried unasked.
#[test]
fn one_node_skips_visibly() {
    let paths = planned(1, &[]);
    assert_eq!(paths.len(), 35);
    assert_eq!(paths.iter().filter(|path| path.probe.is_some()).count(), 9);
    assert!(
        paths
            .iter()
            .all(|path| path.probe.is_some() != path.reason.is_some())
    );
    let text = Report::new(vec!["n1".into()], paths).text();
    for words in [ONE_NODE, "no DNS Service", "--outside HOST:PORT"] {
        assert!(text.contains(words), "{text}");
    }
}

/// Promise: one failed path fails the test, and the advice is about the cause, not about what follows from it.
#[test]
fn the_advice_names_the_lowest_cause() {
    let failing = |layers: &[Layer]| {
        let mut paths = planned(3, &[]);
        for path in paths.iter_mut().filter(|path| path.probe.is_some()) {
            path.result = if layers.contains(&path.layer) {
                Outcome::Failed
            } else {
                Outcome::Ok
            };
        }
        (advice(&paths), Report::new(Vec::new(), paths).is_success())
    };
    assert_eq!(failing(&[]), (Vec::new(), true));
    let apart = [Layer::Mtu, Layer::HostPorts];
    assert_eq!(failing(&apart), (apart.map(Layer::advice).to_vec(), false));
    let blocked = failing(&[Layer::BetweenNodes, Layer::Mtu, Layer::Services]);
    assert_eq!(blocked, (vec![Layer::BetweenNodes.advice()], false));
}

/// Promise: the paths between two networks are tried only if test pods are on both, and are otherwise skipped with the reason.
#[test]
fn both_networks_are_tested_where_pods_can_be_chosen() {
    let others = "10.0.88.7/32, 10.0.88.8/32";
    for (serve, opt_in, cidrs, reason) in [
        ("chosen", "*", others, ""),
        ("chosen", "berth-connectivity", others, ""),
        ("chosen", "shop", others, "optInNamespaces"),
        ("chosen", "*", "10.0.88.0/24", "test pod client"),
        ("none", "*", others, "is none"),
        ("all", "*", others, "all new pods"),
    ] {
        let setting = json!({"serve": serve, "optInNamespaces": opt_in, "cidrs": cidrs});
        let beside = Beside::parse(&setting).expect("valid");
        let paths = planned_beside(3, &["203.0.113.9:443".into()], &beside);
        let tried = paths.iter().filter(|path| path.probe.is_some()).count();
        assert_eq!(tried, if reason.is_empty() { 49 } else { 35 }, "{setting}");
        let said = String::from_iter(paths.into_iter().filter_map(|path| path.reason));
        assert!(said.contains(reason), "{said}");
    }
}
