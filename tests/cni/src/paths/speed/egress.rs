//! What a call from an egress claim's address costs, and how long its announcer's death stalls a connection.

pub mod busy_node;

use std::time::{Duration, Instant};

use berth_testkit::process::Signal;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};

use super::{ROUND, ROUNDS, call, exchanges_per_s, medians};
use crate::admin::until;
use crate::paths::World;
use crate::paths::egress::{CLAIM, SELECTED, spec};
use crate::paths::kubernetes::Kubernetes;
use crate::paths::packets::{connect, listen, round_trip};

const TITLE: &str = "One outgoing address";
const MASQUERADED: &str = "masqueraded, without a claim";
const ON_ANNOUNCER: &str = "from the announcer";
const ELSEWHERE: &str = "from another node";
const OPTIONS: [&str; 2] = ["--data-path=auto", super::NO_TABLE];
/// How long the nodes' blocks must stay the same before new connections are measured. Conntrack
/// keeps a reset connection for ten seconds, so the number of ports in use is steady by then.
const STEADY_FOR: Duration = Duration::from_secs(12);

pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, super::NO_VXLAN);
    }
    let mut rows = Vec::from(costs());
    let stalled = [false, true].map(stall_s);
    let cases = ["on the link", "by BGP, to BIRD"];
    rows.push(Row::new("an open connection stalls", "s", cases, stalled).target(AtMost(5.0)));
    Section::new(TITLE, rows).note(
        "Medians of alternating rounds over IPv4, to a host behind the router. New connections are measured after all three pods have called until the blocks stopped growing. For the stall, the server is frozen and the announcer unplugged.",
    )
}

/// The masqueraded pod has a cluster of its own, so it pays for none of the claim's rules.
fn costs() -> [Row; 2] {
    let plain = World::office(1, &OPTIONS);
    let world = World::office(2, &OPTIONS);
    world.announce_on_link();
    let kubernetes = Kubernetes::start(&world, Vec::new());
    kubernetes.set_egress(CLAIM, spec());
    let announcer = kubernetes.announcer(&world);
    let pods = [
        plain.nodes[0].run("plain"),
        kubernetes.run(&world, announcer, "near", SELECTED),
        kubernetes.run(&world, 1 - announcer, "far", SELECTED),
    ];
    let hosts = [plain.far(), world.far(), world.far()];
    let partner = world.partner()[0];
    let mut ends = [0, 1, 2].map(|at| connect(&pods[at], hosts[at], partner));
    let round_trip_us: [f64; 3] = medians(ROUNDS, |at| 1e6 / exchanges_per_s(&mut ends[at], 1));
    let time_calls_us = |at: usize| {
        let listener = hosts[at].inside(listen);
        pods[at].inside(|| {
            let begun = Instant::now();
            let mut calls = 0.0;
            while begun.elapsed() < ROUND {
                call(partner, &listener).expect("it connects");
                calls += 1.0;
            }
            begun.elapsed().as_secs_f64() * 1e6 / calls
        })
    };
    warm_up(&kubernetes, || {
        medians::<3>(1, time_calls_us);
    });
    let call_us: [f64; 3] = medians(ROUNDS, time_calls_us);
    let row = |name, took_us: [f64; 3]| {
        Row::new(name, "µs", [MASQUERADED, ON_ANNOUNCER, ELSEWHERE], took_us).ratio(
            ON_ANNOUNCER,
            MASQUERADED,
            AtMost(1.1),
        )
    };
    [
        row("a new connection", call_us),
        row("round trip", round_trip_us),
    ]
}

/// Repeats a round of calls until the claim's blocks have not changed for [`STEADY_FOR`].
fn warm_up(kubernetes: &Kubernetes, round: impl Fn()) {
    let mut blocks = Vec::new();
    let mut changed_at = Instant::now();
    until("the blocks have stopped changing", || {
        // `until` pauses between its checks. Many rounds make those pauses negligible.
        (0..10).for_each(|_| round());
        let latest = kubernetes.egress().blocks;
        if latest != blocks {
            blocks = latest;
            changed_at = Instant::now();
        }
        changed_at.elapsed() >= STEADY_FOR
    });
}

fn stall_s(by_bgp: bool) -> f64 {
    let mut world = World::office(3, &OPTIONS);
    let _router = by_bgp.then(|| world.announce_to_bird());
    if !by_bgp {
        world.announce_on_link();
    }
    let kubernetes = Kubernetes::start(&world, Vec::new());
    kubernetes.set_egress(CLAIM, spec());
    let announcer = kubernetes.announcer(&world);
    let pod = kubernetes.run(&world, (announcer + 1) % 3, "billing", SELECTED);
    let ends = connect(&pod, world.far(), world.partner()[0]);
    let server = &world.cluster.members()[0];
    server.signal(Signal::STOP).expect("it runs");
    world.unplug(announcer);
    let begun = Instant::now();
    round_trip(&ends, &mut [0]);
    begun.elapsed().as_secs_f64()
}
