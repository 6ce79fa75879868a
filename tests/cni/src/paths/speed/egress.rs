//! What a call from an egress claim's address costs, and how long its announcer's death stalls a connection.

use std::time::Instant;

use berth_testkit::process::Signal;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};

use super::{ROUND, ROUNDS, call, exchanges_per_s, medians};
use crate::paths::World;
use crate::paths::egress::{CLAIM, SELECTED, spec};
use crate::paths::kubernetes::Kubernetes;
use crate::paths::packets::{connect, listen, round_trip};

const TITLE: &str = "One outgoing address";
const MASQUERADED: &str = "masqueraded, without a claim";
const ON_ANNOUNCER: &str = "from the announcer";
const ELSEWHERE: &str = "from another node";
const OPTIONS: [&str; 1] = ["--data-path=auto"];

pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, super::NO_VXLAN);
    }
    let mut rows = Vec::from(costs());
    let stalled = [false, true].map(stall_s);
    let cases = ["on the link", "by BGP, to BIRD"];
    rows.push(Row::new("an open connection stalls", "s", cases, stalled).target(AtMost(5.0)));
    Section::new(TITLE, rows).note(
        "Medians of alternating rounds over IPv4, to a host behind the router. For the stall, the server is frozen and the announcer unplugged.",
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
    let call_us: [f64; 3] = medians(ROUNDS, |at| {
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
    });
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
