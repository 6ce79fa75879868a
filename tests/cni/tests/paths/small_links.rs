//! Nodes that reach each other through a VPN, whose link leaves pods less than the 1,280 bytes that IPv6 needs.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::node::{Running, succeeded};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use serde_json::json;

use crate::overlay::two_pods;

fn shrink_uplinks(world: &World) {
    for (node, port) in world.nodes.iter().zip(1..) {
        ip(&node.namespace, "link set eth0 mtu 1280");
        ip(&world.outside, &format!("link set port{port} mtu 1280"));
    }
    for node in &world.nodes {
        until("the tunnel has shrunk", || {
            ip(&node.namespace, "link show vxlan.berth").contains("mtu 1280")
        });
    }
}

fn talk_at(mtu: u32, [near, far]: &[Running; 2]) {
    assert!(ip(near, "link show eth0").contains(&format!("mtu {mtu}")));
    for &address in &far.addresses {
        talk(near, far, (address, PORT));
    }
}

/// Promise: after the uplinks shrink to 1,280, old and new pods exchange full packets in both families.
#[test]
pub fn dual_stack_on_a_small_uplink() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv4, &[]);
        let old = two_pods(&world);
        shrink_uplinks(&world);
        talk_at(1450, &old);
        talk_at(
            1280,
            &[0, 1].map(|at| world.nodes[at].run(&format!("new-{at}"))),
        );
    });
}

/// Promise: pods without IPv6 get an MTU below 1,280, also if the tunnel itself runs over IPv6.
#[test]
fn ipv4_pods_below_1280() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv6, &[]);
        world.berthctl("vswitch create only4 --zone cn-hangzhou-i --cidr 10.89.0.0/24");
        shrink_uplinks(&world);
        let keys = json!({"ipam": {"vswitch": "only4"}});
        let pods = [0, 1].map(|at| world.nodes[at].run_with(Pod::new(&format!("pod-{at}")), &keys));
        talk_at(1210, &pods);
        succeeded(world.nodes[0].check(&pods[0]));
    });
}
