//! DataPath V2's forwarding, by real packets. A node whose stack forwards only first packets shows that they bypass it.

mod auto;
mod conntrack;
mod first_packet;
mod foreign_rules;
pub mod life;
mod scenarios;
mod settings;
mod slow_rules;
mod steering;
pub mod tracking;
mod tunnel;
mod verifier;

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::paths::bpf::has_tcx;
use berth_cni_tests::paths::kubernetes::{app, only, policy};
use berth_cni_tests::paths::node::{Node, Running, succeeded};
use berth_cni_tests::paths::overlay::{Underlay, script};
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, receive, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::is_long_run;
use berth_testkit::shell::try_run;
use serde_json::json;

fn with_v2(mut world: World) -> World {
    world.switch_data_path("v2");
    world
}

/// Two pods on the first node and one on the second, once they are on the fast path.
fn three_pods(world: &World) -> [Running; 3] {
    let pods = [(0, "pod"), (0, "near"), (1, "far")];
    let pods = pods.map(|(at, name)| world.nodes[at].run(name));
    world.nodes.iter().for_each(Node::wait_for_fast_path);
    pods
}

/// From now on the node's stack forwards only SYNs, pings' requests and what `exception` accepts. The agent takes the table for its
/// own, and so keeps the fast path on.
pub fn close_stack(node: &Node, exception: &str) {
    node.nft(&format!(
        "table inet berth-closed {{ chain forward {{ type filter hook forward priority -10; policy drop; \
         tcp flags & (syn | ack) == syn accept; icmp type echo-request accept; icmpv6 type echo-request accept; {exception} }}; }}"
    ));
}

fn talks_and_pings(from: &Running, to: &Running) {
    for (&own, &other) in from.addresses.iter().zip(&to.addresses) {
        assert_eq!(talk(from, to, (other, PORT)), own);
        until("a ping is answered", || from.reaches(&other.to_string()));
    }
}

pub fn bypasses_the_stack(world: World) {
    let mut world = with_v2(world);
    let [pod, near, far] = three_pods(&world);
    world.nodes.iter().for_each(|node| close_stack(node, ""));
    for (from, to) in [(&pod, &near), (&pod, &far), (&far, &pod)] {
        talks_and_pings(from, to);
    }
    let node = &mut world.nodes[1];
    node.agent.stop();
    node.agent.set_option("--data-path", "v1");
    node.restart_agent();
    assert!(is_cut_off(&pod, &far, far.addresses[0]), "the control");
    node.nft("delete table inet berth-closed");
    talks_and_pings(&pod, &far);
    talks_and_pings(&far, &pod);
}

/// Promise: pods talk past their nodes' stacks in every mode and family, also to a node without V2. Without V2 they need them (control).
#[test]
fn pods_talk_past_the_stack() {
    with_vxlan(|| {
        bypasses_the_stack(World::in_vpc(&["--mode shared"; 2]));
        bypasses_the_stack(World::overlay(2, Underlay::Ipv4, &[]));
        if is_long_run() {
            bypasses_the_stack(World::routed(2));
            bypasses_the_stack(World::overlay(2, Underlay::Ipv6, &[]));
        }
    });
}

/// Promise: over IPv4 the programs write and read the VXLAN header themselves, also a SYN's. The driver takes IPv6 inside (control).
fn the_programs_speak_vxlan(world: &World, [pod, _, far]: &[Running; 3]) {
    talks_and_pings(pod, far);
    let [ipv4, mut ipv6] = [0, 1].map(|family| connect(pod, far, (far.addresses[family], PORT)));
    for node in &world.nodes {
        node.nft("table inet berth-closed { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }");
    }
    ipv6.0.write_all(&[7]).expect("sent");
    life::exchange(&ipv4);
    world.nodes[0].nft("table inet berth-closed { chain out { type filter hook output priority 0; udp dport 4789 drop; }; }");
    talk(pod, far, (far.addresses[0], PORT));
    ipv6.1.set_nonblocking(true).expect("an option");
    assert!(ipv6.1.read(&mut [0]).is_err(), "the control");
}

/// Promise: on a shared ENI only the first packet to a host outside the subnet passes the stack, which may translate it. The
/// connection survives a switch to V1, although the node has tracked only that packet.
#[test]
fn a_connection_to_the_outside_becomes_fast() {
    let mut world = with_v2(World::in_vpc(&["--mode shared"; 2]));
    let [pod, ..] = three_pods(&world);
    close_stack(&world.nodes[0], "");
    for (outside, own) in addresses(&world.outside).into_iter().zip(&pod.addresses) {
        assert_eq!(talk(&pod, &world.outside, (outside, PORT)), *own);
    }
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
    let young = connect(&pod, &world.outside, (addresses(&world.outside)[0], PORT));
    world.nodes[0].nft("flush chain inet berth-closed forward");
    assert!(
        is_cut_off(&pod, &world.outside, addresses(&world.outside)[0]),
        "the control"
    );
    world.nodes[0].nft("add rule inet berth-closed forward ct state != invalid accept");
    world.switch_data_path("v1");
    life::exchange(&young);
}

pub fn bound(pod: &Running, family: usize, port: u16) -> UdpSocket {
    let mut socket = None;
    // A process that another thread is just starting may still hold the last socket.
    until("the port is free", || {
        socket = pod
            .inside(|| UdpSocket::bind((pod.addresses[family], port)))
            .ok();
        socket.is_some()
    });
    let socket = socket.expect("it was waited for");
    socket
        .set_read_timeout(Some(PATIENCE / 3))
        .expect("a timeout");
    socket
}

/// Whether a request to `at` gets an answer of so many bytes, which comes from `at`.
fn is_answered(client: &UdpSocket, server: &UdpSocket, at: SocketAddr, bytes: usize) -> bool {
    let mut buffer = vec![0; bytes];
    client.send_to(&[1], at).expect("sent");
    let Ok((_, caller)) = receive(server, &mut buffer) else {
        return false;
    };
    server.send_to(&buffer, caller).expect("sent");
    receive(client, &mut buffer).is_ok_and(|answer| answer == (bytes, at))
}

pub fn hard_packets_arrive(mut world: World) {
    let kubernetes = world.enforce_with_v2();
    kubernetes.report([
        policy("web", "web", only([]), None),
        policy("db", "db", only([app("web")]), only([])),
    ]);
    let [web, db] =
        [(0, "web"), (1, "db")].map(|(at, name)| kubernetes.run(&world, at, name, name));
    for node in &world.nodes {
        node.wait_for_fast_path();
        node.nft("table inet proxy { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }");
    }
    for (node, name) in world.nodes.iter().zip(["web", "db"]) {
        until(&format!("{name} is isolated"), || {
            node.inspect().contains("isolated for ingress")
        });
    }
    talks_and_pings(&web, &db);
    for family in [0, 1] {
        let (client, server) = (bound(&web, family, 0), bound(&db, family, PORT));
        let at = server.local_addr().expect("bound");
        until("it answers", || is_answered(&client, &server, at, 100));
        assert!(is_answered(&client, &server, at, 5_000), "in fragments");
        // Unlike closing, this also holds for a copy in another thread's child.
        server.connect(at).expect("it hears only itself");
        client.connect(at).expect("a route");
        client.send(&[1]).expect("sent");
        let refused = receive(&client, &mut [0]).expect_err("nobody listens");
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        let traced = web.inside(|| try_run("ping", &["-c1", "-W20", "-t1", &at.ip().to_string()]));
        assert!(
            String::from_utf8_lossy(&traced.stdout).contains("exceeded"),
            "{traced:?}"
        );
    }
    assert!(is_cut_off(&db, &web, web.addresses[0]), "the control");
    let shown = world.nodes[0].inspect();
    for words in [
        "fast path: delivered to a pod",
        "ordinary path: an IP fragment",
        "ordinary path: the packet exceeds the MTU, or its TTL has expired",
        "isolated for ingress",
        "(shop/web) -> ",
    ] {
        assert!(shown.contains(words), "{words}: {shown}");
    }
    let shown = world.nodes[1].inspect();
    assert!(
        shown.contains("no NetworkPolicy rule allows") && shown.contains("by the source's egress"),
        "{shown}"
    );
}

/// Promise: fragments and ICMP errors of a fast flow reach a pod that admits nobody. `inspect` says what took which path.
#[test]
fn fragments_and_errors_follow_their_flow() {
    with_vxlan(|| {
        hard_packets_arrive(World::overlay(2, Underlay::Ipv4, &[]));
        if is_long_run() {
            hard_packets_arrive(World::routed(2));
        }
    });
}

/// Promise: the plugin `bandwidth` may come late, with tcx and without it, and limits both directions of its pod. A pod without a
/// limit beside it is fast (control).
#[test]
fn shaped_pods_keep_their_limits() {
    let world = with_v2(World::routed(2));
    let without_tcx = &world.nodes[1];
    // Nothing can be pinned there, so the agent does what it does on an older kernel.
    std::os::unix::fs::symlink("missing", without_tcx.bpf.folder().join("forward/links"))
        .expect("a link");
    for (at, is_attached) in [(0, has_tcx()), (1, false)] {
        let node = &world.nodes[at];
        let [shaped, free] = ["shaped", "free"].map(|name| node.run(&format!("{name}-{at}")));
        node.probe(free.addresses[0]);
        until("the later pod is fast", || node.is_fast(&free));
        assert_eq!(node.inspect().contains("  ordinary ("), !is_attached);
        let limits = json!({
            "type": "bandwidth", "prevResult": shaped.result, "ingressRate": 400_000, "ingressBurst": 40_000,
            "egressRate": 400_000, "egressBurst": 40_000,
        });
        succeeded(node.cni(&limits, |network| network.add(&shaped.pod)));
        until("the pod is ordinary", || !node.is_fast(&shaped));
        is_limited(&free, &shaped);
    }
}

fn is_limited(free: &Running, shaped: &Running) {
    let (client, server) = connect(free, shaped, (shaped.addresses[0], PORT));
    for (mut sender, mut receiver) in [(&client, &server), (&server, &client)] {
        let begun = Instant::now();
        sender.write_all(&[0; 30_000]).expect("sent");
        receiver
            .set_read_timeout(Some(PATIENCE))
            .expect("a timeout");
        receiver.read_exact(&mut [0; 30_000]).expect("received");
        // A floor that the rate sets; a slow machine cannot break it.
        assert!(begun.elapsed() > Duration::from_millis(400));
    }
}

/// Promise: a guest behind a bridge in the pod gets frames with its own MAC, as KubeVirt's bridge binding needs.
fn a_guest_behind_a_bridge_is_reached(world: &World, [pod, near, far]: &[Running; 3]) {
    talks_and_pings(pod, near);
    let (guest, own): (_, IpAddr) = (
        berth_testkit::namespace::Namespace::new("guest"),
        pod.addresses[0],
    );
    ip(
        pod,
        &format!(
            "link add tap type veth peer name eth0 netns {}",
            guest.name()
        ),
    );
    script(
        pod,
        "addr flush dev eth0; link add br0 up type bridge; link set eth0 master br0; link set tap up master br0",
    );
    script(
        &guest,
        &format!(
            "addr add {own} dev eth0; link set eth0 up; route add default via 169.254.1.1 dev eth0 onlink"
        ),
    );
    talk(&guest, far, (far.addresses[0], PORT));
    world.nodes.iter().for_each(|node| close_stack(node, ""));
    for caller in [near, far] {
        talk(caller, &guest, (own, PORT));
    }
}
