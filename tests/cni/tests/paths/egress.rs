//! Egress claims, by real packets through a stateful firewall.

mod churn;
mod conflicts;
mod failover;
mod findings;
mod ports;
pub mod scope;

use std::net::{IpAddr, SocketAddr, UdpSocket};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, pod, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::office::{node_number, on_lan};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, receive, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::EgressSpec;
use berth_testkit::namespace::Namespace;
use serde_json::Value;

use crate::flows::truth::witness::datagram;
use crate::other_network::{MASQUERADING, other_pod};
use crate::outside::routes::office;
use crate::outside::way_out::make_firewall;

/// An office with this many nodes behind a firewall.
fn guarded_office(nodes: usize) -> World {
    let world = office("vxlan", nodes);
    make_firewall(&world.outside);
    world
}

/// The source that the partner sees in each family.
fn seen_as(world: &World, pod: &Namespace) -> Vec<IpAddr> {
    let partner = world.partner().into_iter();
    partner.map(|at| talk(pod, world.far(), at)).collect()
}

fn udp_socket(host: &Namespace, at: SocketAddr) -> UdpSocket {
    let socket = host.inside(|| UdpSocket::bind(at)).expect("a free port");
    socket
        .set_read_timeout(Some(patience()))
        .expect("a timeout");
    socket
}

/// Makes the nodes and the router remember silent UDP flows for an hour. The kernel's default is
/// 30 seconds, which can run out while a test waits on a busy machine.
fn keep_silent_udp_flows(world: &World) {
    let nodes = world.nodes.iter().map(|node| &node.namespace);
    for host in nodes.chain([&world.outside]) {
        sysctl(host, "netfilter/nf_conntrack_udp_timeout=3600");
        sysctl(host, "netfilter/nf_conntrack_udp_timeout_stream=3600");
    }
}

/// Promise: a selected pod on either of two nodes calls from the claim's address. Another pod calls
/// from its node's address (control).
pub fn calls_come_from_the_claims_address() {
    // The office has no firewall here, because Linux 5.10 rejects the firewall's rules.
    let mut world = office("vxlan", 2);
    let kubernetes = world.enforce();
    world.announce_on_link();
    let shared = kubernetes.set_egress(CLAIM, spec());
    let pods = [0, 1].map(|at| kubernetes.run(&world, at, &format!("billing-{at}"), SELECTED));
    kubernetes.wait_for_egress(&["billing-0", "billing-1"]);
    for pod in &pods {
        assert_eq!(seen_as(&world, pod), shared);
    }
    let other = kubernetes.run(&world, 0, "other", "web");
    assert_eq!(seen_as(&world, &other), on_lan(node_number(0)));
}

/// A fragmented datagram goes there and back, and a closed port is reported by ICMP.
fn assert_udp_works(world: &World, pod: &Running, family: usize) {
    let server = udp_socket(
        world.far(),
        SocketAddr::new(world.partner()[family].ip(), 0),
    );
    let client = udp_socket(pod, SocketAddr::new(pod.addresses[family], 0));
    client
        .connect(server.local_addr().expect("bound"))
        .expect("a route");
    let mut buffer = [7; 3_000];
    client.send(&buffer).expect("sent");
    let (_, source) = receive(&server, &mut buffer).expect("it arrives");
    client.set_nonblocking(true).expect("a socket");
    // With IPv6, the first answer only teaches the partner the overlay's MTU.
    until("the answer arrives", || {
        server.send_to(&buffer, source).expect("sent");
        client.recv(&mut buffer).is_ok_and(|bytes| bytes == 3_000)
    });
    drop(server);
    until("the port is unreachable", || {
        let sent = client.send(&[7]);
        sent.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    });
}

/// The node's rules, routes and tables that only egress claims need.
fn traces(node: &Node, shared: &[IpAddr]) -> Vec<String> {
    let mut words = Vec::from_iter(shared.iter().map(IpAddr::to_string));
    words.extend(["egress_".into(), "egress-ip".into(), "proto 94".into()]);
    let mut lines = node.state();
    lines.retain(|line| words.iter().any(|word| line.contains(word)));
    lines
}

/// Promise: selected pods on all nodes call from the claim's address from their first packet, with TCP, UDP, ping and path MTU discovery
/// in both families. Other pods (control), other destinations and calls within the cluster stay as they are, policies still judge, and a
/// deleted claim leaves nothing.
#[test]
pub fn selected_pods_share_the_address() {
    with_vxlan(|| {
        let mut world = guarded_office(3);
        let kubernetes = world.enforce();
        world.announce_on_link();
        let other = kubernetes.run(&world, 0, "other", "web");
        assert_eq!(traces(&world.nodes[0], &[]), [""; 0]);

        let shared = kubernetes.set_egress(CLAIM, spec());
        let pods = [0, 1, 2].map(|at| {
            let name = format!("billing-{at}");
            let fact = pod(at, &name, &[("app", SELECTED)]);
            kubernetes.report([fact]);
            let pod = world.nodes[at].add(Pod::new(&name), &Value::Null);
            let first = datagram(&pod, world.far(), world.partner()[0], &name);
            assert_eq!(first.client.ip(), shared[0]);
            pod
        });
        for pod in &pods {
            assert_eq!(seen_as(&world, pod), shared);
            for (family, partner) in world.partner().into_iter().enumerate() {
                assert_udp_works(&world, pod, family);
                assert!(pod.reaches(&partner.ip().to_string()));
                let inside = talk(pod, &other, (other.addresses[family], PORT));
                assert_eq!(inside, pod.addresses[family]);
            }
        }
        assert_eq!(seen_as(&world, &other), on_lan(node_number(0)));

        for network in ["203.0.113.2/32", "2001:db8:113::2/128"] {
            ip(
                &world.outside,
                &format!("route add {network} dev wan mtu lock 1300"),
            );
        }
        for pod in &pods {
            assert_eq!(seen_as(&world, pod), shared);
        }

        let neighbour = world.lan_host("neighbour", 50);
        let to_neighbour = (addresses(&neighbour)[0], PORT);
        assert_eq!(talk(&pods[1], &neighbour, to_neighbour), shared[0]);
        let limited = EgressSpec {
            destinations: vec!["203.0.113.0/24".into()],
            ..spec()
        };
        kubernetes.set_egress(CLAIM, limited);
        kubernetes.wait_for_egress(&["billing-0", "billing-1", "billing-2"]);
        let own = on_lan(node_number(1));
        assert_eq!(seen_as(&world, &pods[1]), [shared[0], own[1]]);
        assert_eq!(talk(&pods[1], &neighbour, to_neighbour), own[0]);

        let explained = world.berthctl("explain shop/billing-1").to_string();
        assert!(explained.contains(&shared[0].to_string()), "{explained}");
        assert_ne!(traces(&world.nodes[0], &shared), [""; 0], "control");

        kubernetes.report([policy("closed", SELECTED, None, Some(Vec::new()))]);
        until("the policy denies the call", || {
            is_cut_off(&pods[1], world.far(), world.partner()[0].ip())
        });
        kubernetes.report([policy("closed", "nobody", None, Some(Vec::new()))]);

        world.delete_egress_claim();
        for node in &world.nodes {
            until("the node has forgotten the claim", || {
                traces(node, &shared).is_empty() && !node.agent.state().join("egress").exists()
            });
        }
        assert_eq!(seen_as(&world, &pods[1]), own);
    });
}

/// Promise: beside a network that masquerades all pods, a selected pod has the claim's address outside, and its own towards that network.
/// Another pod has its node's (control).
#[test]
fn a_claim_works_beside_another_network() {
    with_vxlan(|| {
        let world = World::office(2, &["--beside-cidrs=10.244.0.0/16,fd00:244::/32"]);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let at = 1 - kubernetes.announcer(&world);
        world.nodes[at].nft(MASQUERADING);
        let foreign = other_pod(&world, &kubernetes, at, "foreign");
        let selected = kubernetes.run(&world, at, "billing", SELECTED);
        assert_eq!(seen_as(&world, &selected), shared);
        let inside = addresses(&foreign).into_iter();
        let inside = inside.map(|address| talk(&selected, &foreign, (address, PORT)));
        assert_eq!(Vec::from_iter(inside), selected.addresses);
        assert_eq!(seen_as(&world, &foreign), on_lan(node_number(at)));
    });
}
