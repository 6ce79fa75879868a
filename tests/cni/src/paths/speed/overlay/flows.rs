//! What it costs to record flows, and whether every call is counted.

use berth_testkit::namespace::apart;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};

use super::case::{Case, connection_us, exchange_us};
use super::pair::Pair;
use super::{AUTO_OPTION, V1_OPTION, row};
use crate::paths::World;
use crate::paths::kubernetes::Kubernetes;
use crate::paths::packets::PORT;
use crate::paths::speed::NO_VXLAN;

const TITLE: &str = "Recording flows";
const CALLS: u32 = 30_000;
/// The name and the agents' options of each pair of nodes. A pair that records follows its like that does not.
const PAIRS: [(&str, [&str; 2]); 4] = [
    ("V2", [AUTO_OPTION, "--flows=false"]),
    ("V2 with flows", [AUTO_OPTION, "--flows=true"]),
    ("V1", [V1_OPTION, "--flows=false"]),
    ("V1 with flows", [V1_OPTION, "--flows=true"]),
];

/// IPv4 only.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let mut world = World::routed(0);
    let mut proxies = Vec::new();
    for (_, options) in PAIRS {
        proxies.extend([options; 2].map(|options| world.join_as_installed(&options)));
    }
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let mut pairs = Vec::new();
    for (at, (name, options)) in PAIRS.into_iter().enumerate() {
        let mut pair = Pair::start(name, &world, &kubernetes, 2 * at);
        pair.serve(&kubernetes, &proxies);
        if options.contains(&AUTO_OPTION) {
            pair.wait_for_v2(&world);
        }
        pairs.push(pair);
    }
    let cases = Vec::from_iter(pairs.iter().map(Pair::to_other_node));
    let with_ratios = |name, values_us, most| {
        let mut row = row(name, &cases, values_us);
        for alike in cases.chunks(2) {
            row = row.ratio(&alike[1].name, &alike[0].name, AtMost(most));
        }
        row
    };
    let trip = with_ratios("round trip", exchange_us(&cases, 1), 1.0);
    let connection = with_ratios("new connection", connection_us(&cases), 1.07);

    let recording = [1, 3];
    let counts = recording.map(|at| counted(&world, &pairs[at], &cases[at]));
    let names = recording.map(|at| PAIRS[at].0);
    let count = Row::new(
        "counted of 30,000",
        "calls",
        names,
        counts.map(|calls| calls as f64),
    );
    let is_exact = counts == [u64::from(CALLS); 2];
    let faults = (!is_exact).then(|| "the flows do not count every call once".to_owned());
    Section::new(TITLE, [trip, connection, count])
        .with_faults(Vec::from_iter(faults))
        .note(
            "Processor time of both ends, as medians of alternating rounds of TCP between pods of two nodes. Each node has \
             kube-proxy and 30 pods in VXLAN. `berthctl flows` gives the count.",
        )
}

/// By how much [`CALLS`] new connections raise the count of the pair's client.
fn counted(world: &World, pair: &Pair<'_>, case: &Case<'_>) -> u64 {
    let total = || -> u64 {
        let answer = world.berthctl(&format!("flows --pod {} --port {PORT}", pair.client_name()));
        let flows = answer["items"].as_array().expect("a list");
        flows.iter().filter_map(|flow| flow["calls"].as_u64()).sum()
    };
    let before = total();
    apart(|| case.call(CALLS));
    total() - before
}
