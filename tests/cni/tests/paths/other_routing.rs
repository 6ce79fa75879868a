//! Berth's rules and marks beside those of VPNs.

use std::net::SocketAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use rustix::process::Signal;

use crate::overlay::two_pods;
use crate::policy::is_answered;

/// A host that only table 52 leads to calls a node port. `selector`: of the rule for that table.
fn node_port_answers_over_vpn(node: &Node, pod: &Running, selector: &str) {
    let (laptop, node_port) = (
        Namespace::new("laptop"),
        SocketAddr::from(([192, 0, 2, 1], 30_080)),
    );
    let name = laptop.name();
    script(
        &node.namespace,
        &format!(
            "link add vpn0 up type veth peer name eth0 netns {name}; addr add 192.0.2.1/32 dev vpn0"
        ),
    );
    script(&laptop, "addr add 192.0.2.9/24 dev eth0; link set eth0 up");
    ip(&node.namespace, "route add 192.0.2.9 dev vpn0 table 52");
    sysctl(&node.namespace, "ipv4/conf/vpn0/rp_filter=2");
    node.serve(node_port, pod.addresses[0], false);
    assert!(!is_answered(&laptop, pod, node_port), "the control");
    ip(
        &node.namespace,
        &format!("rule add priority 5270 {selector} lookup 52"),
    );
    talk(&laptop, pod, node_port);
    script(&node.namespace, "rule del priority 5270; link del vpn0");
}

/// In no order.
fn rules(node: &Node) -> Vec<String> {
    let mut all = Vec::from_iter(ip(&node.namespace, "rule").lines().map(str::to_owned));
    all.sort();
    all
}

/// Promise: an overlay node's node ports answer through a VPN's table, also one chosen by an exact
/// mark, and its pods work behind NetBird's and wg-quick's rules.
#[test]
fn the_overlay_beside_vpns() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv4, &[]);
        let [pod, far] = two_pods(&world);
        let [node, other] = &world.nodes[..] else {
            panic!("two nodes")
        };
        let current = rules(node);
        node_port_answers_over_vpn(node, &pod, "");
        node.nft("table ip vpn { chain marks { type filter hook prerouting priority -150; ip daddr 192.0.2.9 meta mark set 1; }; }");
        node_port_answers_over_vpn(node, &pod, "fwmark 1");

        node.agent.signal(Signal::STOP);
        for family in ["-4", "-6"] {
            ip(
                &node.namespace,
                &format!("{family} rule add priority 105 lookup main suppress_prefixlength 0"),
            );
        }
        assert!(
            is_cut_off(&node.namespace, &far, far.addresses[0]),
            "the control"
        );
        node.agent.signal(Signal::CONT);
        for family in [0, 1] {
            talk(&node.namespace, &far, (far.addresses[family], PORT));
            talk(&other.namespace, &pod, (pod.addresses[family], PORT));
        }
        ip(&node.namespace, "rule del priority 105");
        until("the repeated rules are gone", || rules(node) == current);
    });
}

/// Promise: a shared pod's node port answers through a VPN's table.
#[test]
fn enis_beside_vpns() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let kubernetes = world.enforce_beside_kube_proxy();
    let public = kubernetes.run(&world, 0, "public", "public");
    node_port_answers_over_vpn(&world.nodes[0], &public, "");
}
