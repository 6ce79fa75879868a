//! Promises about the fast path that share a cluster, because each new node must load the eBPF
//! programs. Each step gets new pods, and nodes without the earlier steps' nftables rules.
//!
//! A promise that stops an agent, or that needs other options, has a test of its own.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::virtual_machine::with_vxlan;

use super::{conntrack, first_packet, tracking, tunnel, verifier, with_v2};

/// A function that shows one promise. It gets two pods of the first node and one of the second.
type Step = fn(&World, &[Running; 3]);

/// The nftables tables that steps may create, in the family `inet`.
const TABLES: [&str; 4] = ["berth-closed", "berth-test", "proxy", "seen"];

/// Promise: that of each step, on the overlay.
#[test]
fn on_the_overlay() {
    with_vxlan(|| {
        play(
            World::overlay(2, Underlay::Ipv4, &[]),
            &[
                verifier::the_programs_leave_room_for_other_kernels,
                first_packet::rules_judge_every_new_flow,
                first_packet::an_icmp_error_returns_its_connection_to_conntrack,
                conntrack::one_port_reaches_a_pod_and_its_service,
                conntrack::conntrack_follows_udp_by_samples,
                tunnel::merged_packets_skip_the_driver_unless_the_pod_forwards_them,
                super::the_programs_speak_vxlan,
            ],
        );
    });
}

/// Promise: that of each step, on a routed network.
#[test]
fn on_a_routed_network() {
    play(
        World::routed(2),
        &[
            conntrack::an_unused_address_is_unreachable,
            conntrack::a_load_balancer_in_the_subnet_is_translated,
            super::a_guest_behind_a_bridge_is_reached,
            first_packet::an_old_entry_ends_with_the_connection_that_reuses_it,
            tracking::the_entry_of_a_rejected_call_is_replaced,
        ],
    );
}

fn play(world: World, steps: &[Step]) {
    // No pod gets the address of an earlier step's pod, which the nodes may still remember.
    world.berthctl("vswitch set pods --cooling 1h");
    let world = with_v2(world);
    let places = [(0, "pod"), (0, "near"), (1, "far")];
    for (number, step) in steps.iter().enumerate() {
        let pods = places.map(|(at, name)| world.nodes[at].run(&format!("{name}-{number}")));
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        let [pod, _, far] = &pods;
        until("calls between the nodes are fast", || {
            let ends = connect(pod, far, (far.addresses[0], PORT));
            world.nodes.iter().all(|node| node.carries_fast(&ends))
        });
        step(&world, &pods);
        for ((at, _), pod) in places.into_iter().zip(&pods) {
            world.nodes[at].stop(pod);
        }
        world.nodes.iter().for_each(remove_rules);
    }
}

/// Deletes a step's tables, and waits until the agent no longer leaves any packets to their rules.
fn remove_rules(node: &Node) {
    let commands = TABLES.map(|name| format!("add table inet {name}; delete table inet {name}"));
    node.nft(&commands.join("; "));
    until("no packets are left to the kernel", || {
        node.exceptions().is_empty()
    });
}
