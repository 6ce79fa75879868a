//! What a real host has before Berth comes, and what other plugins do in the pod afterwards.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::{given, succeeded};
use berth_cni_tests::paths::overlay::{Underlay, machine, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip};
use berth_testkit::namespace::Namespace;
use serde_json::json;

use crate::faults::is_reported;

fn setting(host: &Namespace, path: &str) -> String {
    let read = host.inside(|| std::fs::read_to_string(format!("/proc/sys/net/{path}")));
    read.expect("it exists").trim().to_owned()
}

/// Promise: pods work on a node with hardened sysctl defaults and a multipath default route, and its links keep accepting router
/// advertisements. Links that refused them still do, and so does a pod's.
#[test]
fn a_hardened_node() {
    let world = World::routed(1);
    let node = &world.nodes[0];
    script(
        &node.namespace,
        "link add public up type veth; link add private up type veth; \
        route replace default nexthop via 10.78.0.9 dev eth0 nexthop via 198.51.100.209 dev eth0",
    );
    sysctl(
        &node.namespace,
        "ipv6/conf/private/accept_ra=0 ipv4/ip_forward=1 ipv4/conf/default/forwarding=0 ipv4/conf/eth0/forwarding=0 \
        ipv4/conf/all/arp_ignore=2 ipv4/conf/all/arp_filter=1 ipv6/conf/default/disable_ipv6=1",
    );
    let pod = node.run("pod");
    for address in &pod.addresses {
        talk(&world.outside, &pod, (*address, PORT));
    }
    let veth = pod.result["interfaces"][0]["name"]
        .as_str()
        .expect("the node's end");
    let accepted = ["eth0", "public", "private", veth]
        .map(|link| setting(&node.namespace, &format!("ipv6/conf/{link}/accept_ra")));
    assert_eq!(accepted, ["2", "2", "0", "0"]);
}

/// Promise: a router may send all pods' packets to one node, although kube-proxy drops INVALID packets there. Without Berth's rule they are lost (control).
#[test]
fn one_way_transit() {
    let mut world = World::routed(2);
    ip(
        &world.outside,
        &format!("route replace {} via 10.78.0.1", POD_CIDRS[0]),
    );
    sysctl(
        &world.outside,
        "ipv4/conf/all/accept_redirects=0 ipv4/conf/eth0/accept_redirects=0",
    );
    let (_near, far) = (world.nodes[0].run("near"), world.nodes[1].run("far"));
    world.nodes[0].nft("table ip proxy { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }");
    talk(&world.outside, &far, (far.addresses[0], PORT));
    world.nodes[0].agent.kill();
    world.nodes[0].nft("delete table inet berth");
    assert!(is_cut_off(&world.outside, &far, far.addresses[0]));
}

/// Promise: a running routed pod is reached again after its node's address has moved into a bridge.
#[test]
fn the_uplink_moves_into_a_bridge() {
    let world = World::routed(1);
    let pod = world.nodes[0].run("pod");
    script(
        &world.nodes[0].namespace,
        "link add br0 up type bridge; addr flush dev eth0; link set eth0 master br0; addr add 10.78.0.1/24 dev br0; route add default via 10.78.0.9",
    );
    ip(&world.outside, "neigh flush dev eth0");
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
}

/// Promise: routed pods of two zones reach each other through the router. One subnet on two links cannot work, and is reported.
#[test]
fn routed_pods_behind_a_router() {
    let mut world = World::overlay(0, Underlay::Ipv4, &[]);
    world
        .outside
        .inside(|| berth_testkit::shell::run("nft", &["flush ruleset"]));
    world.berthctl("vswitch create other --zone cn-hangzhou-i --cidr 10.89.0.0/24");
    for (number, (vswitch, cidr)) in [(1, ("pods", POD_CIDRS[0])), (2, ("other", "10.89.0.0/24"))] {
        world.join_overlay(
            machine(&world.outside, number),
            &["--pod-cidr", "10.88.0.0/22,10.89.0.0/24"],
        );
        world.nodes[usize::from(number) - 1].keys =
            json!({"ip_stack": "ipv4", "ipam": {"vswitch": vswitch}});
        ip(
            &world.outside,
            &format!("route add {cidr} dev port{number}"),
        );
    }
    let (near, far) = (world.nodes[0].run("near"), world.nodes[1].run("far"));
    talk(&near, &far, (far.addresses[0], PORT));
    world.nodes[1].keys = world.nodes[0].keys.clone();
    let _stray = world.nodes[1].run("stray");
    until("it is reported", || {
        is_reported(
            &world,
            &["node-1", "node-2", "needs all nodes on the same link"],
        )
    });
}

/// Promise: a pod works and passes CHECK after `tuning` has changed its MAC, `sbr` has moved its second interface's routes, and its default
/// route has gone there, as with Multus. A virtual machine that takes its address over gets an answer from the gateway.
#[test]
fn later_plugins_find_an_ordinary_link() {
    let world = World::routed(1);
    let (node, outside) = (&world.nodes[0], &world.outside);
    let pod = node.run("pod");
    let chain = |interface, config: serde_json::Value| {
        node.cni(&config, |network| {
            network.interface = interface;
            succeeded(network.add(&pod.pod))
        })
    };
    let folder = tempfile::tempdir().expect("a folder");
    chain(
        "eth0",
        json!({"type": "tuning", "mac": "02:00:5e:00:00:07", "dataDir": folder.path(), "prevResult": pod.result}),
    );
    let second = chain("net1", json!({"name": "storage", "ip_stack": "ipv4"}));
    script(
        &pod,
        "route del default; route add default via 169.254.1.1 dev net1",
    );
    succeeded(node.check(&pod));
    script(
        &pod,
        "route del default; route add default via 169.254.1.1 dev eth0",
    );
    chain("net1", json!({"type": "sbr", "prevResult": second}));
    for address in given(&second).iter().chain(&pod.addresses) {
        talk(outside, &pod, (*address, PORT));
    }
    let (launcher, guest) = (node.run("launcher"), Namespace::new("guest"));
    ip(&launcher, &format!("link set eth0 netns {}", guest.name()));
    sysctl(&guest, "ipv6/conf/eth0/accept_dad=0");
    let [ipv4, ipv6] = launcher.addresses[..] else {
        panic!("both families")
    };
    script(
        &guest,
        &format!(
            "link set eth0 address 02:00:5e:00:00:08 up; addr add {ipv4} dev eth0; addr add {ipv6} dev eth0; route add 169.254.1.1 dev eth0; \
         route add default via 169.254.1.1; route add default via fe80::1 dev eth0"
        ),
    );
    for address in addresses(outside)
        .into_iter()
        .filter(|ip| !ip.to_string().starts_with("198."))
    {
        talk(&guest, outside, (address, PORT));
    }
}
