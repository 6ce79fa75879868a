//! Other networks that use addresses of Berth's subnets.

use std::net::{TcpListener, TcpStream};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::overlay::{Underlay, script};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_datapath::visit_ranges_in_use;
use ipnet::IpNet;

use crate::faults::is_reported;

/// Promise: a later route into a subnet is an error in any table and family until it is removed, and a
/// wider route is a note. Berth's own routes and those to its pods are neither (the controls).
#[test]
fn a_later_clash_is_reported() {
    with_vxlan(|| {
        let world = World::overlay(1, Underlay::Ipv4, &[]);
        let node = &world.nodes[0].namespace;
        let pod = world.nodes[0].run("web");
        ip(node, "route add 10.0.0.0/8 via 10.79.1.1");
        ip(node, "route add blackhole 10.88.2.0/24 table 7");
        let learned_back = format!("{} via 10.79.1.1 proto bgp table 7", pod.addresses[0]);
        ip(node, &format!("route add {learned_back}"));
        let clashes = [
            "10.88.3.0/24 via 10.79.1.1 dev eth0 table 52",
            "fd00:88::1:0/112 via fd00:79:1::1 dev eth0 table main",
        ];
        for route in clashes {
            ip(node, &format!("route add {route}"));
        }
        let words = ["node-1", clashes[0], clashes[1], "10.88.0.0/22"];
        until("both are reported", || is_reported(&world, &words));
        for route in clashes {
            ip(node, &format!("route del {route}"));
        }
        until("no error is left", || !is_reported(&world, &["subnet"]));
        let notes = world.berthctl("finding list").to_string();
        assert!(notes.contains("10.0.0.0/8 via 10.79.1.1 dev eth0 table main covers"));
    });
}

/// Promise: a survey sees other tables, rules, addresses and connections. It leaves out default routes,
/// and an earlier install's routes and pods (the controls).
#[test]
fn a_survey_sees_what_is_in_use() {
    let world = World::routed(0);
    let node = world.machine_on_link(1);
    script(
        &node,
        "route add 10.1.0.0/20 dev eth0 table 52; route add fd00:1::/64 dev eth0 table 52; \
         rule add to 10.2.0.0/24 lookup 52; addr add 10.3.0.1/24 dev eth0 noprefixroute; \
         route add 0.0.0.0/1 via 10.78.0.9; route add 10.88.0.0/22 via 10.78.0.9 proto 98",
    );
    let peers = ["10.4.0.1", "10.88.0.7"];
    for peer in peers {
        ip(&world.outside, &format!("addr add {peer}/32 dev lo"));
    }
    let listener = world.outside.inside(|| TcpListener::bind("0.0.0.0:80"));
    let _listener = listener.expect("the port is free");
    let mut used = Vec::new();
    node.inside(|| {
        let _open = peers.map(|peer| TcpStream::connect((peer, 80)).expect("it answers"));
        visit_ranges_in_use(|range| used.push(range)).expect("the kernel answers");
    });
    let net = |text: &str| text.parse::<IpNet>().expect("a range");
    for range in [
        "10.1.0.0/20",
        "fd00:1::/64",
        "10.2.0.0/24",
        "10.3.0.0/24",
        "10.4.0.1/32",
    ] {
        assert!(used.contains(&net(range)), "{range} is not in {used:?}");
    }
    assert!(
        !used
            .iter()
            .any(|range| range.contains(&net("10.88.0.7/32")))
    );
}
