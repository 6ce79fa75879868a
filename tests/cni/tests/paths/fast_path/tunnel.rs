//! The shortcuts that the programs take in the overlay.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{script, sysctl};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, ip};
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use serde_json::Value;

fn bytes_through_driver(node: &Node) -> u64 {
    let shown = ip(&node.namespace, "-json -stats link show vxlan.berth");
    let links: Value = serde_json::from_str(&shown).expect("JSON");
    links[0]["stats64"]["rx"]["bytes"]
        .as_u64()
        .expect("a count")
}

/// It gets the pod's connections, as with KubeVirt's masquerade binding.
pub fn guest_behind(pod: &Namespace) -> Namespace {
    let guest = Namespace::new("guest");
    ip(
        pod,
        &format!(
            "link add tap up type veth peer name eth0 netns {}",
            guest.name()
        ),
    );
    ip(pod, "addr add 10.0.2.1/24 dev tap");
    script(
        &guest,
        "addr add 10.0.2.2/24 dev eth0; link set eth0 up; route add default via 10.0.2.1",
    );
    sysctl(pod, "ipv4/ip_forward=1");
    let rules = "table ip guest { chain in { type nat hook prerouting priority -100; iifname eth0 dnat to 10.0.2.2; }; }";
    pod.inside(|| run("nft", &[rules]));
    guest
}

/// Promise: merged TCP packets reach a pod's socket past the VXLAN driver, also after the router's MAC has changed. Those that the pod
/// forwards pass the driver, which clears their offload flags (control).
pub fn merged_packets_skip_the_driver_unless_the_pod_forwards_them(
    world: &World,
    [pod, _, far]: &[Running; 3],
) {
    let passes_driver = |server: &Namespace| {
        let before = bytes_through_driver(&world.nodes[1]);
        talk(pod, server, (far.addresses[0], PORT));
        // A few small packets may do so anyway.
        bytes_through_driver(&world.nodes[1]) > before + 500
    };
    until("the programs unwrap all packets", || !passes_driver(far));
    ip(&world.outside, "link set port1 address 02:00:00:00:00:99");
    ip(&world.nodes[0].namespace, "neigh flush dev eth0");
    until("they use the new MAC", || !passes_driver(far));
    assert!(passes_driver(&guest_behind(far)));
}
