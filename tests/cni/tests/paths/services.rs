//! Services at the socket, with `--replace-kube-proxy off`. No node has kube-proxy's rules, unless
//! a test writes one to show that it takes over.

mod beside_kube_proxy;
pub mod expiry;
pub mod life;
pub mod own_eni;
mod pages;
pub mod resets;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, node_with};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::PORT;
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, addresses};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{ServiceEndpoint, ServiceFact};
use berth_testkit::namespace::Namespace;

/// The number of the Service "web".
const WEB: u16 = 2;
const NODE_PORT: u16 = 30_080;
/// So many calls miss one of two backends once in 2^39 tries.
const CALLS: usize = 40;

/// Two nodes, with a client and the backend "near" on the first, and "far" on the second.
fn cluster() -> (World, Kubernetes, Running, [Backend; 2]) {
    let mut world = World::routed(2);
    let kubernetes = world.translate();
    let backends = [(0, "near"), (1, "far")].map(|(at, name)| Backend::start(&world, at, name));
    let client = world.nodes[0].run("client");
    assert!(is_translated(&client), "as soon as its ADD has returned");
    wait_for_fast_path(&world, &[&client, &backends[0].pod, &backends[1].pod]);
    (world, kubernetes, client, backends)
}

/// A link drops packets for a moment while it gets its tc programs, and a test that counts every datagram must not see that.
fn wait_for_fast_path(world: &World, pods: &[&Running]) {
    for pod in pods {
        let line = format!("/{}  {}  fast", pod.pod.name, pod.addresses[0]);
        until(&line, || {
            world
                .nodes
                .iter()
                .any(|node| node.is_fast(pod) && node.inspect().contains(&line))
        });
    }
}

/// Returns when all nodes have applied the facts, as a Service that is reported after them shows.
fn apply(world: &World, kubernetes: &Kubernetes, facts: impl IntoIterator<Item = Report>) {
    let marker = Report::Service(service("marker", 999));
    kubernetes.report(facts);
    for (fact, exists) in [(marker.clone(), true), (gone(marker), false)] {
        kubernetes.report([fact]);
        for node in &world.nodes {
            until("the node has the update", || {
                if is_translated(&node.namespace) {
                    is_refused(&node.namespace, frontends(999)[0]) == exists
                } else {
                    node.inspect().contains("shop/marker") == exists
                }
            });
        }
    }
}

fn web() -> ServiceFact {
    service("web", WEB)
}

/// Who answers many new connections: "far near".
#[track_caller]
pub fn answerers(from: &Namespace, at: SocketAddr) -> String {
    let answers = (0..CALLS).map(|_| ask(from, at).expect("an answer").backend);
    Vec::from_iter(BTreeSet::from_iter(answers)).join(" ")
}

/// IPv4, IPv6, and IPv4 by an IPv6 socket.
fn in_every_form(at: [SocketAddr; 2]) -> [SocketAddr; 3] {
    let IpAddr::V4(ipv4) = at[0].ip() else {
        panic!("IPv4 comes first")
    };
    [at[0], at[1], (ipv4.to_ipv6_mapped(), at[0].port()).into()]
}

pub fn connected(from: &Namespace, at: SocketAddr) -> UdpSocket {
    let socket = udp_socket(from, at);
    socket.connect(at).expect("it has a backend");
    socket
}

/// By TCP, and by UDP connected or not, the answer seems to come from what was dialed. Returns the caller's address at the backend.
#[track_caller]
fn answers_every_socket(from: &Namespace, at: SocketAddr) -> IpAddr {
    // The first packet to a new pod may be lost to neighbour discovery.
    until("the Service answers", || ask(from, at).is_ok());
    let socket = connected(from, at);
    assert_eq!(socket.peer_addr().expect("connected"), at);
    let answers = [
        ask(from, at),
        ask_by_udp(&socket, None),
        ask_by_udp(&socket, Some(at)),
        ask_by_udp(&udp_socket(from, at), Some(at)),
    ];
    let answers = answers.map(|answer| answer.expect("an answer"));
    assert!(
        answers.iter().all(|answer| answer.peer == at),
        "{answers:?}"
    );
    answers[0].caller
}

/// Promise: that of each step. The steps share a cluster, and each replaces the Service "web".
#[test]
fn calls_follow_their_service() {
    let (world, kubernetes, client, backends) = cluster();
    every_address_of_a_service_answers(&world, &kubernetes, &client, &backends);
    let callers = [&*client, &world.nodes[0].namespace];
    udp_leaves(&world, &kubernetes, callers, backends.each_ref());
    the_service_decides_who_answers(&world, &kubernetes, &client, &backends);
}

/// Promise: pods and nodes reach a Service by each of its addresses and with every kind of socket; nobody else is translated.
fn every_address_of_a_service_answers(
    world: &World,
    kubernetes: &Kubernetes,
    client: &Running,
    [near, far]: &[Backend; 2],
) {
    let node = &world.nodes[0].namespace;
    assert!(!is_translated(&world.outside));
    assert!(ask(client, frontends(WEB)[0]).is_err(), "no Service yet");

    let external: [IpAddr; 2] =
        ["198.51.100.7", "2001:db8::7"].map(|text| text.parse().expect("valid"));
    let mut fact = web();
    fact.external_ips = external.map(|address| address.to_string()).into();
    fact.ports
        .iter_mut()
        .for_each(|port| port.node_port = NODE_PORT.into());
    let slice = endpoints("web", [near.ready(), far.ready()]);
    apply(world, kubernetes, [Report::Service(fact.clone()), slice]);
    let node_ports =
        |host: &Namespace| [0, 1].map(|family| (addresses(host)[family], NODE_PORT).into());
    let all = [
        frontends(WEB),
        external.map(|address| (address, SERVICE_PORT).into()),
        node_ports(node),
        node_ports(&world.nodes[1].namespace),
    ];
    for at in all.into_iter().flat_map(in_every_form) {
        assert!(client.addresses.contains(&answers_every_socket(client, at)));
        answers_every_socket(node, at);
        assert_eq!(answerers(client, at), "far near", "{at}");
    }
    assert!(
        ask(client, node_ports(&world.outside)[0]).is_err(),
        "it is no node"
    );

    // The caller chooses among the nodes that have endpoints.
    fact.external_local = true;
    apply(world, kubernetes, [Report::Service(fact)]);
    for (at, expected) in all.into_iter().zip(["far near", "far near", "near", "far"]) {
        assert_eq!(answerers(client, at[1]), expected);
    }

    apply(world, kubernetes, [endpoints("web", [near.ready()])]);
    for at in in_every_form(frontends(WEB)) {
        assert!(
            near.pod
                .addresses
                .contains(&answers_every_socket(&near.pod, at)),
            "a hairpin"
        );
    }
    a_direct_call_shows_the_backend(client, near);

    apply(world, kubernetes, [endpoints("web", [])]);
    for at in all.into_iter().flat_map(in_every_form) {
        let errors = [
            ask(client, at),
            ask_by_udp(&udp_socket(client, at), Some(at)),
        ];
        let kinds = errors.map(|error| error.expect_err("no endpoint").kind());
        assert_eq!(kinds, [refusal(); 2], "{at}");
    }
}

/// Also by a socket that has called the Service before.
fn a_direct_call_shows_the_backend(client: &Namespace, backend: &Backend) {
    let (service, direct) = (frontends(WEB)[0], (backend.pod.addresses[0], PORT).into());
    let socket = udp_socket(client, service);
    for at in [service, direct, service] {
        assert_eq!(ask_by_udp(&socket, Some(at)).expect("an answer").peer, at);
    }
    let socket = connected(client, service);
    socket.connect(direct).expect("it has a route");
    assert_eq!(socket.peer_addr().expect("connected"), direct);
}

/// Promise: internalTrafficPolicy, hints, terminating endpoints and session affinity decide who answers.
fn the_service_decides_who_answers(
    world: &World,
    kubernetes: &Kubernetes,
    client: &Running,
    [near, far]: &[Backend; 2],
) {
    let at = frontends(WEB)[0];
    let set = |fact: &ServiceFact, slice: [Vec<ServiceEndpoint>; 2]| {
        apply(
            world,
            kubernetes,
            [Report::Service(fact.clone()), endpoints("web", slice)],
        );
    };
    let terminating =
        |endpoint: &mut ServiceEndpoint| (endpoint.ready, endpoint.terminating) = (false, true);
    let local = ServiceFact {
        internal_local: true,
        ..web()
    };
    set(&local, [near.ready(), far.ready()]);
    assert_eq!(answerers(client, at), "near");
    assert_eq!(answerers(&world.nodes[1].namespace, at), "far");
    set(&local, [Vec::new(), far.ready()]);
    assert!(is_refused(client, at));

    set(&web(), [near.with(terminating), far.ready()]);
    assert_eq!(answerers(client, at), "far");
    set(&web(), [near.with(terminating), Vec::new()]);
    assert_eq!(answerers(client, at), "near");

    let zone = |zone: &'static str| {
        move |endpoint: &mut ServiceEndpoint| endpoint.for_zones = vec![zone.into()]
    };
    set(&web(), [near.with(zone("a")), far.with(zone("b"))]);
    assert_eq!(answerers(client, at), "far near", "the node has no zone");
    apply(world, kubernetes, [node_with(1, &[], "b")]);
    assert_eq!(answerers(client, at), "far");
    let own_node =
        |endpoint: &mut ServiceEndpoint| endpoint.for_nodes = vec![endpoint.node.clone()];
    set(&web(), [near.with(own_node), far.with(own_node)]);
    assert_eq!(answerers(client, at), "near");

    let sticky = |affinity_seconds| ServiceFact {
        affinity_seconds,
        ..web()
    };
    set(&sticky(600), [near.ready(), far.ready()]);
    let (first, other) = match &*answerers(client, at) {
        "near" => (near, far),
        "far" => (far, near),
        both => panic!("{both} answer"),
    };
    set(&sticky(600), [other.ready(), Vec::new()]);
    assert_eq!(answerers(client, at), other.pod.pod.name);
    set(&sticky(600), [first.ready(), other.ready()]);
    assert_eq!(answerers(client, at), other.pod.pod.name);
    set(&sticky(1), [first.ready(), other.ready()]);
    let pause = std::time::Duration::from_millis(1_100);
    berth_cni_tests::admin::until_within(40 * pause, "an idle client chooses again", || {
        // The affinity's timeout is what is tested.
        std::thread::sleep(pause);
        ask(client, at).expect("an answer").backend == first.pod.pod.name
    });
}

/// Promise: a UDP socket stays with its backend while that serves, and leaves it afterwards.
fn udp_leaves(
    world: &World,
    kubernetes: &Kubernetes,
    hosts: [&Namespace; 2],
    [old, new]: [&Backend; 2],
) {
    let name = |socket: &UdpSocket, at| ask_by_udp(socket, at).expect("an answer").backend;
    apply(
        world,
        kubernetes,
        [Report::Service(web()), endpoints("web", [old.ready()])],
    );
    let forms = hosts
        .into_iter()
        .flat_map(|host| in_every_form(frontends(WEB)).map(|at| (host, at)));
    let sockets = Vec::from_iter(forms.map(|(host, at)| {
        answers_every_socket(host, at);
        let loose = udp_socket(host, at);
        name(&loose, Some(at));
        (at, loose, connected(host, at))
    }));
    let direct = connected(hosts[0], (old.pod.addresses[0], PORT).into());

    apply(
        world,
        kubernetes,
        [endpoints("web", [old.ready(), new.ready()])],
    );
    for (at, loose, _) in &sockets {
        assert!((0..8).all(|_| name(loose, Some(*at)) == old.pod.pod.name));
    }
    let draining = old.with(|endpoint| (endpoint.ready, endpoint.terminating) = (false, true));
    apply(
        world,
        kubernetes,
        [endpoints("web", [draining, new.ready()])],
    );
    for (_, _, tied) in &sockets {
        assert_eq!(name(tied, None), old.pod.pod.name);
    }
    let healthy = connected(hosts[0], frontends(WEB)[0]);

    apply(world, kubernetes, [endpoints("web", [new.ready()])]);
    for (at, loose, tied) in &sockets {
        until("the new backend answers", || {
            ask_by_udp(loose, Some(*at)).is_ok_and(|answer| answer.backend == new.pod.pod.name)
        });
        until("the socket is disconnected", || tied.peer_addr().is_err());
        let error = tied.take_error().expect("a socket").expect("it is told");
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
        tied.connect(at).expect("it has a backend");
        assert_eq!(name(tied, None), new.pod.pod.name);
    }
    assert_eq!(name(&healthy, None), new.pod.pod.name);
    assert_eq!(
        name(&direct, None),
        old.pod.pod.name,
        "it called no Service"
    );
}
