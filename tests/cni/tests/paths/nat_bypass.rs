//! Connections to pods beside a long list of another program's NAT rules.

use std::net::{IpAddr, UdpSocket};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, sysctl};
use berth_cni_tests::paths::packets::{PORT, connect, receive, round_trip, talk};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;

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

/// A UDP flow from one pod to an address of another.
struct Stream {
    client: UdpSocket,
    dialed: IpAddr,
}

impl Stream {
    /// Starts the flow, and waits until it reaches `to`.
    fn start(from: &Running, to: &Running, family: usize) -> Self {
        let client = from.inside(|| UdpSocket::bind((from.addresses[family], 0)));
        let stream = Self {
            client: client.expect("a free port"),
            dialed: to.addresses[family],
        };
        stream.wait_until_it_reaches(to);
        stream
    }

    fn wait_until_it_reaches(&self, pod: &Running) {
        let address = pod.addresses[usize::from(self.dialed.is_ipv6())];
        let server = crate::fast_path::bound(pod, usize::from(address.is_ipv6()), PORT);
        server.set_nonblocking(true).expect("an option");
        until(
            &format!("the stream to {} reaches {address}", self.dialed),
            || {
                self.client
                    .send_to(&[7], (self.dialed, PORT))
                    .expect("sent");
                receive(&server, &mut [0]).is_ok()
            },
        );
    }
}

/// Checks the shortcut while the agents run. Returns a pod of the first node and two of the second, which no rule concerns.
fn skips_only_what_no_rule_concerns(world: &World) -> [Running; 3] {
    let [pod, far] = two_pods(world);
    for node in &world.nodes {
        add_list(node);
        sysctl(&node.namespace, "netfilter/nf_conntrack_udp_timeout=900");
    }
    until("calls skip both lists", || {
        lists_passed(world, &pod, &far) == 0
    });
    let listed = world.nodes[0]
        .namespace
        .inside(|| run("nft", &["--json", "list", "ruleset"]));
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("valid JSON");
    let mut objects = listed["nftables"].as_array().expect("a list").iter();
    assert!(
        objects.all(|object| object["table"]["flags"].is_null()),
        "nft 1.0.6 prints garbage for a table that has a flag"
    );

    let [listed, instead] = ["listed", "instead"].map(|name| world.nodes[1].run(name));
    for (family, to) in instead.addresses.iter().enumerate() {
        let from = listed.addresses[family];
        let established = connect(&pod, &listed, (from, PORT));
        let stream = Stream::start(&pod, &listed, family);
        redirect(&world.nodes[0], from, *to);
        stream.wait_until_it_reaches(&instead);
        talk(&pod, &instead, (from, PORT));
        round_trip(&established, &mut [7]);
    }
    until("other pods still skip them", || {
        lists_passed(world, &pod, &far) == 0
    });
    [pod, far, instead]
}

/// Stops the first node's agent, which must delete its table.
fn ends_with_a_stop(mut world: World) {
    let [pod, far, _] = skips_only_what_no_rule_concerns(&world);
    world.nodes[0].agent.stop();
    assert!(
        world.nodes[0]
            .table_families("berth-nat-shortcut")
            .is_empty()
    );
    assert_eq!(lists_passed(&world, &pod, &far), 1, "the control");
}

/// Kills the first node's agent, and adds a rule before the next agent starts.
fn ends_with_a_kill(mut world: World) {
    let [pod, far, instead] = skips_only_what_no_rule_concerns(&world);
    let stream = Stream::start(&pod, &far, 0);
    world.nodes[0].agent.kill();
    until("the shortcut ends", || {
        lists_passed(&world, &pod, &far) == 1
    });
    redirect(&world.nodes[0], far.addresses[0], instead.addresses[0]);
    // The control: the rule alone does not move the stream.
    stream.wait_until_it_reaches(&far);
    world.nodes[0].restart_agent();
    stream.wait_until_it_reaches(&instead);
}

/// Promise: on both data paths, calls between pods and the tunnel's packets skip a long list of NAT rules, and `nft --json` still works.
/// A new rule for a pod's address also moves a UDP flow that has skipped the list, but breaks no TCP connection. A node without its
/// agent skips nothing.
#[test]
fn the_overlay_skips_long_lists() {
    with_vxlan(|| {
        ends_with_a_kill(World::overlay(2, Underlay::Ipv4, &["--data-path=v1"]));
        ends_with_a_stop(World::overlay(2, Underlay::Ipv4, &["--data-path=auto"]));
    });
}

/// Promise: the same holds on shared ENIs.
#[test]
fn shared_enis_skip_long_lists() {
    ends_with_a_kill(World::in_vpc(&["--mode shared"; 2]));
}
