//! The way on which packets from announced addresses leave.

use berth_cni_tests::admin::{patience, until, until_within};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::office::{ROUTER, node_number, on_lan};
use berth_cni_tests::paths::overlay::{script, sysctl};
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, talk};
use berth_cni_tests::paths::router::{Daemon, Peering, ROUTER_ASN, Router};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::berthctl::warnings;
use berth_testkit::namespace::Namespace;
use berth_testkit::repetitions;
use berth_testkit::shell::run;
use serde_json::json;

use super::routes::office;
use crate::faults::is_reported;

const HOST_PORT: u16 = 8_443;
pub const DMZ_ROUTER: [&str; 2] = ["198.51.100.1", "fd00:51::1"];

fn nft(host: &Namespace, rules: &str) {
    host.inside(|| run("nft", &[rules]));
}

/// It checks sources, tracks connections, and neither answers pings nor redirects.
pub fn make_firewall(router: &Namespace) {
    nft(
        router,
        "table inet firewall { chain forward { type filter hook forward priority 0; \
         fib saddr . iif oif missing drop; ct state invalid drop; }; chain output { type filter hook output priority 0; \
         icmp type { echo-reply, redirect } drop; icmpv6 type { echo-reply, nd-redirect } drop; }; }",
    );
}

/// Gives a host a second card on the switch's bridge "dmz". Its port there is "dmzNUMBER".
pub fn plug_into_dmz(world: &World, host: &Namespace, link: &str, number: u8) {
    sysctl(
        host,
        "ipv6/conf/default/accept_dad=0 ipv4/conf/default/rp_filter=1",
    );
    let veth = format!(
        "link add dmz{number} up master dmz type veth peer name {link} netns {}",
        host.name()
    );
    ip(world.switch(), &veth);
    script(
        host,
        &format!(
            "addr add 198.51.100.{number}/24 dev {link}; addr add fd00:51::{number}/64 dev {link} nodad; link set {link} up"
        ),
    );
}

/// In both directions and families, and each sees the other's own address.
fn assert_talks(host: &Namespace, pod: &Running) {
    for (&own, other) in pod.addresses.iter().zip(addresses(host)) {
        assert_eq!(talk(pod, host, (other, PORT)), own);
        assert_eq!(talk(host, pod, (own, PORT)), other);
    }
}

/// Of both families.
fn wait_for_routers(node: &Node, wanted: &[&str]) {
    until_within(
        patience() * 2,
        &format!("the routers are {wanted:?}"),
        || {
            let list = |family| {
                ip(
                    &node.namespace,
                    &format!("{family} route show table all proto 96 default"),
                )
            };
            let routes = ["-4", "-6"].map(list).concat();
            let routers = routes
                .split("via ")
                .skip(1)
                .filter_map(|rest| rest.split(' ').next());
            // The rules follow their routes.
            let rules = ["-4 rule", "-6 rule"]
                .map(|list| ip(&node.namespace, list))
                .concat();
            let mut tables = routes
                .split("table ")
                .skip(1)
                .filter_map(|rest| rest.split(' ').next());
            routers.eq(wanted.iter().copied()) && tables.all(|table| rules.contains(table))
        },
    );
}

fn wait_for_bird(world: &World, pod: &Running) {
    for (family, address) in ["-4", "-6"].iter().zip(&pod.addresses) {
        until("the router has a route", || {
            ip(
                &world.outside,
                &format!("{family} route show match {address}"),
            )
            .contains("via")
        });
    }
}

fn is_warned(world: &World, text: &str) -> bool {
    let all = world
        .outside
        .inside(|| warnings(&world.cluster.endpoints()));
    all.iter().any(|line| line.contains(text))
}

/// Two nodes with a second link, and on the first a pod in a range of that link, with a host port.
fn dmz(mode: &str) -> (World, Running) {
    let world = office(mode, 2);
    ip(
        world.switch(),
        "link add dmz up type bridge mcast_snooping 0",
    );
    plug_into_dmz(&world, &world.outside, "dmz", ROUTER);
    make_firewall(&world.outside);
    for (at, node) in world.nodes.iter().enumerate() {
        sysctl(&node.namespace, "ipv4/conf/all/rp_filter=1");
        plug_into_dmz(&world, &node.namespace, "dmz", node_number(at));
    }
    world.berthctl("vswitch create dmz --zone cn-hangzhou-i --cidr 198.51.100.128/28 --ipv6-cidr fd00:51::80/124 --announce link");
    let keys = json!({"ipam": {"vswitch": "dmz"}, "runtimeConfig": {"portMappings": [{"hostPort": HOST_PORT, "containerPort": PORT}]}});
    let pod = world.nodes[0].run_with(Pod::new("sip"), &keys);
    (world, pod)
}

fn name_router(world: &World) {
    let [ipv4, ipv6] = DMZ_ROUTER;
    world.berthctl(&format!("vswitch set dmz --router {ipv4} --router {ipv6}"));
    world
        .nodes
        .iter()
        .for_each(|node| wait_for_routers(node, &DMZ_ROUTER));
}

fn the_cluster_stays_reachable(world: &World, pod: &Running) {
    for (at, node) in world.nodes.iter().enumerate() {
        let web = node.run(&format!("web-{at}"));
        assert_talks(&web, pod);
        if all_nodes_have_v2() && at == 0 {
            assert!(node.carries_fast(&connect(pod, &web, (web.addresses[0], PORT))));
        }
        for (family, service) in ["10.96.0.1:443", "[fd00:96::1]:443"]
            .into_iter()
            .enumerate()
        {
            let service = service.parse().expect("an address");
            world.nodes[0].serve(service, on_lan(node_number(at))[family], false);
            talk(pod, &node.namespace, service);
            talk(&node.namespace, pod, (pod.addresses[family], PORT));
        }
    }
    for node in on_lan(node_number(0)) {
        talk(world.far(), pod, (node, HOST_PORT));
    }
}

/// Promise: with a named router, a pod on a second link talks through a firewall to far hosts and the nodes' LAN, and directly to its own
/// link and the cluster. Translated connections keep the node's way.
#[test]
pub fn packets_leave_by_the_named_router() {
    with_vxlan(|| {
        let first = usize::from(all_nodes_have_v2());
        for mode in ["routed", "vxlan", "direct"]
            .into_iter()
            .cycle()
            .skip(first)
            .take(repetitions(1, 3))
        {
            let (world, pod) = dmz(mode);
            assert!(is_cut_off(world.far(), &pod, pod.addresses[0]), "control");
            name_router(&world);
            let phone = Namespace::new("phone");
            plug_into_dmz(&world, &phone, "eth0", 30);
            for host in [world.far(), &world.lan_host("desk", 30), &phone] {
                assert_talks(host, &pod);
            }
            the_cluster_stays_reachable(&world, &pod);

            world.berthctl("vswitch set dmz --masquerade true");
            until("the node follows", || {
                let node = &world.nodes[0];
                node.nft("list table inet berth-egress")
                    .contains("ct state")
                    && node
                        .nft("list chain inet berth source")
                        .contains("198.51.100.128/28")
            });
            for (family, far) in addresses(world.far()).into_iter().enumerate() {
                assert_eq!(
                    talk(&pod, world.far(), (far, PORT)),
                    on_lan(node_number(0))[family]
                );
                assert_eq!(talk(world.far(), &pod, (pod.addresses[family], PORT)), far);
            }
        }
    });
}

/// Promise: `check` names a missing router, a silent one, and a rule that cuts pods off, each only while it lasts. The routes follow the
/// router's answers, and a clean-up removes them when their pod has ended.
#[test]
fn a_wrong_way_is_reported() {
    with_vxlan(|| {
        let (mut world, pod) = dmz("vxlan");
        let node = &world.nodes[0];
        let _web = world.nodes[1].run("web");
        until("it warns", || is_warned(&world, "default route on eth0"));
        script(
            &node.namespace,
            "route add default via 198.51.100.1 table 100; rule add from 198.51.100.0/24 lookup 100",
        );
        name_router(&world);
        until("the rule is named", || {
            is_reported(&world, &["routing rule 969"])
        });
        until("the warning ends", || !is_warned(&world, "default route"));
        script(
            &node.namespace,
            "rule del priority 969; rule add priority 2000 from 198.51.100.0/24 lookup 100",
        );

        ip(world.switch(), "link set dmz1 nomaster");
        wait_for_routers(node, &[]);
        until("it warns", || is_warned(&world, "does not answer ARP"));
        assert!(!is_reported(&world, &["routing rule"]));
        ip(&node.namespace, "rule del priority 2000");
        ip(world.switch(), "link set dmz1 master dmz");
        wait_for_routers(node, &DMZ_ROUTER);
        assert_talks(world.far(), &pod);
        until("the warning ends", || !is_warned(&world, "RouterSilent"));

        world.nodes[0].agent.stop();
        let node = &world.nodes[0];
        let clean_up = || {
            let mut command = node.agent.clean_up(&node.agent.state());
            assert!(
                node.namespace
                    .inside(|| command.status())
                    .expect("it runs")
                    .success()
            );
        };
        clean_up();
        assert_talks(world.far(), &pod);
        ip(&pod, "link del eth0");
        clean_up();
        let left = node.state().concat();
        assert!(
            !left.contains(" 9710") && !left.contains("egress"),
            "{left}"
        );
    });
}

/// Promise: with iBGP, `check` warns that the LAN is answered past its router, until that is named. A floating address on another node
/// stays reachable then, although that node answers past the router.
#[test]
fn only_the_lans_other_hosts_need_the_router() {
    with_vxlan(|| {
        let world = office("vxlan", 2);
        let peering = Peering {
            nodes_asn: ROUTER_ASN,
            ..Peering::EXTERNAL
        };
        let _router = Router::start(&world, &world.outside, Daemon::Bird, peering);
        make_firewall(&world.outside);
        world.berthctl("vswitch set pods --announce bgp");
        peering.set(&world, "");
        let node = &world.nodes[0];
        let pod = node.run("web");
        until("it warns", || is_warned(&world, "directly to the hosts of"));

        let holder = &world.nodes[1].namespace;
        script(
            holder,
            "addr add 192.168.50.5/32 dev eth0; addr add fd00:50::5/128 dev eth0 nodad preferred_lft 0",
        );
        let desk = world.lan_host("desk", 30);
        for (floating, other) in on_lan(5).into_iter().zip(on_lan(30)) {
            talk(&node.namespace, holder, (floating, PORT));
            talk(&node.namespace, &desk, (other, PORT));
        }
        world.berthctl("vswitch set pods --router 192.168.50.1 --router fd00:50::1");
        wait_for_routers(node, &["192.168.50.1", "fd00:50::1"]);
        wait_for_bird(&world, &pod);
        assert_talks(&desk, &pod);
        for floating in on_lan(5) {
            talk(&pod, holder, (floating, PORT));
        }
        until("the warning ends", || !is_warned(&world, "default route"));
    });
}

/// Promise: an eBGP peer that tracks connections sees both directions between the LAN and a pod, also through another node and after a
/// restart. Several peers share the packets, and one that falls silent is left out.
#[test]
fn packets_leave_by_the_bgp_peers() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        let peering = Peering::EXTERNAL;
        let _router = Router::start(&world, &world.outside, Daemon::Bird, peering);
        make_firewall(&world.outside);
        world.berthctl("vswitch set pods --announce bgp");
        peering.set(&world, "");
        let desk = world.lan_host("desk", 30);
        let pods = [0, 1].map(|at| world.nodes[at].run(&format!("web-{at}")));
        for (node, pod) in world.nodes.iter().zip(&pods) {
            wait_for_routers(node, &["192.168.50.1", "fd00:50::1"]);
            wait_for_bird(&world, pod);
            assert_talks(&desk, pod);
        }
        assert!(!is_warned(&world, "default route"));

        let node = &mut world.nodes[0];
        let rules = ip(&node.namespace, "rule");
        node.agent.kill();
        node.nft("delete table inet berth-egress");
        node.restart_agent();
        until("the new agent has made a round", || {
            assert_eq!(ip(&node.namespace, "rule"), rules);
            node.nft("list tables").contains("berth-egress")
        });
        assert_talks(&desk, &pods[0]);

        let switches = [2, 3].map(|number| {
            let host = world.lan_host("switch", number);
            let router = Router::start(&world, &host, Daemon::Bird, peering);
            world.berthctl(&format!(
                "bgp set switch-{number} --my-asn {} --peer-asn {ROUTER_ASN} --peer-address {}",
                peering.nodes_asn,
                peering.address(number)
            ));
            (router, host)
        });
        world.berthctl("bgp delete office");
        wait_for_routers(&world.nodes[0], &["192.168.50.2", "192.168.50.3"]);
        ip(&switches[0].1, "link set eth0 down");
        wait_for_routers(&world.nodes[0], &["192.168.50.3"]);
    });
}
