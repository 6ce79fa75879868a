//! Berth's rules and marks beside those of VPNs, and the upgrade from the rules of release 0.3.0.

use std::net::SocketAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{app, only, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, lost_during, talk};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use rustix::process::Signal;

use crate::fast_path::life::exchange;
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

fn upgrade(node: &mut Node, current_rules: &[String]) {
    assert_ne!(rules(node), current_rules, "the control");
    node.restart_agent();
    until("only the current rules are left", || {
        rules(node) == current_rules
    });
}

/// Promise: an overlay node with the rules of 0.3.0 keeps its connections and packets through the upgrade. Then its node ports answer
/// through a VPN's table, also one chosen by an exact mark, and its pods work behind NetBird's and wg-quick's rules.
#[test]
fn the_overlay_beside_vpns() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let [pod, far] = two_pods(&world);
        let [node, other] = &mut world.nodes[..] else {
            panic!("two nodes")
        };
        let (current, node_port) = (rules(node), SocketAddr::from(([10, 79, 1, 2], 30_080)));
        node.agent.kill();
        script(
            &node.namespace,
            &format!(
                "rule del priority 972; rule add priority 971 fwmark 0x80/0x80 lookup main protocol kernel; \
             rule add priority 972 from {} lookup 97001 protocol kernel",
                POD_CIDRS[0]
            ),
        );
        // Until 0.6.0, the routes to nodes had the pods' metric.
        let to_nodes = |node: &Node| ip(&node.namespace, "route show table 97001");
        let current_routes = to_nodes(node);
        script(
            &node.namespace,
            "route flush table 97001; \
             route add 10.79.2.2 via 10.79.2.2 dev vxlan.berth onlink table 97001 proto 97 metric 1024",
        );
        node.serve(node_port, pod.addresses[0], false);
        let open = [node_port, (pod.addresses[0], PORT).into()]
            .map(|at| connect(&other.namespace, &pod, at));
        assert_eq!(
            lost_during(&pod, &other.namespace, || upgrade(node, &current)),
            0
        );
        open.iter().for_each(exchange);
        until("only the current routes are left", || {
            to_nodes(node) == current_routes
        });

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

/// Promise: nodes with ENIs and the rules of 0.3.0 keep their connections through the upgrade, also those that a Service leads back
/// through their pod. Then a shared pod's node port answers through a VPN's table.
#[test]
fn enis_beside_vpns() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode shared"]);
    let kubernetes = world.enforce_beside_kube_proxy();
    kubernetes.report([policy("db", "db", only([app("web")]), None)]);
    let [web, db, public] = [(0, "web"), (1, "db"), (1, "public")]
        .map(|(at, name)| kubernetes.run(&world, at, name, name));
    let [exclusive, shared] = &mut world.nodes[..] else {
        panic!("two nodes")
    };
    let service = SocketAddr::from(([172, 16, 0, 1], 80));
    let node_port = SocketAddr::new(addresses(&shared.namespace)[0], 30_080);
    exclusive.serve(service, db.addresses[0], false);
    shared.serve(node_port, public.addresses[0], false);
    until("the backend sees the pod", || {
        talk(&web, &db, service) == web.addresses[0]
    });
    let open = [
        connect(&web, &db, service),
        connect(&world.outside, &public, node_port),
    ];

    let current = rules(exclusive);
    exclusive.agent.kill();
    replace_mark(exclusive, "fwmark 0x8/0x8", "fwmark 0x40/0x40");
    exclusive.nft(
        "flush chain inet berth-policy services; \
         add rule inet berth-policy services iifname \"bside*\" ct mark & 0x40 != 0 meta mark set meta mark | 0x40",
    );
    open.iter().for_each(exchange);
    upgrade(exclusive, &current);

    let current = rules(shared);
    shared.agent.kill();
    script(
        &shared.namespace,
        "rule del priority 2047; rule add priority 1024 fwmark 0x80/0x80 lookup main protocol 98",
    );
    replace_mark(shared, "fwmark 0/0x80", "");
    open.iter().for_each(exchange);
    talk(&world.outside, &public, (public.addresses[0], PORT));
    assert_eq!(
        lost_during(&public, &world.outside, || upgrade(shared, &current)),
        0
    );
    open.iter().for_each(exchange);
    node_port_answers_over_vpn(shared, &public, "");
}

fn replace_mark(node: &Node, current: &str, old: &str) {
    let all = rules(node)
        .into_iter()
        .filter(|rule| rule.contains(current));
    let all = Vec::from_iter(all.map(|rule| rule.replace(':', "").replace("proto ", "protocol ")));
    assert!(!all.is_empty(), "no rule has {current}");
    for rule in all {
        script(
            &node.namespace,
            &format!(
                "rule del priority {rule}; rule add priority {}",
                rule.replace(current, old)
            ),
        );
    }
}
