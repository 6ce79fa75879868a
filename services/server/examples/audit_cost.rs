//! Measures the leader's CPU cost of the audit, which compares the ledger with the addresses that
//! nodes and Kubernetes report. It simulates 150,000 pods on 5,000 nodes, each of which reports
//! every 15 s.
//!
//! Run it with `cargo run --release -p berthd --example audit_cost`.

#[path = "../tests/process/audit/world.rs"]
mod world;

use berthd_facts::audit::Kind;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use world::{World, node, pod, seen, status};

const NODES: u32 = 5_000;
const PODS: u32 = 150_000;
/// The interval at which each simulated node renews its session and reports its addresses.
const RENEW_EVERY_S: u32 = 15;
/// How many simulated seconds the steady state is measured for.
const MEASURED_S: u32 = 120;

fn address(pod: u32) -> IpAddr {
    Ipv4Addr::from(0x0a00_0010 + pod).into()
}

/// Returns the CPU time that this thread has used. Unlike elapsed time, it is not affected by other
/// programs.
fn processor_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("a Linux kernel");
    Duration::from_nanos(
        text.split(' ')
            .next()
            .and_then(|field| field.parse().ok())
            .expect("a number"),
    )
}

/// Simulates one second, in which some of the nodes report and the audit runs once. Returns the
/// number of commands that the audit wrote.
fn simulate_second(world: &mut World, second: u32) -> usize {
    for number in (second % RENEW_EVERY_S..NODES).step_by(RENEW_EVERY_S as usize) {
        let sightings = (number..PODS)
            .step_by(NODES as usize)
            .map(|at| seen(address(at), at.into(), Kind::Assigned));
        world
            .audit
            .report_node(node(number + 1), sightings.collect(), world.now_ms);
    }
    world.round()
}

fn main() {
    let mut world = World::new("10.0.0.0/14", NODES);
    (0..PODS).for_each(|at| world.bind(&format!("web-{at}"), at % NODES + 1, address(at)));
    let elected = processor_time();
    (0..PODS).for_each(|at| {
        world.report_pod(
            pod(&format!("web-{at}")),
            Some(status(at % NODES + 1, address(at))),
        )
    });
    let mut written: usize = (0..RENEW_EVERY_S)
        .map(|at| simulate_second(&mut world, at))
        .sum();
    let loaded = processor_time();
    written += (0..MEASURED_S)
        .map(|at| simulate_second(&mut world, at))
        .sum::<usize>();
    let percent = (processor_time() - loaded).as_secs_f64() * 100.0 / f64::from(MEASURED_S);
    println!(
        "{PODS} pods: {:.2?} for a new leader, then {percent:.1} % of a core; {written} raft writes",
        loaded - elected
    );
}
