//! The overlay on both data paths, beside VXLAN that is set up by hand, and hosts without Berth.

use berth_cloud_sim::links::OUTSIDE_IPV4;
use berth_testkit_core::measurement::Section;
use berth_testkit_core::measurement::Target::AtMost;
use serde_json::json;

use super::{NO_VXLAN, PODS, exchange_rows};
use crate::chain::Pod;
use crate::paths::node::{Node, Running};
use crate::paths::overlay::{Underlay, plain_vxlan};
use crate::paths::packets::{PORT, connect, talk};
use crate::paths::{World, addresses};

const TITLE: &str = "The overlay";
const V1: &str = "Berth";
/// A device with static routes.
const PLAIN: &str = "plain VXLAN";
/// The same behind a bridge, with Flannel's rules.
const FLANNEL: &str = "as Flannel";
const V2: &str = "Berth with V2";
const HOSTS: &str = "host to host";
const CASES: [&str; 5] = [V1, PLAIN, FLANNEL, V2, HOSTS];

/// IPv4 only. All nodes have a Service, as under kube-proxy.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let mut worlds = [(); 2].map(|()| World::overlay(2, Underlay::Ipv4, &[]));
    worlds[1].switch_data_path("v2");
    let pods = worlds
        .each_ref()
        .map(|world| [0, 1].map(|at| pods(world, &world.nodes[at])));
    worlds[1].nodes.iter().for_each(Node::wait_for_fast_path);
    let others = [(3, false), (5, true)]
        .map(|(first, as_flannel)| plain_vxlan(&worlds[0].outside, first, as_flannel));
    let [plain, flannel] = others
        .each_ref()
        .map(|[(_, near, _), (_, far, address)]| connect(near, far, (*address, PORT)));
    let [v1, v2] = pods
        .each_ref()
        .map(|[near, far]| connect(&near[0], &far[0], (far[0].addresses[0], PORT)));
    // Not Berth's nodes: its rules and programs slow their own packets too, which would flatter the ratio.
    let [(near, ..), (far, ..)] = &others[0];
    let hosts = connect(near, far, (addresses(far)[0], PORT));
    let mut ends = [v1, plain, flannel, v2, hosts];
    let [trip, trip_wall] = exchange_rows("round trip", CASES, &mut ends, 1);
    let [bulk, bulk_wall] = exchange_rows("60 kB there and back", CASES, &mut ends, 60_000);
    let rows = [
        trip.ratio(V2, PLAIN, AtMost(0.70))
            .ratio(V2, HOSTS, AtMost(1.25)),
        trip_wall.ratio(V1, PLAIN, AtMost(1.1)),
        bulk.ratio(V2, HOSTS, AtMost(1.35)),
        bulk_wall.ratio(V1, PLAIN, AtMost(1.1)),
    ];
    Section::new(TITLE, rows).note(
        "Medians of alternating rounds of TCP over IPv4, between pods of two nodes behind a router, with masquerading. One thread has \
         both ends.",
    )
}

fn pods(world: &World, node: &Node) -> Vec<Running> {
    node.serve(([172, 16, 0, 1], 80).into(), OUTSIDE_IPV4.into(), false);
    let ipv4 = json!({"ip_stack": "ipv4"});
    let run = |at| node.run_with(Pod::new(&format!("{}-{at}", node.namespace.name())), &ipv4);
    let pods = Vec::from_iter((0..PODS).map(run));
    let caller = talk(
        &pods[0],
        &world.outside,
        (addresses(&world.outside)[0], PORT),
    );
    assert_eq!(
        caller,
        addresses(&node.namespace)[0],
        "pods masquerade, as with the chart"
    );
    pods
}
