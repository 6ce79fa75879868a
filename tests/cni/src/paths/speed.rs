//! A pod on a shared ENI against Debian's plugins, in alternating rounds. All nodes have a Service, as under kube-proxy.

pub mod cold;
pub mod egress;
pub mod fast_path;
pub mod full_node;
pub mod memory;
pub mod moves;
pub mod outside;
pub mod overlay;
pub mod policy;
mod processes;
pub mod services;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use berth_cloud::eni::EniKind;
use berth_cloud_sim::links::OUTSIDE_IPV4;
use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section, median};
use rustix::net::sockopt::set_socket_linger;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

use super::World;
use super::node::{Node, Running, given, succeeded};
use super::packets::{PORT, connect, round_trip};
use crate::admin::until;
use crate::chain::Pod;

/// One ENI's worth. They stay while packets are measured.
const PODS: usize = 30;
const ROUNDS: usize = 101;
const ROUND: Duration = Duration::from_millis(30);
const NO_VXLAN: &str = "this kernel has no VXLAN";
/// Without this option, a node that has no kube-proxy gets the table for Services, and its rules
/// would be measured too.
const NO_TABLE: &str = "--replace-kube-proxy=off";
const BERTH: &str = "berth-cni";
/// The packet rate of a pod on a shared ENI, to that of ptp's.
const RATE_KEPT: f64 = 0.95;

/// One exchange.
#[derive(Clone, Copy)]
struct Took {
    processor_us: f64,
    wall_us: f64,
}

/// IPv4 only: with IPv6 the other plugins wait a second for duplicate address detection.
pub fn measure() -> Section {
    let world = World::in_vpc(&[
        &format!("--mode shared --min-idle {PODS}"),
        "--mode shared",
        "--mode shared",
    ]);
    until("addresses are warm", || {
        world.nodes[0].agent.lent("pods") > 0
    });
    let folder = tempfile::tempdir().expect("a folder");
    let peer = |kind: &str, subnet: &str| {
        json!({
            "name": kind, "type": kind, "isGateway": true,
            "ipam": {"type": "host-local", "subnet": subnet, "dataDir": folder.path(), "routes": [{"dst": "0.0.0.0/0"}]},
        })
    };
    let configs = [
        json!({"ip_stack": "ipv4"}),
        peer("ptp", "10.3.0.0/24"),
        peer("bridge", "10.4.0.0/24"),
    ];
    let mut pods: [Vec<Running>; 3] = Default::default();
    let routable = routable(&world, 1, &configs[1]);
    let mut away = configs.clone();
    away[1]["ipam"]["rangeStart"] = json!("10.3.0.100");
    let add_ms: [f64; 3] = medians(PODS, |at| {
        timed_add(&world.nodes[at], &away[at], &mut pods[at])
    });
    world
        .nodes
        .iter()
        .for_each(|node| node.serve(([172, 16, 0, 1], 80).into(), OUTSIDE_IPV4.into(), false));
    let mut ends = [&pods[0][PODS - 1], &routable]
        .map(|pod| connect(pod, &world.outside, (OUTSIDE_IPV4, PORT)));
    let round_trip_us: [f64; 2] = medians(ROUNDS, |at| 1e6 / exchanges_per_s(&mut ends[at], 1));
    let gigabits_per_s: [f64; 2] = medians(ROUNDS, |at| {
        exchanges_per_s(&mut ends[at], 60_000) * 2.0 * 60_000.0 * 8.0 / 1e9
    });
    let cases = [BERTH, "ptp", "bridge"];
    let rows = [
        Row::new("ADD, whole process", "ms", cases, add_ms)
            .ratio(BERTH, "ptp", AtMost(1.0))
            .ratio(BERTH, "bridge", AtMost(1.0)),
        Row::new("TCP to a host outside", "Gbit/s", cases, gigabits_per_s).ratio(
            BERTH,
            "ptp",
            AtLeast(RATE_KEPT),
        ),
        Row::new("round trip", "µs", cases, round_trip_us).ratio("ptp", BERTH, AtLeast(RATE_KEPT)),
    ];
    Section::new("The main plugin, on a shared ENI", rows).note(
        "Medians of alternating rounds over IPv4, with 30 pods on each node of the simulated VPC.",
    )
}

/// A pod of ptp's whose address is on its node's primary ENI, so that its packets take the same way through the VPC.
fn routable(world: &World, node: usize, config: &Value) -> Running {
    let eni = world
        .cloud(|cloud| {
            cloud
                .enis()
                .find(|eni| {
                    eni.instance == Some(format!("i-{}", node + 1)) && eni.kind == EniKind::Primary
                })
                .map(|eni| eni.id.clone())
        })
        .expect("its primary ENI");
    let assign = |address: &String| {
        world.by_hand(
            "AssignPrivateIpAddresses",
            &[
                ("NetworkInterfaceId", &eni),
                ("PrivateIpAddress.1", address),
            ],
        )
    };
    let mut config = config.clone();
    config["ipam"]["rangeStart"] = json!((2..12).map(|last| format!("10.3.0.{last}")).find(assign));
    world.nodes[node].run_with(Pod::new(&format!("routable-{node}")), &config)
}

fn timed_add(node: &Node, config: &Value, pods: &mut Vec<Running>) -> f64 {
    let pod = Pod::new(&format!("pod-{}", pods.len()));
    let (answer, took) = node.cni(config, |network| {
        let begun = Instant::now();
        (network.add(&pod), begun.elapsed())
    });
    let result = succeeded(answer);
    pods.push(Running {
        addresses: given(&result),
        result,
        pod,
    });
    took.as_secs_f64() * 1e3
}

/// So many bytes there and back. One thread has both ends, so the time is the kernel's path and not the scheduler's.
fn exchanges_per_s(ends: &mut (TcpStream, TcpStream), bytes: usize) -> f64 {
    for end in [&ends.0, &ends.1] {
        end.set_nodelay(true).expect("TCP");
    }
    let mut buffer = vec![0; bytes];
    let mut count = 0.0;
    let begun = Instant::now();
    while begun.elapsed() < ROUND {
        round_trip(ends, &mut buffer);
        count += 1.0;
    }
    count / begun.elapsed().as_secs_f64()
}

/// Connects, exchanges a byte, and closes by a reset, so that no socket waits out its time.
fn call(address: SocketAddr, listener: &TcpListener) -> std::io::Result<()> {
    let ends = (TcpStream::connect(address)?, listener.accept()?.0);
    round_trip(&ends, &mut [0]);
    Ok(set_socket_linger(&ends.0, Some(Duration::ZERO))?)
}

/// Medians of alternating rounds: the processor time of both ends and the network between them, and the time by the clock.
fn exchange_rows<const N: usize>(
    name: &str,
    cases: [&str; N],
    ends: &mut [(TcpStream, TcpStream); N],
    bytes: usize,
) -> [Row; 2] {
    let rounds =
        Vec::from_iter((0..ROUNDS).map(|_| ends.each_mut().map(|ends| exchange_us(ends, bytes))));
    let row = |clock, read: fn(Took) -> f64| {
        let values = (0..N).map(|at| median(rounds.iter().map(|round| read(round[at]))));
        Row::new(format!("{name}, {clock}"), "µs", cases, values)
    };
    [
        row("processor", |took| took.processor_us),
        row("wall clock", |took| took.wall_us),
    ]
}

fn exchange_us(ends: &mut (TcpStream, TcpStream), bytes: usize) -> Took {
    let (begun, processor_before_us) = (Instant::now(), processor_us());
    let wall_us = 1e6 / exchanges_per_s(ends, bytes);
    let busy = (processor_us() - processor_before_us) / (begun.elapsed().as_secs_f64() * 1e6);
    Took {
        processor_us: wall_us * busy,
        wall_us,
    }
}

/// Of this thread, in whose time the kernel also delivers the packets.
fn processor_us() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

/// A line of the agent's /proc/PID/status.
fn agent_kib(node: &Node, key: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.agent.process_id()));
    let status = status.expect("it runs");
    let line = status.lines().find(|line| line.starts_with(key));
    let number = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    number.expect("a number")
}

fn medians<const N: usize>(rounds: usize, mut measure: impl FnMut(usize) -> f64) -> [f64; N] {
    let all: Vec<[f64; N]> = (0..rounds)
        .map(|_| std::array::from_fn(&mut measure))
        .collect();
    std::array::from_fn(|at| median(all.iter().map(|round| round[at])))
}
