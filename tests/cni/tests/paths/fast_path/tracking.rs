//! Conntrack's entries for fast connections that last, and what happens to flows whose packets take another way or get stuck.

use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, connect, listen, talk, wait_for_fin};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;
use rustix::net::{AddressFamily, SendFlags, SocketType, connect_unspec, ipproto, sendto, socket};
use rustix::process::Signal;
use serde_json::json;

use super::conntrack::{dial, translate, try_dial};
use super::first_packet::{reset, set_rule};
use super::life::exchange;
use super::{bound, talks_and_pings, three_pods, with_v2};

const DROP_INVALID: &str = "table inet proxy { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }";

/// The time-out in seconds and the state of the node's entry for this client.
fn entry(node: &Node, client: SocketAddr) -> Option<(u32, String)> {
    let port = client.port().to_string();
    let family = if client.is_ipv6() { "ipv6" } else { "ipv4" };
    let listed = node.namespace.inside(|| {
        run(
            "conntrack",
            &["-L", "-f", family, "-p", "tcp", "--sport", &port],
        )
    });
    let mut words = listed.split_whitespace().skip(2);
    Some((words.next()?.parse().ok()?, words.next()?.to_owned()))
}

fn is_established(node: &Node, client: SocketAddr) -> bool {
    entry(node, client).is_some_and(|(_, state)| state == "ESTABLISHED")
}

/// Promise: a fast connection that lasts has an entry with a bounded time-out, and loses it at its end, also without the agent. One
/// that the agent has never seen has only its SYN's (control).
#[test]
fn a_lasting_connection_has_a_true_entry() {
    with_vxlan(|| {
        let mut world = with_v2(World::overlay(2, Underlay::Ipv4, &[]));
        let [pod, _, far] = three_pods(&world);
        talks_and_pings(&pod, &far);
        let [closed, reset] =
            [0, 1].map(|family| connect(&pod, &far, (far.addresses[family], PORT)));
        let clients = [&closed, &reset].map(|(client, _)| client.local_addr().expect("bound"));
        for node in &mut world.nodes {
            node.nft(DROP_INVALID);
            until("both have entries", || {
                clients.iter().all(|client| is_established(node, *client))
            });
            assert!(entry(node, clients[0]).is_some_and(|(seconds, _)| seconds <= 900));
            assert!(node.carries_fast(&closed) && node.carries_fast(&reset));
            node.agent.stop();
        }
        let young = connect(&pod, &far, (far.addresses[0], PORT));
        exchange(&young);
        let state = entry(&world.nodes[0], young.0.local_addr().expect("bound"));
        assert_eq!(state.expect("an entry").1, "SYN_SENT", "the control");

        closed.0.shutdown(Shutdown::Write).expect("closed");
        wait_for_fin(&closed.1);
        connect_unspec(&reset.0).expect("reset");
        for node in &world.nodes {
            until("conntrack has seen both ends", || {
                !clients.iter().any(|client| is_established(node, *client))
            });
        }
        (&closed.1).write_all(&[7]).expect("sent");
        (&closed.0)
            .read_exact(&mut [0])
            .expect("the other half lives");
    });
}

/// Promise: a fast connection stays fast although a rule has just rejected a call with the same
/// addresses and ports. Newer kernels then keep a closed conntrack entry, which would make the
/// connection's packets invalid.
pub fn the_entry_of_a_rejected_call_is_replaced(world: &World, [pod, near, _]: &[Running; 3]) {
    let node = &world.nodes[0];
    sysctl(
        &node.namespace,
        "netfilter/nf_conntrack_tcp_timeout_close=3600",
    );
    let client = SocketAddr::new(pod.addresses[0], 10_000);
    let server = SocketAddr::new(near.addresses[0], PORT);
    let listener = near.inside(listen);
    let open = || {
        set_rule(node, "counter");
        (
            dial(pod, client, server),
            listener.accept().expect("a call").0,
        )
    };

    // The agent does not see this connection, so conntrack keeps the unanswered entry of its SYN.
    node.agent.signal(Signal::STOP);
    let earlier = open();
    reset(&earlier.0, &earlier.1);
    set_rule(node, "ct state new reject with tcp reset");
    try_dial(pod, client, server).expect_err("the rule rejects the call");
    let stream = open();
    node.agent.signal(Signal::CONT);
    until("the agent has replaced the entry", || {
        is_established(node, client)
    });
    assert!(node.carries_fast(&stream));
}

/// Promise: the agent restores deleted entries, and without the agent a close still arrives, although the node drops its first FIN
/// (control). The ends of that connection can then be used for a new, fast one.
#[test]
fn a_flush_loses_no_close() {
    let mut world = with_v2(World::routed(1));
    let [pod, near] = ["pod", "near"].map(|name| world.nodes[0].run(name));
    let node = &mut world.nodes[0];
    node.nft(&DROP_INVALID.replace("drop", "counter drop"));
    node.wait_for_fast_path();
    let own = SocketAddr::new(pod.addresses[0], 20_000);
    let listener = near.inside(listen);
    let call = || {
        let client = dial(&pod, own, SocketAddr::new(near.addresses[0], PORT));
        (client, listener.accept().expect("a call").0)
    };
    let flush = |node: &Node| node.namespace.inside(|| run("conntrack", &["--flush"]));
    let ends = call();
    until("the connection is fast", || node.carries_fast(&ends));
    let (client, server) = ends;
    until("it has an entry", || is_established(node, own));
    // The first entry may be the kernel's. The agent's second one shows that it has told the programs of its first.
    for _ in 0..2 {
        flush(node);
        until("the entry is back", || is_established(node, own));
    }

    node.agent.stop();
    flush(node);
    server.shutdown(Shutdown::Write).expect("closed");
    wait_for_fin(&client);
    let rules = node
        .namespace
        .inside(|| run("nft", &["list table inet proxy"]));
    assert!(!rules.contains("packets 0 "), "the control");

    node.restart_agent();
    node.wait_for_fast_path();
    until("conntrack has the half-closed connection", || {
        !node.inspect().contains(&format!("TCP {own} "))
    });
    client.shutdown(Shutdown::Write).expect("closed");
    until("both ends have closed", || {
        entry(node, own).is_some_and(|(_, state)| state == "TIME_WAIT")
    });
    assert!(node.carries_fast(&call()));
}

/// Promise: a host port answers another node's pod, although `br_netfilter` translates its calls before the programs see them. Direct
/// calls over that bridge are fast (control).
#[test]
fn a_host_port_answers_behind_a_bridge() {
    with_vxlan(|| {
        let mut world = World::routed(0);
        let hosts = [1, 2].map(|number| world.machine_on_link(number));
        script(
            &hosts[1],
            "addr flush dev eth0; link add br0 up type bridge; link set eth0 master br0; addr add 10.78.0.2/24 dev br0; \
             addr add fd00:51::ff2/64 dev br0 nodad; route add default via 10.78.0.9",
        );
        for host in hosts {
            world.join_overlay(host, &["--overlay=direct"]);
        }
        let world = with_v2(world);
        let pod = world.nodes[0].run_with(Pod::new("pod"), &json!({"ipMasq": false}));
        let ports =
            json!({"runtimeConfig": {"portMappings": [{"hostPort": 80, "containerPort": PORT}]}});
        let far = world.nodes[1].run_with(Pod::new("far"), &ports);
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        until("the control", || {
            world.nodes[1].carries_fast(&connect(&pod, &far, (far.addresses[0], PORT)))
        });
        assert_eq!(talk(&pod, &far, ([10, 78, 0, 2], 80)), pod.addresses[0]);
    });
}

/// Promise: a connection does not inherit what the agent has noted too late for an earlier one with the same ends. Its FIN would be
/// invalid to conntrack, as it is if the note comes after its handshake (control).
#[test]
fn a_late_note_of_the_agent_is_not_inherited() {
    let mut world = with_v2(World::routed(1));
    let [pod, near] = ["pod", "near"].map(|name| world.nodes[0].run(name));
    let node = &mut world.nodes[0];
    node.wait_for_fast_path();
    node.agent.stop();
    node.nft(DROP_INVALID);
    let states = node.bpf.folder().join("forward/tcp_states");
    let bpftool = |line: String| run("bpftool", &Vec::from_iter(line.split_whitespace()));
    let listener = near.inside(listen);
    let call = || {
        let own = SocketAddr::new(pod.addresses[0], 20_000);
        let client = dial(&pod, own, SocketAddr::new(near.addresses[0], PORT));
        let ends = (client, listener.accept().expect("a call").0);
        exchange(&ends);
        ends
    };
    let first = call();
    let dump = bpftool(format!("-j map dump pinned {}", states.display()));
    let dump: serde_json::Value = serde_json::from_str(&dump).expect("JSON");
    let key = dump[0]["key"]
        .to_string()
        .replace(['[', ']', '"', ','], " ");
    // The state has no sequence numbers, and is tracked for ever.
    let value = "0 ".repeat(16) + "255 255 255 255";
    let note = || {
        bpftool(format!(
            "map update pinned {} key {key} value {value}",
            states.display()
        ))
    };
    connect_unspec(&first.0).expect("reset");
    drop(first);
    note();
    let second = call();
    second.0.shutdown(Shutdown::Write).expect("closed");
    wait_for_fin(&second.1);

    note();
    let before = node.counted("ordinary path: a flow's first packet");
    second.1.shutdown(Shutdown::Write).expect("closed");
    until("the control", || {
        node.counted("ordinary path: a flow's first packet") > before
    });
}

/// Promise: a reset that its receiver ignores does not end a fast connection. A true one does (control).
#[test]
fn a_stray_reset_ends_nothing() {
    let mut world = with_v2(World::routed(1));
    let [pod, near] = ["pod", "near"].map(|name| world.nodes[0].run(name));
    let node = &mut world.nodes[0];
    node.wait_for_fast_path();
    // So the programs decide alone.
    node.agent.stop();
    let stream = connect(&pod, &near, (near.addresses[0], PORT));
    exchange(&stream);
    let own = format!("TCP {} ", stream.0.local_addr().expect("bound"));
    let is_open = || {
        node.inspect()
            .lines()
            .any(|line| line.contains(&own) && line.contains("established"))
    };
    // Its sequence number is 1.
    let client = stream.0.local_addr().expect("bound");
    let segment = [
        &PORT.to_be_bytes()[..],
        &client.port().to_be_bytes(),
        &[0, 0, 0, 1, 0, 0, 0, 0, 0x50, 4],
        &[0; 6],
    ]
    .concat();
    let raw = near.inside(|| socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::TCP)));
    let before = node.counted("fast path: delivered");
    sendto(
        raw.expect("a socket"),
        &segment,
        SendFlags::empty(),
        &client,
    )
    .expect("sent");
    until("it has passed the programs", || {
        node.counted("fast path: delivered") > before
    });
    assert!(is_open());
    exchange(&stream);
    connect_unspec(&stream.1).expect("reset");
    until("the control", || !is_open());
}

pub fn nat_avoids_untracked_ports(world: World) {
    let mut world = with_v2(world);
    let [pod, near, far] = three_pods(&world);
    let backends = [(&near, 0), (&far, 0), (&far, 1)];
    let node = &mut world.nodes[0];
    // The kernel may still have an earlier run's route to a pod, while the programs get theirs only from the servers.
    for (backend, family) in backends {
        until("calls of the backend are fast", || {
            node.carries_fast(&connect(&pod, backend, (backend.addresses[family], PORT)))
        });
    }
    // A killed agent could leave a change of the maps half done.
    node.agent.stop();
    let services =
        ["172.16.0.10", "fd00:16::10"].map(|ip| ip.parse::<IpAddr>().expect("an address"));
    for ((backend, family), port) in backends.into_iter().zip(20_000..) {
        let direct = SocketAddr::new(backend.addresses[family], PORT);
        let service = SocketAddr::new(services[family], port);
        translate(node, service, direct);
        let own = SocketAddr::new(pod.addresses[family], port);
        let listener = backend.inside(listen);
        let call = |to| (dial(&pod, own, to), listener.accept().expect("a call").0);
        let held = call(direct);
        exchange(&held);
        // As after two minutes.
        node.namespace.inside(|| run("conntrack", &["--flush"]));
        let dropped = node.counted("dropped: the kernel");
        let translated = call(service);
        assert!(node.counted("dropped: the kernel") > dropped, "the control");
        exchange(&translated);
        exchange(&held);
    }
}

/// Promise: while the agent is down, a call of a Service succeeds from the port of a fast connection to its backend that conntrack has
/// forgotten. Its first SYN has met that connection (control).
#[test]
fn nat_avoids_fast_ports_without_the_agent() {
    with_vxlan(|| nat_avoids_untracked_ports(World::overlay(2, Underlay::Ipv4, &[])));
}

/// Two nodes of the overlay on one link.
fn neighbours() -> World {
    let mut world = World::routed(0);
    for number in [1, 2] {
        let host = world.machine_on_link(number);
        world.join_overlay(host, &["--overlay=vxlan"]);
    }
    with_v2(world)
}

/// Promise: open and new connections work while one node sends directly and the other through the tunnel. They leave the fast path, on
/// which they were before (control).
#[test]
fn nodes_may_send_by_different_ways() {
    with_vxlan(|| {
        let mut world = neighbours();
        let [pod, _, far] = three_pods(&world);
        talks_and_pings(&pod, &far);
        let open = connect(&pod, &far, (far.addresses[0], PORT));
        for node in &world.nodes {
            node.nft(DROP_INVALID);
            assert!(node.carries_fast(&open), "the control");
        }
        let node = &mut world.nodes[0];
        node.agent.stop();
        node.agent.set_option("--overlay", "direct");
        node.restart_agent();
        until("the connection has left the fast path", || {
            world.nodes.iter().all(|node| !node.carries_fast(&open))
        });
        exchange(&open);
        for (from, to) in [(&pod, &far), (&far, &pod)] {
            talks_and_pings(from, to);
        }
    });
}

/// Promise: datagrams for a node that has died do not fill their socket's buffer, in the tunnel or without one. They were fast (control).
#[test]
fn a_dead_node_blocks_no_sender() {
    with_vxlan(|| {
        for world in [neighbours(), with_v2(World::routed(2))] {
            let [pod, _, far] = three_pods(&world);
            talks_and_pings(&pod, &far);
            let receiver = bound(&far, 0, PORT);
            let sender = bound(&pod, 0, 0);
            sender.set_nonblocking(true).expect("an option");
            let to = receiver.local_addr().expect("bound");
            let send = || {
                sender
                    .send_to(&[0; 1_200], to)
                    .expect("the buffer has room")
            };
            let node = &world.nodes[0];
            let before = node.counted("fast path: sent");
            until("the control", || {
                send() > 0 && node.counted("fast path: sent") > before + 3
            });
            ip(&world.nodes[1].namespace, "link set eth0 down");
            ip(&node.namespace, "neigh flush dev eth0");
            // With this buffer, the neighbour's queue would hold more than the socket.
            rustix::net::sockopt::set_socket_send_buffer_size(&sender, 32_768).expect("an option");
            for _ in 0..500 {
                send();
            }
        }
    });
}
