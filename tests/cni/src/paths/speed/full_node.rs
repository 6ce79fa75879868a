//! Mode `shared` without V2: a pod among 210 against one that is alone on its node. Both are in one VPC, and call the same host.

use berth_cloud_sim::links::OUTSIDE_IPV4;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};
use serde_json::json;

use super::{ROUNDS, exchange_us, medians};
use crate::chain::Pod;
use crate::paths::World;
use crate::paths::packets::{PORT, connect};

/// Seven full ENIs.
const PODS: usize = 210;
const CASES: [&str; 2] = ["210 pods", "one pod"];

/// IPv4 only. Both nodes have a Service, as under kube-proxy.
pub fn measure() -> Section {
    let mut world = World::in_vpc(&["--mode shared --min-idle 30", "--mode shared"]);
    let ipv4 = json!({"ip_stack": "ipv4"});
    let run = |node: usize, at| world.nodes[node].run_with(Pod::new(&format!("pod-{at}")), &ipv4);
    let (many, alone) = (Vec::from_iter((0..PODS).map(|at| run(0, at))), run(1, PODS));
    for node in &world.nodes {
        node.serve(([172, 16, 0, 1], 80).into(), OUTSIDE_IPV4.into(), false);
    }
    // The kernel tries the newest rules last.
    let mut ends =
        [&many[PODS - 1], &alone].map(|pod| connect(pod, &world.outside, (OUTSIDE_IPV4, PORT)));
    let mut row = |name| {
        let times_us: [f64; 2] = medians(ROUNDS, |at| exchange_us(&mut ends[at], 1).processor_us);
        Row::new(name, "processor µs", CASES, times_us)
    };
    let marked = row("round trip").ratio(CASES[0], CASES[1], AtMost(1.05));
    // The control: without the ENIs' marks, the kernel tries each pod's rule.
    for node in &mut world.nodes {
        node.agent.kill();
        node.nft("flush chain inet berth mark_eni");
    }
    let unmarked = row("the same without the ENIs' marks");
    Section::new("A full node, on shared ENIs", [marked, unmarked])
}
