//! A flow becomes fast only once the node's stack has forwarded its first packet unchanged. The agent does not read the table
//! `berth-test`, so these tests show what the programs do alone.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::paths::{World, ip};
use rustix::net::{Shutdown, connect_unspec, shutdown};

use super::conntrack::dial;
use super::life::exchange;
use super::{bound, is_answered, talks_and_pings};

pub fn set_rule(node: &Node, rule: &str) {
    node.nft(&format!(
        "add table inet berth-test; delete table inet berth-test; \
         table inet berth-test {{ chain forward {{ type filter hook forward priority -5; ct state invalid drop; {rule}; }}; }}"
    ));
}

/// Returns true if the node lists the connection on its fast path. Both ends must match, because
/// the node may still list a closed connection from the same port to another pod.
fn is_fast(node: &Node, client: &TcpStream) -> bool {
    let own = client.local_addr().expect("bound");
    let peer = client.peer_addr().expect("connected");
    node.inspect()
        .lines()
        .any(|line| line.contains(&format!("TCP {own} ")) && line.contains(&format!("-> {peer} ")))
}

/// Promise: a rule for new connections holds on the caller's node, on the server's, and between pods of one node. A flow that a rule
/// changes stays with the stack. Under a rule that only counts, it is fast (control).
pub fn rules_judge_every_new_flow(world: &World, [pod, near, far]: &[Running; 3]) {
    for (at, server) in [(0, near), (0, far), (1, far)] {
        let node = &world.nodes[at];
        talks_and_pings(pod, server);
        is_rejected(node, pod, server);
        changed_flows_stay_ordinary(node, pod, server);
    }
    swapped_ends_are_a_new_connection(world, pod, far);
}

fn is_rejected(node: &Node, pod: &Running, server: &Running) {
    let listener = server
        .inside(|| TcpListener::bind("[::]:0"))
        .expect("bound");
    let port = listener.local_addr().expect("bound").port();
    for rule in ["ct state new reject with tcp reset", "ct state new reject"] {
        set_rule(node, rule);
        for &address in &server.addresses {
            let call = pod.inside(|| TcpStream::connect_timeout(&(address, port).into(), PATIENCE));
            assert_eq!(call.expect_err(rule).kind(), ErrorKind::ConnectionRefused);
        }
    }
    assert!(!pod.reaches(&server.addresses[0].to_string()));
}

fn changed_flows_stay_ordinary(node: &Node, pod: &Running, server: &Running) {
    for rule in [
        "tcp flags syn tcp option maxseg size set 1000",
        "ip dscp set cs1",
        "ip ttl set 9",
        "meta mark set 0x20000",
        "meta priority set \"1:2\"",
        "counter",
    ] {
        set_rule(node, rule);
        let stream = connect(pod, server, (server.addresses[0], PORT));
        exchange(&stream);
        // A SYN's mark says nothing about the later segments.
        let is_harmless = rule == "counter" || rule.contains("mark");
        assert_eq!(is_fast(node, &stream.0), is_harmless, "{rule}");
        let [from, to] = [pod, server].map(|end| bound(end, 0, 0));
        let has_lease = || {
            assert!(is_answered(&from, &to, to.local_addr().expect("bound"), 1));
            let own = from.local_addr().expect("bound");
            node.inspect().contains(&format!("UDP {own} "))
        };
        if rule == "counter" {
            until("UDP is fast", has_lease);
        } else if !rule.starts_with("tcp") {
            assert!(!has_lease(), "{rule}");
        }
    }
}

/// Conntrack still has the first connection's SYN, and would take the second one's for its answer.
fn swapped_ends_are_a_new_connection(world: &World, running: &Running, other: &Running) {
    for node in &world.nodes {
        set_rule(node, "tcp flags == syn ct state != new drop");
    }
    let end = |pod: &Running| SocketAddr::new(pod.addresses[0], 20_000);
    for (client, server) in [(running, other), (other, running)] {
        let listener = server
            .inside(|| TcpListener::bind(end(server)))
            .expect("bound");
        let dialed = dial(client, end(client), end(server));
        let stream = (dialed, listener.accept().expect("a call").0);
        exchange(&stream);
        assert!(world.nodes.iter().all(|node| is_fast(node, &stream.0)));
        // Unlike closing, this also ends the copies in another thread's child.
        shutdown(&listener, Shutdown::Both).expect("it listens");
        reset(&stream.0, &stream.1);
    }
}

/// Promise: an old conntrack entry lets only one SYN skip the rules for new connections, as with V1. The next is new, and fast (control).
pub fn an_old_entry_ends_with_the_connection_that_reuses_it(
    world: &World,
    [pod, near, _]: &[Running; 3],
) {
    let node = &world.nodes[0];
    sysctl(
        &node.namespace,
        "netfilter/nf_conntrack_tcp_timeout_close=3600",
    );
    let end = |pod: &Running| SocketAddr::new(pod.addresses[0], 20_000);
    let listener = near.inside(|| TcpListener::bind(end(near))).expect("bound");
    let open_under = |rule| {
        set_rule(node, rule);
        let dialed = dial(pod, end(pod), end(near));
        let stream = (dialed, listener.accept().expect("a call").0);
        exchange(&stream);
        stream
    };

    // Conntrack replaces an entry after its client's reset, but not after its server's.
    let (client, server) = open_under("ip ttl set 9");
    reset(&server, &client);
    let (client, server) = open_under("ct state new drop");
    assert!(!is_fast(node, &client));
    reset(&client, &server);
    let (client, _server) = open_under("tcp flags == syn ct state != new drop");
    assert!(is_fast(node, &client));
}

pub fn reset(end: &TcpStream, peer: &TcpStream) {
    connect_unspec(end).expect("reset");
    until("the reset arrives", || peer.peer_addr().is_err());
}

/// Promise: a connection from before V2 stays with conntrack if a rule changes its packets, even only the replies, or has marked it.
/// Another one becomes fast (control).
#[test]
fn changed_connections_are_not_adopted() {
    let mut world = World::routed(1);
    let [pod, near] = ["pod", "near"].map(|name| world.nodes[0].run(name));
    set_rule(&world.nodes[0], "counter");
    let streams = [(); 3].map(|()| connect(&pod, &near, (near.addresses[0], PORT)));
    let port = |at: usize| streams[at].0.local_addr().expect("bound").port();
    let rules = format!(
        "tcp dport {} ip dscp set cs1; tcp sport {} ct mark set 1",
        port(0),
        port(1)
    );
    set_rule(&world.nodes[0], &rules);
    streams.iter().for_each(exchange);
    world.switch_data_path("v2");
    let node = &world.nodes[0];
    until("the last one is fast", || {
        streams.iter().for_each(exchange);
        is_fast(node, &streams[2].0)
    });
    assert!(!is_fast(node, &streams[0].0) && !is_fast(node, &streams[1].0));
}

/// Promise: an upload learns of a smaller MTU, although the node's firewall drops the ICMP errors of connections that it does not track.
pub fn an_icmp_error_returns_its_connection_to_conntrack(
    world: &World,
    [pod, _, far]: &[Running; 3],
) {
    let guest = super::tunnel::guest_behind(far);
    let node = &world.nodes[0];
    set_rule(node, "ct state untracked drop");
    let (mut client, mut server) = connect(pod, &guest, (far.addresses[0], PORT));
    assert!(is_fast(node, &client));
    ip(far, "route add 10.0.2.2 dev tap mtu lock 1000");
    client.write_all(&[0; 1_200]).expect("sent");
    server.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    server.read_exact(&mut [0; 1_200]).expect("received");
}
