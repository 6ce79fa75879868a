//! Connections to pods beside a long list of another program's NAT rules.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::virtual_machine::with_vxlan;

use crate::overlay::two_pods;

const VXLAN_PORT: u16 = 4789;

/// Adds a list like kube-proxy's. Its last rules count the tests' connections that have passed it, and the tunnel's.
fn add_list(node: &Node) {
    let rule = |last| format!("ip daddr 172.16.0.{last} tcp dport 80 dnat ip to 192.0.2.1; ");
    let rules = String::from_iter((1..50).map(rule));
    node.nft(&format!(
        "table inet other {{ counter passed {{ }}; \
         chain services {{ {rules} tcp dport {PORT} counter name passed; udp dport {VXLAN_PORT} counter name passed; }}; \
         chain arriving {{ type nat hook prerouting priority -100; jump services; }}; \
         chain own {{ type nat hook output priority -100; jump services; }}; }}"
    ));
}

/// How many nodes' lists a call of each family passes.
fn lists_passed(world: &World, from: &Running, to: &Running) -> usize {
    let read = |node: &Node| node.nft("list counter inet other passed");
    let before = Vec::from_iter(world.nodes.iter().map(read));
    for address in &to.addresses {
        assert!(from.addresses.contains(&talk(from, to, (*address, PORT))));
    }
    let both = world.nodes.iter().zip(before);
    both.filter(|(node, before)| read(node) != *before).count()
}

fn redirect(node: &Node, from: IpAddr, to: IpAddr) {
    let family = if from.is_ipv6() { "ip6" } else { "ip" };
    node.nft(&format!(
        "add rule inet other services {family} daddr {from} dnat {family} to {to}"
    ));
}

fn skips_only_what_no_rule_concerns(mut world: World) {
    let [pod, far] = two_pods(&world);
    world.nodes.iter().for_each(add_list);
    until("calls skip both lists", || {
        lists_passed(&world, &pod, &far) == 0
    });
    let [listed, instead] = ["listed", "instead"].map(|name| world.nodes[1].run(name));
    for (from, to) in listed.addresses.iter().zip(&instead.addresses) {
        redirect(&world.nodes[0], *from, *to);
        talk(&pod, &instead, (*from, PORT));
    }
    until("other pods still skip them", || {
        lists_passed(&world, &pod, &far) == 0
    });
    world.nodes[1].agent.kill();
    assert_eq!(lists_passed(&world, &pod, &far), 1, "the control");
}

/// Promise: on both data paths, calls between pods and the tunnel's packets skip a long list of NAT rules. A rule for a pod's address
/// counts, and a node without its agent skips nothing.
#[test]
fn the_overlay_skips_long_lists() {
    with_vxlan(|| {
        for data_path in ["--data-path=v1", "--data-path=auto"] {
            skips_only_what_no_rule_concerns(World::overlay(2, Underlay::Ipv4, &[data_path]));
        }
    });
}

/// Promise: the same holds on shared ENIs.
#[test]
fn shared_enis_skip_long_lists() {
    skips_only_what_no_rule_concerns(World::in_vpc(&["--mode shared"; 2]));
}
