//! Measures the rate of short calls to one destination that a node sustains with a new egress
//! claim, against a node that masquerades.

use std::thread;
use std::time::{Duration, Instant};

use berth_testkit::namespace::Namespace;
use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section};

use super::{MASQUERADED, ON_ANNOUNCER, OPTIONS};
use crate::paths::World;
use crate::paths::egress::{CLAIM, SELECTED, ShortCalls, ports_of, spec};
use crate::paths::kubernetes::Kubernetes;
use crate::paths::packets::repeated_syns;
use crate::paths::speed::{NO_VXLAN, processor_us};

/// How long the pods call in a full run. It is longer than conntrack keeps a closed connection.
pub const SECONDS: u16 = 180;
const TITLE: &str = "One outgoing address: a busy node";
/// A call fails after this time, which allows for one repeated SYN.
const TIMEOUT: Duration = Duration::from_secs(2);
/// TCP repeats a lost SYN after a second, so a call that took this long has probably lost one.
const STALLED_FROM: Duration = Duration::from_millis(900);
/// The length of the periods at the start and at the end whose rates are shown separately.
const EDGE_S: usize = 10;

/// The outcome of one pod's calls.
struct Tally {
    /// The number of successful calls that began in each second.
    calls_by_second: Vec<u32>,
    stalled: u32,
    failed: u32,
    repeated_syns: u64,
    /// The processor time of all calls, including the kernel's work on the way.
    processor_us: f64,
}

/// Lets both pods call for this many seconds. They call at the same time, so that other load on
/// the machine slows both alike. Taking turns would hide the ramp, because the node could get more
/// ports during the other pod's turn.
pub fn measure(seconds: u16) -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let seconds = usize::from(seconds);
    let plain = World::office(1, &OPTIONS);
    let world = World::office(2, &OPTIONS);
    world.announce_on_link();
    let kubernetes = Kubernetes::start(&world, Vec::new());
    kubernetes.set_egress(CLAIM, spec());
    let announcer = kubernetes.announcer(&world);
    let masqueraded = plain.nodes[0].run("plain");
    let selected = kubernetes.run(&world, announcer, "busy", SELECTED);
    let count_ports = || ports_of(&kubernetes.egress().blocks, announcer).len() as f64;
    let first_ports = count_ports();

    let servers = [&plain, &world]
        .map(|world| ShortCalls::listen(world.far(), world.partner()[0].ip(), TIMEOUT));
    let pods: [&Namespace; 2] = [&masqueraded, &selected];
    let tallies = thread::scope(|scope| {
        let threads = [0, 1].map(|at| {
            let pod = pods[at];
            let server = &servers[at];
            scope.spawn(move || pod.inside(|| Tally::of_calls(server, seconds)))
        });
        threads.map(|thread| thread.join().expect("no panic"))
    });

    let row = |name: &str, unit, value: &dyn Fn(&Tally) -> f64| {
        let cases = [MASQUERADED, ON_ANNOUNCER];
        Row::new(name, unit, cases, tallies.iter().map(value))
    };
    let rate_row = |name: &str, from_s: usize, until_s: usize, target| {
        let rate = |tally: &Tally| mean(&tally.calls_by_second[from_s..until_s]);
        row(name, "1/s", &rate).ratio(ON_ANNOUNCER, MASQUERADED, target)
    };
    let edge_s = EDGE_S.min(seconds);
    let whole = format!("short calls for {seconds} s");
    let rows = [
        rate_row(&whole, 0, seconds, Some(AtLeast(0.8))),
        rate_row(&format!("in the first {edge_s} s"), 0, edge_s, None),
        rate_row(
            &format!("in the last {edge_s} s"),
            seconds - edge_s,
            seconds,
            None,
        ),
        row("processor time of a call", "µs", &|tally| {
            tally.processor_us / f64::from(tally.calls_by_second.iter().sum::<u32>())
        }),
        row("repeated SYNs", "", &|tally| tally.repeated_syns as f64),
        row("calls that stalled for a second", "", &|tally| {
            tally.stalled.into()
        }),
        row("failed calls", "", &|tally| tally.failed.into()).target_of(ON_ANNOUNCER, AtMost(0.0)),
        Row::new(
            "the node's ports",
            "",
            ["at the start", "at the end"],
            [first_ports, count_ports()],
        ),
    ];
    Section::new(TITLE, rows).note(
        "Both pods call at the same time, each in a cluster of its own, over IPv4 and as fast as they can. A call is one request and one answer, and the server closes first. The claim is new and has the default settings.",
    )
}

impl Tally {
    /// Makes one call after the other from the current thread's network namespace.
    fn of_calls(server: &ShortCalls, seconds: usize) -> Self {
        let mut tally = Self {
            calls_by_second: vec![0; seconds],
            stalled: 0,
            failed: 0,
            repeated_syns: 0,
            processor_us: 0.0,
        };
        let begun = Instant::now();
        loop {
            let called_at = begun.elapsed();
            let Some(calls) = tally.calls_by_second.get_mut(called_at.as_secs() as usize) else {
                // The thread and the pod are new, so both counters began at zero.
                tally.repeated_syns = repeated_syns();
                tally.processor_us = processor_us();
                return tally;
            };
            if server.call().is_ok() {
                *calls += 1;
                tally.stalled += u32::from(begun.elapsed() - called_at >= STALLED_FROM);
            } else {
                tally.failed += 1;
            }
        }
    }
}

fn mean(counts: &[u32]) -> f64 {
    f64::from(counts.iter().sum::<u32>()) / counts.len() as f64
}
