//! DataPath V2 between pods of two nodes, beside the same without it, `ptp`, and the nodes themselves.

use berth_cloud_sim::links::OUTSIDE_IPV4;
use berth_testkit_core::measurement::Section;
use berth_testkit_core::measurement::Target::AtMost;
use serde_json::{Value, json};

use super::policy::{PODS_PER_NODE, POLICIES, cluster, name};
use super::{PODS, exchange_rows, routable};
use crate::chain::Pod;
use crate::paths::node::Running;
use crate::paths::packets::{PORT, connect};
use crate::paths::{World, addresses};

const V2: &str = "V2";
const GUARDED: &str = "V2, 1,000 policies";
const SHARED: &str = "shared";
const HOSTS: &str = "host to host";
const CASES: [&str; 5] = [V2, GUARDED, SHARED, "ptp", HOSTS];

/// IPv4 only. All nodes have a Service, as under kube-proxy.
pub fn measure() -> Section {
    let pool = format!("--mode shared --min-idle {PODS}");
    let mut worlds = [(); 4].map(|()| World::in_vpc(&[&*pool; 2]));
    let [v2, guarded, ..] = &mut worlds;
    v2.switch_data_path("v2");
    // Only this cluster has an operator, so only its nodes could get the table for Services.
    for node in &mut guarded.nodes {
        node.agent.set_option("--replace-kube-proxy", "off");
    }
    guarded.switch_data_path("v2");
    guarded.switch_policies("enforce");
    let _kubernetes = cluster(guarded, POLICIES);
    let pods = [0, 1, 2].map(|at| [0, 1].map(|node| pods(&worlds[at], node)));
    let folder = tempfile::tempdir().expect("a folder");
    let ptp = [0, 1].map(|node| routable(&worlds[3], node, &ptp_config(folder.path())));
    for node in worlds.iter().flat_map(|world| &world.nodes) {
        node.serve(([172, 16, 0, 1], 80).into(), OUTSIDE_IPV4.into(), false);
    }
    worlds[..2]
        .iter()
        .flat_map(|world| &world.nodes)
        .for_each(|node| node.wait_for_fast_path());
    let between = |near: &Running, far: &Running| connect(near, far, (far.addresses[0], PORT));
    let [v2, guarded, v1] = pods
        .each_ref()
        .map(|[near, far]| between(&near[0], &far[0]));
    let [near, far] = [0, 1].map(|node| &worlds[3].nodes[node].namespace);
    let hosts = connect(near, far, (addresses(far)[0], PORT));
    let mut ends = [v2, guarded, v1, between(&ptp[0], &ptp[1]), hosts];
    let [trip, trip_wall] = exchange_rows("round trip", CASES, &mut ends, 1);
    let [bulk, bulk_wall] = exchange_rows("60 kB there and back", CASES, &mut ends, 60_000);
    // The targets are for processor time, which other work on the machine disturbs least.
    let rows = [
        trip.ratio(V2, SHARED, AtMost(0.70))
            .ratio(V2, HOSTS, AtMost(1.15))
            .ratio(GUARDED, SHARED, AtMost(0.80)),
        trip_wall,
        bulk.ratio(V2, SHARED, AtMost(0.75)),
        bulk_wall,
    ];
    Section::new("DataPath V2", rows).note(
        "Medians of alternating rounds of TCP over IPv4, between pods of two nodes with 30 pods each. One thread has both ends.",
    )
}

/// The policies let the first pods of all nodes talk, by their last rule.
fn pods(world: &World, node: usize) -> Vec<Running> {
    let ipv4 = json!({"ip_stack": "ipv4"});
    let run = |at| world.nodes[node].run_with(Pod::new(&name(node * PODS_PER_NODE + at)), &ipv4);
    (0..PODS).map(run).collect()
}

fn ptp_config(folder: &std::path::Path) -> Value {
    json!({
        "name": "ptp", "type": "ptp",
        "ipam": {"type": "host-local", "subnet": "10.3.0.0/24", "dataDir": folder, "routes": [{"dst": "0.0.0.0/0"}]},
    })
}
