//! Which calls of a selected pod get an egress claim's address.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, pod};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::office::{LAN_RANGE, ROUTER, node_number, on_lan};
use berth_cni_tests::paths::overlay::{script, sysctl};
use berth_cni_tests::paths::packets::{
    PORT, connect, is_cut_off, listen, receive, round_trip, talk,
};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::{is_inside, load, load_vxlan, with_vxlan};
use berth_proto::v1::EgressSpec;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::Signal;

use super::{guarded_office, seen_as, udp_socket};
use crate::outside::routes::office;
use crate::outside::way_out::plug_into_dmz;
use crate::restore::start_until;

/// The number of the floating address on the office's LAN.
const FLOATING: u8 = 100;
/// The number of the database in the second network.
const DATABASE: u8 = 9;
const REJECT_MODULES: [&str; 3] = ["nft_reject_inet", "nft_reject_ipv4", "nft_reject_ipv6"];

/// Returns a host's addresses in the second network, IPv4 first.
fn in_dmz(number: u8) -> [IpAddr; 2] {
    let texts = [format!("198.51.100.{number}"), format!("fd00:51::{number}")];
    texts.map(|text| text.parse().expect("an address"))
}

/// Gives the router and all nodes a second card, and returns a database in that network.
fn add_second_network(world: &World) -> Namespace {
    ip(
        world.switch(),
        "link add dmz up type bridge mcast_snooping 0",
    );
    plug_into_dmz(world, &world.outside, "eth1", ROUTER);
    for (at, node) in world.nodes.iter().enumerate() {
        plug_into_dmz(world, &node.namespace, "eth1", node_number(at));
    }
    let database = Namespace::new("database");
    plug_into_dmz(world, &database, "eth0", DATABASE);
    for router in in_dmz(ROUTER) {
        ip(&database, &format!("route add default via {router}"));
    }
    database
}

fn add_floating_address(host: &Namespace) {
    let [ipv4, ipv6] = on_lan(FLOATING);
    let lines =
        format!("addr add {ipv4}/32 dev eth0; addr add {ipv6}/128 dev eth0 nodad preferred_lft 0");
    script(host, &lines);
}

/// Returns the source that `host` sees at each of its addresses `to`.
fn sources(pod: &Namespace, host: &Namespace, to: [IpAddr; 2]) -> [IpAddr; 2] {
    to.map(|address| talk(pod, host, (address, PORT)))
}

/// Waits until `host` sees the source `wanted` at its address `to`, and then exchanges data with it.
/// The wait only opens connections, because the change of source may cut an open one.
fn wait_for_source(pod: &Namespace, host: &Namespace, to: IpAddr, wanted: IpAddr) {
    until(&format!("{to} sees the source {wanted}"), || {
        let (_client, server) = connect(pod, host, (to, PORT));
        let peer = server.peer_addr();
        peer.is_ok_and(|peer| peer.ip().to_canonical() == wanted)
    });
    assert_eq!(talk(pod, host, (to, PORT)), wanted);
}

fn wait_for_sources(pod: &Namespace, host: &Namespace, to: [IpAddr; 2], wanted: &[IpAddr]) {
    for family in 0..2 {
        wait_for_source(pod, host, to[family], wanted[family]);
    }
}

fn texts(networks: &[&str]) -> Vec<String> {
    networks.iter().map(ToString::to_string).collect()
}

fn explain(world: &World) -> String {
    world.berthctl("explain shop/billing").to_string()
}

/// Promise: a selected pod calls other nodes' floating addresses and second cards, connected
/// networks and excepted hosts like an unselected pod, and `explain` says so. The LAN, hosts behind
/// any gateway and named hosts see the claim's address (control). A new leader keeps the addresses
/// of a silent node.
#[test]
fn only_calls_to_the_outside_are_translated() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        let database = add_second_network(&world);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let billing = kubernetes.run(&world, 0, "billing", SELECTED);
        let open = connect(&billing, &database, (in_dmz(DATABASE)[0], PORT));
        let shared = kubernetes.set_egress(CLAIM, spec());
        kubernetes.wait_for_egress(&["billing"]);
        round_trip(&open, &mut [0]);

        let own_on_lan = on_lan(node_number(0));
        let own_in_dmz = in_dmz(node_number(0));
        let peer = Namespace::existing(world.nodes[1].namespace.name().to_owned());
        add_floating_address(&peer);
        assert_eq!(sources(&billing, &peer, on_lan(FLOATING)), own_on_lan);
        assert_eq!(sources(&billing, &database, in_dmz(DATABASE)), own_in_dmz);
        let neighbour = world.lan_host("neighbour", 50);
        assert_eq!(sources(&billing, &neighbour, on_lan(50)), shared[..]);
        for (partner, gateway) in world.partner().iter().zip(in_dmz(ROUTER)) {
            let route = format!("route add {} via {gateway}", partner.ip());
            ip(&world.nodes[0].namespace, &route);
        }
        sysctl(&world.outside, "ipv4/conf/eth1/rp_filter=0");
        assert_eq!(seen_as(&world, &billing), shared);
        let explained = explain(&world);
        for sentence in [
            format!("Outside hosts except 198.51.100.0/24 see {}", shared[0]),
            "The hosts in 198.51.100.0/24 see the address of node node-1".into(),
        ] {
            assert!(explained.contains(&sentence), "{explained}");
        }

        let changed = EgressSpec {
            destinations: texts(&["0.0.0.0/0", "::/0", "198.51.100.0/24", "fd00:51::/64"]),
            except: texts(&["192.168.50.50", "fd00:50::32"]),
            ..spec()
        };
        kubernetes.set_egress(CLAIM, changed);
        kubernetes.wait_for_egress(&["billing"]);
        assert_eq!(sources(&billing, &database, in_dmz(DATABASE)), shared[..]);
        assert_eq!(sources(&billing, &peer, in_dmz(node_number(1))), own_in_dmz);
        assert_eq!(sources(&billing, &neighbour, on_lan(50)), own_on_lan);
        assert_eq!(seen_as(&world, &billing), shared);

        // A newer claim gets only the hosts that the older one leaves out.
        let newer = kubernetes.set_egress("default/shop/egress=rest", spec());
        wait_for_sources(&billing, &neighbour, on_lan(50), &newer);
        assert_eq!(seen_as(&world, &billing), shared);
        let sentence = format!("The hosts in 192.168.50.50/32 see {}", newer[0]);
        until("explain names the newer claim", || {
            explain(&world).contains(&sentence)
        });
        let explained = explain(&world);
        assert!(!explained.contains("address of node"), "{explained}");

        drop(kubernetes);
        world.nodes[1].agent.signal(Signal::STOP);
        let server = &mut world.cluster.members()[0];
        server.kill().expect("it ends");
        let restarted = world.outside.inside(|| server.restart());
        restarted.expect("it starts");
        let ready = world.outside.inside(|| world.cluster.wait_until_ready());
        ready.expect("it leads");
        let fact = pod(0, "billing", &[("app", SELECTED)]);
        let kubernetes = Kubernetes::start(&world, vec![fact]);
        kubernetes.set_egress(CLAIM, spec());
        wait_for_sources(&billing, &neighbour, on_lan(50), &shared);
        assert_eq!(sources(&billing, &peer, on_lan(FLOATING)), own_on_lan);
        world.nodes[1].agent.signal(Signal::CONT);

        // Once the address is on a host outside the cluster, calls to it are translated.
        let [floating, _] = on_lan(FLOATING);
        ip(&peer, &format!("addr del {floating}/32 dev eth0"));
        ip(&neighbour, &format!("addr add {floating}/32 dev eth0"));
        ip(
            &world.nodes[0].namespace,
            &format!("neigh flush to {floating}"),
        );
        wait_for_source(&billing, &neighbour, floating, shared[0]);
    });
}

/// Promise: calls to a connected network get the claim's address if the kernel sends them through a
/// gateway, because that route is preferred or the card has no carrier. A backup route through the
/// gateway changes nothing (control).
#[test]
fn a_connected_network_behind_a_gateway_is_translated() {
    with_vxlan(|| {
        let world = office("vxlan", 1);
        let database = add_second_network(&world);
        world.announce_on_link();
        let node = &world.nodes[0].namespace;
        let change_routes = |verb: &str, metric: u32| {
            for (network, router) in ["198.51.100.0/24", "fd00:51::/64"]
                .iter()
                .zip(on_lan(ROUTER))
            {
                // The metric 0 is the lowest in IPv4, but stands for 1024 in IPv6.
                let metric = metric + u32::from(router.is_ipv6());
                ip(
                    node,
                    &format!("route {verb} {network} via {router} metric {metric}"),
                );
            }
        };
        change_routes("prepend", 0);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let billing = kubernetes.run(&world, 0, "billing", SELECTED);
        assert_eq!(sources(&billing, &database, in_dmz(DATABASE)), shared[..]);

        change_routes("del", 0);
        change_routes("add", 500);
        let own = in_dmz(node_number(0));
        wait_for_sources(&billing, &database, in_dmz(DATABASE), &own);

        sysctl(
            node,
            "ipv4/conf/eth1/ignore_routes_with_linkdown=1 ipv6/conf/eth1/ignore_routes_with_linkdown=1",
        );
        let unplug = format!("link set dmz{} down", node_number(0));
        ip(world.switch(), &unplug);
        wait_for_sources(&billing, &database, in_dmz(DATABASE), &shared);
    });
}

/// Promise: `explain` does not state a claim's address for a pod whose node has not applied the
/// claim. It does once the node has (control).
#[test]
fn explain_states_only_what_the_node_has_applied() {
    with_vxlan(|| {
        let world = office("vxlan", 1);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let _billing = kubernetes.run(&world, 0, "billing", SELECTED);
        world.nodes[0].agent.signal(Signal::STOP);
        let shared = kubernetes.set_egress(CLAIM, spec());
        let explained = explain(&world);
        world.nodes[0].agent.signal(Signal::CONT);
        let sentence = "has not reported that it applies the claim";
        assert!(explained.contains(sentence), "{explained}");
        assert!(!explained.contains(&shared[0].to_string()), "{explained}");

        kubernetes.wait_for_egress(&["billing"]);
        let explained = explain(&world);
        assert!(explained.contains(&shared[0].to_string()), "{explained}");
    });
}

/// Promise: if the claim is announced on a second card that has a router of its own, the hosts on
/// that card see the claim's address. Calls to a node's floating address bypass that router, which
/// would drop them.
#[test]
fn the_announced_card_is_no_other_link() {
    with_vxlan(|| {
        let world = guarded_office(2);
        let database = add_second_network(&world);
        let peer = &world.nodes[1].namespace;
        add_floating_address(peer);
        let [ipv4, ipv6] = in_dmz(ROUTER);
        world.berthctl(&format!(
            "vswitch create public --zone public --cidr 198.51.100.128/26 --ipv6-cidr fd00:51::1:0/112 --announce link \
             --router {ipv4} --router {ipv6}"
        ));
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let billing = kubernetes.run(&world, 0, "billing", SELECTED);
        assert_eq!(seen_as(&world, &billing), shared);
        assert_eq!(sources(&billing, &database, in_dmz(DATABASE)), shared[..]);
        let own = on_lan(node_number(0));
        assert_eq!(sources(&billing, peer, on_lan(FLOATING)), own);
    });
}

/// Starts one node with a dual-stack pod whose claim has only an IPv4 address, and checks that the
/// partner sees that address.
fn start_ipv4_claim() -> (World, Kubernetes, Running) {
    let world = World::office(1, &["--network-policy=enforce"]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let [ipv4, _] = LAN_RANGE;
    world.berthctl(&format!(
        "vswitch create public --zone public --cidr {ipv4} --announce link"
    ));
    let shared = kubernetes.set_egress(CLAIM, spec());
    let billing = kubernetes.run(&world, 0, "billing", SELECTED);
    assert_eq!(talk(&billing, world.far(), world.partner()[0]), shared[0]);
    (world, kubernetes, billing)
}

fn assert_ipv6_is_refused(world: &World, pod: &Running) {
    let partner = world.partner()[1];
    // The partner listens, so only the node can refuse the call.
    let _listener = world.far().inside(listen);
    let called = pod.inside(|| TcpStream::connect_timeout(&partner, patience()));
    let error = called.expect_err("the call is refused");
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    let socket = udp_socket(pod, SocketAddr::new(pod.addresses[1], 0));
    socket.connect(partner).expect("a route");
    socket.send(&[7]).expect("sent");
    let error = receive(&socket, &mut [0]).expect_err("the call is refused");
    assert_eq!(error.kind(), ErrorKind::PermissionDenied);
}

/// Promise: TCP and UDP calls in a family that the claim lacks fail at once, unless `except` has
/// that family (control).
#[test]
fn a_call_in_a_missing_family_is_refused() {
    with_vxlan(|| {
        if is_inside() {
            load(&REJECT_MODULES);
        }
        let (world, kubernetes, billing) = start_ipv4_claim();
        assert_ipv6_is_refused(&world, &billing);
        let explained = explain(&world);
        assert!(explained.contains("add ::/0 to"), "{explained}");

        let except = texts(&["::/0"]);
        let shared = kubernetes.set_egress(CLAIM, EgressSpec { except, ..spec() });
        kubernetes.wait_for_egress(&["billing"]);
        let own = on_lan(node_number(0));
        assert_eq!(seen_as(&world, &billing), [shared[0], own[1]]);
    });
}

/// Promise: a claim works on a kernel that cannot reject packets, and calls in its missing family
/// are dropped. The remedy in the agent's log makes them fail at once.
///
/// This step runs in a virtual machine, before that loads modules on demand.
pub fn a_claim_works_without_reject() {
    load_vxlan();
    let (mut world, _kubernetes, billing) = start_ipv4_claim();
    assert!(is_cut_off(&billing, world.far(), world.partner()[1].ip()));
    let remedy = format!("modprobe -a {}", REJECT_MODULES.join(" "));
    assert!(world.nodes[0].agent.log().contains(&remedy));

    load(&REJECT_MODULES);
    world.nodes[0].agent.stop();
    start_until(&mut world, 0, "session is open");
    until("the table is written again", || {
        world.nodes[0].list_table("berth").contains("reject with")
    });
    assert_ipv6_is_refused(&world, &billing);
}
