//! Masquerading by subnet, plain routes through any node, and subnets that pods share with a LAN's hosts.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::num::NonZero;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{app, only, pod, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::office::{LAN_RANGE, node_number, on_lan};
use berth_cni_tests::paths::overlay::{machine, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, receive, talk};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip, variants};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::PolicyPeer;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with};
use serde_json::json;

use crate::bad_input::assert_refused;
use crate::fast_path::life::exchange;

const MODES: [&str; 3] = ["vxlan", "direct", "routed"];
pub const UDP: u32 = 17;
const GRE: u32 = 47;
const SCTP: u32 = 132;

/// Its nodes masquerade, and drop invalid packets as kube-proxy does.
pub fn office(mode: &str, nodes: usize) -> World {
    let mut world = World::office(0, &[]);
    for at in 0..nodes {
        let host = world.lan_host("node", node_number(at));
        join(&mut world, mode, host);
    }
    world
}

pub fn join(world: &mut World, mode: &str, host: Namespace) {
    // A new namespace inherits it from the machine.
    sysctl(&host, "ipv4/ip_forward=0");
    // The tests' SCTP packets belong to no association.
    let rules = "table inet proxy { chain forward { type filter hook forward priority 0; \
        meta l4proto sctp oifname \"berth*\" accept; meta l4proto sctp iifname \"berth*\" accept; ct state invalid drop; }; }";
    host.inside(|| run("nft", &[rules]));
    if mode == "routed" {
        world.join_overlay(host, &["--pod-cidr", &POD_CIDRS.join(",")]);
        world.nodes.last_mut().expect("it has joined").keys["mode"] = json!(mode);
    } else {
        for program in ["iptables", "ip6tables"] {
            host.inside(|| run(program, &["-P", "FORWARD", "DROP"]));
        }
        world.join_overlay(host, &["--overlay", mode]);
    }
}

pub fn route_through(world: &World, cidrs: [&str; 2], at: usize) {
    for (cidr, node) in cidrs.iter().zip(on_lan(node_number(at))) {
        ip(&world.outside, &format!("route replace {cidr} via {node}"));
    }
}

/// A raw socket for any protocol but UDP.
pub fn socket(host: &Namespace, family: usize, protocol: u32) -> UdpSocket {
    let own = SocketAddr::new(addresses(host)[family], 0);
    let kind = if protocol == UDP {
        SocketType::DGRAM
    } else {
        SocketType::RAW
    };
    let family = [AddressFamily::INET, AddressFamily::INET6][family];
    let protocol = NonZero::new(protocol).map(Protocol::from_raw);
    let socket = host
        .inside(|| socket_with(family, kind, SocketFlags::CLOEXEC, protocol))
        .expect("a socket");
    rustix::net::bind(&socket, &own).expect("it has the address");
    let socket = UdpSocket::from(socket);
    socket
        .set_read_timeout(Some(Duration::from_millis(50)))
        .expect("a timeout");
    socket
}

/// Sends one datagram of this size. None = it has not arrived.
fn source_of(sender: &UdpSocket, receiver: &UdpSocket, bytes: usize) -> Option<IpAddr> {
    let (to, mut data) = (receiver.local_addr().expect("bound"), vec![0; bytes]);
    sender.send_to(&data, to).ok()?;
    let (size, from) = receive(receiver, &mut data).ok()?;
    (size == bytes).then_some(from.ip())
}

pub fn wait_for_source(sender: &UdpSocket, receiver: &UdpSocket, bytes: usize, source: IpAddr) {
    until(
        &format!("{bytes} bytes reach {receiver:?} from {source}"),
        || source_of(sender, receiver, bytes) == Some(source),
    );
}

/// In both families, `to` comes to see `from` under the addresses of `seen_as`.
pub fn wait_until_seen(from: &Namespace, to: &Namespace, seen_as: &Namespace) {
    for (family, source) in addresses(seen_as).into_iter().enumerate() {
        // A new flow each time, because one that began too early may keep its translation.
        until(
            &format!("{} gets a datagram from {source}", to.name()),
            || source_of(&socket(from, family, UDP), &socket(to, family, UDP), 1) == Some(source),
        );
        let at = (addresses(to)[family], PORT);
        until(&format!("{at:?} is called by {source}"), || {
            talk(from, to, at) == source
        });
    }
}

fn every_protocol_passes(namespace: &Namespace, other: &Namespace) {
    for (from, to) in [(namespace, other), (other, namespace)] {
        wait_until_seen(from, to, from);
        for (family, source) in addresses(from).into_iter().enumerate() {
            // The first fills the LAN's MTU, and the second needs fragments.
            for (protocol, bytes) in [(UDP, 1_452), (UDP, 5_000), (GRE, 64), (SCTP, 64)] {
                let [sender, receiver] = [from, to].map(|host| socket(host, family, protocol));
                wait_for_source(&sender, &receiver, bytes, source);
            }
            let target = addresses(to)[family].to_string();
            from.inside(|| run("ping", &["-n", "-c1", "-w100", &target]));
        }
    }
}

/// Promise: a route through a node that never had a pod carries every protocol with both ends' own addresses. Masquerading follows the
/// vSwitch under a running pod, which keeps its connections. Before that, the outside sees the node (control).
#[test]
fn a_route_through_any_node_keeps_both_addresses() {
    with_vxlan(|| {
        for mode in variants(MODES) {
            let world = office(mode, 2);
            let (node, far, router) = (&world.nodes[0], world.far(), &world.outside);
            let db = node.run("db");
            route_through(&world, POD_CIDRS, 1);
            wait_until_seen(far, &db, far);
            wait_until_seen(&db, far, &node.namespace);
            let open = connect(&db, far, (addresses(far)[0], PORT));
            let [sender, receiver] = [&db, far].map(|host| socket(host, 0, UDP));
            wait_for_source(&sender, &receiver, 1, addresses(&node.namespace)[0]);

            world.berthctl("vswitch set pods --masquerade-exempt 203.0.113.0/24,2001:db8:113::/64");
            wait_for_source(&sender, &receiver, 1, db.addresses[0]);
            every_protocol_passes(far, &db);
            wait_until_seen(&db, router, &node.namespace);
            world.berthctl("vswitch set pods --masquerade false");
            wait_until_seen(&db, router, &db);
            exchange(&open);
        }
    });
}

/// Promise: a routed pod's agent without `--pod-cidr` follows the vSwitch, and masquerades again after a restart without servers. Without
/// its table it does not (control).
#[test]
fn masquerading_outlives_a_restart_without_servers() {
    let mut world = World::office(0, &[]);
    world.join_overlay(world.lan_host("node", node_number(0)), &[]);
    world.nodes[0].keys = json!({});
    route_through(&world, POD_CIDRS, 0);
    let db = world.nodes[0].run("db");
    world.berthctl("vswitch set pods --masquerade true --masquerade-exempt 198.18.0.0/24");
    wait_until_seen(&db, world.far(), &world.nodes[0].namespace);
    until("the settings are saved", || {
        let saved = std::fs::read(world.nodes[0].agent.state().join("cluster"));
        String::from_utf8_lossy(&saved.unwrap_or_default()).contains("198.18.0.0/24")
    });
    world.cut_off(0);
    world.nodes[0].agent.kill();
    world.nodes[0].nft("flush ruleset");
    wait_until_seen(&db, world.far(), &db);
    world.nodes[0].restart_agent();
    for (to, node) in addresses(world.far())
        .into_iter()
        .zip(on_lan(node_number(0)))
    {
        until("it masquerades again", || {
            world.nodes[0].nft("list ruleset").contains("masquerade")
                && talk(&db, world.far(), (to, PORT)) == node
        });
    }
}

/// Promise: a node that forwards a call to another node's pod masquerades it if the caller is on a
/// link that only this node has. A caller behind the router keeps its address (control).
#[test]
fn only_a_private_links_transit_is_masqueraded() {
    with_vxlan(|| {
        let world = office("vxlan", 2);
        let db = world.nodes[0].run("db");
        route_through(&world, POD_CIDRS, 1);
        wait_until_seen(world.far(), &db, world.far());
        let container = machine(&world.nodes[1].namespace, 7);
        let seen = talk(&container, &db, (db.addresses[0], PORT));
        assert_eq!(seen, on_lan(node_number(1))[0]);
    });
}

pub fn create_vswitch(world: &World, [ipv4, ipv6]: [&str; 2], flags: &str) {
    world.berthctl(&format!(
        "vswitch create office --zone cn-hangzhou-i --cidr {ipv4} --ipv6-cidr {ipv6} {flags}"
    ));
}

pub fn run_in(node: &Node, vswitch: &str, name: &str) -> Running {
    node.run_with(Pod::new(name), &json!({"ipam": {"vswitch": vswitch}}))
}

/// Promise: pods take addresses from a range of the nodes' LAN, or from all of it. Its other hosts stay reachable and see masqueraded pods
/// as their node, while pods see each other's addresses, also through a Service.
#[test]
pub fn pods_share_the_lan_with_its_hosts() {
    let whole = (
        ["192.168.50.0/24", "fd00:50::/64"],
        "192.168.50.2-192.168.50.200,fd00:50::2-fd00:50::c8",
    );
    let range = (LAN_RANGE, "192.168.50.190,fd00:50::be");
    with_vxlan(|| {
        for (mode, (cidrs, hosts)) in MODES.into_iter().zip([whole, range, range]) {
            let world = office(mode, 2);
            let nas = world.lan_host("nas", 190);
            create_vswitch(&world, cidrs, &format!("--announce link --exclude {hosts}"));
            let [here, there] = [0, 1].map(|at| &world.nodes[at]);
            let web = run_in(there, "pods", "web");
            // These flows begin while the address is no pod's, so they are masqueraded at first.
            let early = socket(&web, 0, UDP);
            let first_free = [129, 130, 201].map(|number| on_lan(number)[0]);
            for address in first_free {
                drop(early.send_to(&[0; 2], (address, PORT)));
            }
            let db = run_in(here, "office", "db");
            assert!(first_free.contains(&db.addresses[0]));
            let late = db
                .inside(|| UdpSocket::bind((db.addresses[0], PORT)))
                .expect("a port");
            late.set_read_timeout(early.read_timeout().expect("it has one"))
                .expect("a timeout");
            wait_for_source(&early, &late, 1, web.addresses[0]);
            for other in [&web, &nas, &there.namespace] {
                wait_until_seen(&db, other, &db);
                wait_until_seen(other, &db, other);
            }
            wait_until_seen(&there.namespace, &nas, &there.namespace);
            wait_until_seen(&web, &nas, &there.namespace);
            let service = SocketAddr::from(([172, 16, 0, 1], 80));
            for (backend, seen_as) in [(&*db, &*web), (&nas, &there.namespace)] {
                there.serve(service, addresses(backend)[0], true);
                until("the Service keeps only a pod's caller", || {
                    talk(&web, backend, service) == addresses(seen_as)[0]
                });
            }
            let node_port = SocketAddr::new(addresses(&there.namespace)[0], 30_080);
            there.serve(node_port, db.addresses[0], true);
            talk(&nas, &db, node_port);
            ip(
                &world.outside,
                &format!("route add {} via {}", db.addresses[0], node_port.ip()),
            );
            wait_until_seen(world.far(), &db, world.far());
        }
    });
}

/// Promise: a node behind a router reaches the hosts of a LAN's range, also without settings, and passes no unused address's packets
/// back. An `ipBlock` judges the true caller, and not the node by which it came (control).
#[test]
fn a_node_behind_a_router_shares_the_range() {
    with_vxlan(|| {
        let mut world = office("vxlan", 1);
        let host = machine(&world.outside, 2);
        script(
            &world.outside,
            "addr del 10.79.2.1/24 dev port2; addr add 192.168.60.1/24 dev port2",
        );
        script(
            &host,
            "addr del 10.79.2.2/24 dev eth0; addr add 192.168.60.2/24 dev eth0; route replace default via 192.168.60.1",
        );
        join(&mut world, "vxlan", host);
        world.nodes[1]
            .agent
            .set_option("--pod-cidr", &LAN_RANGE.join(","));
        let kubernetes = world.enforce();
        let block = |cidr: &str| PolicyPeer {
            cidr: cidr.into(),
            ..PolicyPeer::default()
        };
        kubernetes.report([
            pod(0, "early", &[]),
            pod(0, "db", &[("app", "db")]),
            pod(1, "web", &[("app", "web")]),
            policy(
                "db",
                "db",
                only([app("web"), block("203.0.113.2/32")]),
                None,
            ),
        ]);
        let (nas, [near, remote]) = (
            world.lan_host("nas", 190),
            [0, 1].map(|at| &world.nodes[at]),
        );
        create_vswitch(&world, LAN_RANGE, "--exclude 192.168.50.190,fd00:50::be");
        let web = run_in(remote, "pods", "web");
        let early = near.cni(&json!({"ipam": {"vswitch": "office"}}), |network| {
            network.add(&Pod::new("early"))
        });
        assert_refused(early, 7, &["--announce link"]);
        wait_until_seen(&web, &nas, &remote.namespace);

        world.berthctl("vswitch set office --masquerade false");
        let db = run_in(near, "office", "db");
        wait_until_seen(&web, &db, &web);
        let (address, unused) = (db.addresses[0], on_lan(189)[0]);
        script(
            &world.outside,
            &format!("route add {address} via 192.168.60.2; route add {unused} via 192.168.60.2"),
        );
        assert_eq!(
            talk(world.far(), &db, (address, PORT)),
            addresses(world.far())[0]
        );
        until("the node itself is denied", || {
            is_cut_off(&remote.namespace, &db, address)
        });
        let sender = socket(world.far(), 0, UDP);
        until("the node drops what would loop", || {
            drop(sender.send_to(&[1], (unused, PORT)));
            let rules = remote.nft("list chain inet berth-overlay transit");
            rules
                .lines()
                .any(|rule| rule.contains(" drop") && !rule.contains("packets 0 "))
        });
    });
}
