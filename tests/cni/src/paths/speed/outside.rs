//! What a host behind the office's router sees when an announced address moves or its agent restarts.

use std::io::Write;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use berth_testkit::namespace::Namespace;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, percentile};
use serde_json::json;

use crate::admin::{patience, until};
use crate::agent::Agent;
use crate::chain::Pod;
use crate::paths::node::{Running, given, succeeded};
use crate::paths::office::LAN_RANGE;
use crate::paths::packets::{PORT, lost_in_both_families};
use crate::paths::router::{Daemon, Peering, Router, scripted};
use crate::paths::{World, ZONE, ip};

const TITLE: &str = "Addresses outside the cluster";
const BGP_RANGE: [&str; 2] = ["10.90.0.0/24", "fd00:90::/64"];
const ASKED_EVERY: Duration = Duration::from_millis(1);
/// Packets are counted for so long after a restarted agent is back.
const AFTERMATH: Duration = Duration::from_secs(1);
const ROUTES: u32 = 1_000_000;
const ROUTES_PER_UPDATE: u32 = 10;

/// The result for one way to announce an address.
struct Way {
    took_ms: Vec<f64>,
    /// During one restart by SIGTERM and one by SIGKILL.
    lost_packets: u32,
}

pub fn measure(moves: usize) -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, super::NO_VXLAN);
    }
    let cases = ["on the link", "by BGP, to BIRD", "by BGP, to FRR"];
    let ways = [None, Some(Daemon::Bird), Some(Daemon::Frr)].map(|daemon| way(daemon, moves));
    let reached = |percent| {
        Row::new(
            format!("a moved address is reached, p{percent}"),
            "ms",
            cases,
            ways.iter()
                .map(|way| percentile(way.took_ms.clone(), percent)),
        )
    };
    let lost = ways.iter().map(|way| way.lost_packets.into());
    let rows = [
        reached(50),
        reached(99).target(AtMost(100.0)),
        Row::new("packets lost in two restarts", "", cases, lost).target(AtMost(0.0)),
        Row::single(
            "the agent's growth while a peer sends a million routes",
            "MB",
            growth_mb(),
        )
        .target(AtMost(10.0)),
    ];
    Section::new(TITLE, rows).note(format!(
        "{moves} moves each, timed from the ADD's answer until a host behind the router has the pod's answer in both families. The old \
         node forwards nothing."
    ))
}

fn way(daemon: Option<Daemon>, moves: usize) -> Way {
    let mut world = World::office(2, &[]);
    let (announce, [ipv4, ipv6]) = daemon.map_or(("link", LAN_RANGE), |_| ("bgp", BGP_RANGE));
    world.berthctl(&format!(
        "vswitch create public --zone {ZONE} --cidr {ipv4} --ipv6-cidr {ipv6} --announce {announce}"
    ));
    world.berthctl("claim create shop/db-0 --vswitch public");
    let router = daemon.map(|daemon| peer(&world, daemon));
    let (mut pod, _) = arrive(&world, 0);
    let mut took_ms = Vec::new();
    for turn in 1..=moves {
        world.nodes[1 - turn % 2].stop(&pod);
        let (next, took) = arrive(&world, turn);
        assert_eq!(next.addresses, pod.addresses);
        took_ms.push(took.as_secs_f64() * 1e3);
        pod = next;
    }
    let lost_packets = lost_in_restarts(&mut world, moves % 2, &pod, router.as_ref());
    Way {
        took_ms,
        lost_packets,
    }
}

fn peer(world: &World, daemon: Daemon) -> Router {
    // Otherwise the subnet's route would carry packets before the host route has arrived.
    for cidr in BGP_RANGE {
        ip(
            &world.outside,
            &format!("route add blackhole {cidr} metric 1"),
        );
    }
    let router = Router::start(world, &world.outside, daemon, Peering::EXTERNAL);
    Peering::EXTERNAL.set(world, "");
    until("both sessions are up", || {
        (0..2).all(|at| router.is_synced(Peering::EXTERNAL, at))
    });
    router
}

/// Starts the pod on the node whose turn it is, while the other forwards nothing.
fn arrive(world: &World, turn: usize) -> (Running, Duration) {
    let (at, pod) = (turn % 2, Pod::of("db-0", &format!("db-{turn}")));
    world.stop_forwarding(1 - at);
    let sockets = [socket(world.far(), 0), socket(&pod.namespace, PORT)];
    let (result, took) = world.nodes[at].cni(&json!({"ipam": {"vswitch": "public"}}), |network| {
        let (answer, answered) = (network.add(&pod), Instant::now());
        let result = succeeded(answer);
        ask_until_answered(&sockets, given(&result));
        (result, answered.elapsed())
    });
    world.resume_forwarding(1 - at);
    (
        Running {
            addresses: given(&result),
            result,
            pod,
        },
        took,
    )
}

fn socket(host: &Namespace, port: u16) -> UdpSocket {
    let socket = host
        .inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port)))
        .expect("a socket");
    socket.set_nonblocking(true).expect("a socket");
    socket
}

fn ask_until_answered([asking, echo]: &[UdpSocket; 2], mut silent: Vec<IpAddr>) {
    let begun = Instant::now();
    loop {
        for &address in &silent {
            asking.send_to(&[1], (address, PORT)).expect("sent");
        }
        while let Ok((_, from)) = echo.recv_from(&mut [0]) {
            echo.send_to(&[1], from).expect("sent");
        }
        while let Ok((_, from)) = asking.recv_from(&mut [0]) {
            silent.retain(|address| *address != from.ip().to_canonical());
        }
        if silent.is_empty() {
            return;
        }
        assert!(begun.elapsed() < patience(), "{silent:?} did not answer");
        thread::sleep(ASKED_EVERY);
    }
}

fn lost_in_restarts(world: &mut World, at: usize, pod: &Running, router: Option<&Router>) -> u32 {
    world.stop_forwarding(1 - at);
    let far = Namespace::existing(world.far().name().to_owned());
    let (node, gateway) = (&mut world.nodes[at], &world.outside);
    lost_in_both_families(&far, pod, || {
        for end in [Agent::stop, Agent::kill] {
            end(&mut node.agent);
            if router.is_none() {
                probe_again(gateway, &pod.addresses);
            }
            node.restart_agent();
            until("the session is back", || {
                router.is_none_or(|router| router.is_synced(Peering::EXTERNAL, at))
            });
            thread::sleep(AFTERMATH);
        }
    })
}

/// A cached neighbour would hide a node that has stopped answering ARP and ND. A flush of the cache would itself drop packets.
fn probe_again(gateway: &Namespace, addresses: &[IpAddr]) {
    for address in addresses {
        let entry = || ip(gateway, &format!("neigh show to {address} dev eth0"));
        let cached = entry();
        let mac = cached
            .split_whitespace()
            .nth(2)
            .expect("ADDRESS lladdr MAC");
        ip(
            gateway,
            &format!("neigh replace {address} dev eth0 lladdr {mac} nud probe"),
        );
        until("the node answers without its agent", || {
            entry().contains("REACHABLE")
        });
    }
}

fn growth_mb() -> f64 {
    let world = World::office(1, &[]);
    world.berthctl("vswitch set pods --announce bgp");
    let (listener, mut stream) = (scripted::listen(&world.outside), None);
    Peering::EXTERNAL.set(&world, "");
    until("the agent connects", || {
        stream = listener.accept().ok();
        stream.is_some()
    });
    let (mut stream, _) = stream.expect("it was waited for");
    let agent = &world.nodes[0].agent;
    let before_kb = agent.own_kb();
    let sender = thread::spawn(move || {
        stream.set_read_timeout(Some(patience()))?;
        stream.set_write_timeout(Some(patience()))?;
        stream.write_all(&scripted::greeting())?;
        for first in (0..ROUTES).step_by(ROUTES_PER_UPDATE as usize) {
            stream.write_all(&scripted::update(first..first + ROUTES_PER_UPDATE))?;
        }
        // Its complaint about this header proves that the agent has read all routes.
        stream.write_all(&scripted::MALFORMED)?;
        scripted::notification(&stream)
    });
    let mut peak_kb = before_kb;
    while !sender.is_finished() {
        thread::sleep(ASKED_EVERY);
        peak_kb = peak_kb.max(agent.own_kb());
    }
    let code = sender.join().expect("no panic").expect("the session lasts");
    assert_eq!(code, 1, "Message Header Error");
    (peak_kb - before_kb) as f64 * 1024.0 / 1e6
}
