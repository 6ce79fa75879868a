//! The overlay on nodes whose own network is in its way: it gets through, or says why not.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::berthctl::findings;
use berth_cni_tests::paths::overlay::{Underlay, machine, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;

use crate::overlay::two_pods;

/// Whether `berthctl check` has a line with all these words.
pub fn is_reported(world: &World, words: &[&str]) -> bool {
    let found = world
        .outside
        .inside(|| findings(&world.cluster.endpoints()));
    found
        .iter()
        .any(|line| words.iter().all(|word| line.contains(word)))
}

/// Promise: a blocked UDP port and a wrong MTU reach `berthctl check` with their remedy, and leave it when they are repaired.
#[test]
fn a_broken_network_is_reported() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv4, &[]);
        let _pods = two_pods(&world);
        let node = &world.nodes[1];
        for (rule, words) in [
            (
                "udp dport 4789",
                ["node-1", "node-2", "Allow UDP port 4789"],
            ),
            ("udp length > 1400", ["node-1", "node-2", "MTU 1450"]),
        ] {
            assert!(!is_reported(&world, &words));
            node.nft(&format!("table inet host {{ chain input {{ type filter hook input priority 0; {rule} drop; }}; }}"));
            until("it is reported", || is_reported(&world, &words));
            node.nft("delete table inet host");
        }
        until("all is well", || {
            !is_reported(&world, &["UDP port"]) && !is_reported(&world, &["MTU"])
        });
    });
}

/// Promise: pods pass iptables' FORWARD policy of DROP and a final REJECT. Another firewall is named, with a remedy that works.
#[test]
fn the_hosts_firewall() {
    with_vxlan(|| {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        for (number, line) in [(1, "-P FORWARD DROP"), (2, "-A FORWARD -j REJECT")] {
            let host = machine(&world.outside, number);
            for program in ["iptables", "ip6tables"] {
                host.inside(|| run(program, &Vec::from_iter(line.split(' '))));
            }
            world.join_overlay(host, &["--overlay", "vxlan"]);
        }
        let ([near, far], node) = (two_pods(&world), &world.nodes[1]);
        talk(&near, &far, (far.addresses[1], PORT));
        // The agent adds them in its next check, and under DataPath V2 the pods have not needed them.
        until("iptables has a rule for each direction", || {
            let listed = node
                .namespace
                .inside(|| run("iptables", &["-S", "FORWARD"]));
            listed.matches("10.88.0.0/22 -m comment").count() == 2
        });
        node.nft(
            "table ip own { chain pass { type filter hook forward priority 0; policy drop; }; }",
        );
        let remedy = "insert rule ip own pass ip saddr 10.88.0.0/22 accept; insert rule ip own pass ip daddr 10.88.0.0/22 accept";
        until("it is named", || {
            assert!(is_cut_off(
                &world.nodes[0].namespace,
                &far,
                far.addresses[0]
            ));
            is_reported(&world, &["node-2", remedy])
        });
        node.nft(remedy);
        talk(&world.nodes[0].namespace, &far, (far.addresses[0], PORT));
        until("all is well", || !is_reported(&world, &["firewall"]));
    });
}

/// Promise: a firewall that admits only the nodes is named once it drops a pod's call, with a remedy that works. It is not named for a
/// port whose program listens on loopback, nor if it refuses the pods' subnet by name. Nor is a policy engine.
#[test]
fn a_firewall_for_nodes_only() {
    with_vxlan(|| {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        let firewalls = [
            "iptables -A INPUT -s 10.88.0.0/22 -j REJECT",
            "iptables -N host; iptables -A INPUT -j host; iptables -A host ! -s 10.78.0.0/15 -j REJECT; \
             iptables-legacy -w -N cali-in; iptables-legacy -w -A INPUT -j cali-in; iptables-legacy -w -A cali-in -p udplite -j DROP",
            "nft 'table inet host { chain in { type filter hook input priority 10; ip saddr != 10.78.0.0/15 reject; }; }'",
            "iptables-legacy -w -N host; iptables-legacy -w -A INPUT -j host; iptables-legacy -w -A host ! -s 10.78.0.0/15 -j REJECT",
        ];
        let mut listeners = Vec::new();
        for (firewall, number) in firewalls.into_iter().zip(1..) {
            let host = machine(&world.outside, number);
            host.inside(|| run("sh", &["-ec", firewall]));
            // Else the kernel would refuse only one call in a second.
            sysctl(&host, "ipv4/icmp_ratelimit=0");
            for at in ["0.0.0.0:6443", "127.0.0.1:22"] {
                listeners.push(host.inside(|| TcpListener::bind(at)).expect("a free port"));
            }
            world.join_overlay(host, &["--overlay", "vxlan"]);
        }
        let pod = world.nodes[0].run("pod");
        let calls = |number: u8, port: u16| {
            let at = ([10, 79, number, 2], port).into();
            pod.inside(|| TcpStream::connect_timeout(&at, Duration::from_secs(1)))
                .is_ok()
        };
        let remedies = [
            (2, "iptables -I INPUT -s 10.88.0.0/22 -j ACCEPT"),
            (
                3,
                "nft insert rule inet host in ip saddr 10.88.0.0/22 accept",
            ),
            (4, "iptables-legacy -I INPUT -s 10.88.0.0/22 -j ACCEPT"),
        ];
        // Before that, a call is masqueraded to the node's address, which the firewalls admit.
        until("the tunnel leads to all nodes", || {
            let routes = ip(&world.nodes[0].namespace, "route show table all");
            let tunnel = routes.lines().filter(|line| line.contains("table 97001"));
            (2..=4).all(|number| {
                tunnel
                    .clone()
                    .any(|line| line.starts_with(&format!("10.79.{number}.2 ")))
            })
        });
        until("the firewalls are named", || {
            // The message has the lowest port that counts.
            assert!(!(1..=4).any(|number| calls(number, 22) || calls(number, 6443)));
            remedies.iter().all(|(number, remedy)| {
                is_reported(
                    &world,
                    &[&format!("node-{number}"), "TCP port 6443", remedy],
                )
            })
        });
        until("the policy engine is not named", || {
            !is_reported(&world, &["node-2", "legacy"])
        });
        for (number, remedy) in remedies {
            // All namespaces share the lock of iptables-legacy.
            let remedy = &remedy.replace("-legacy", "-legacy -w");
            world.nodes[usize::from(number) - 1]
                .namespace
                .inside(|| run("sh", &["-c", remedy]));
            until("the remedy works", || calls(number, 6443));
        }
        until("no firewall is named", || {
            !is_reported(&world, &["Firewall"])
        });
        assert!(!world.nodes[0].agent.log().contains("firewall drops"));
    });
}

/// Promise: the overlay uses the link to the servers, not a misleading default route. It follows the node's address into a bridge, and to a new one.
#[test]
fn the_uplink_is_followed() {
    with_vxlan(|| {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        for number in [1, 2] {
            let host = machine(&world.outside, number);
            script(
                &host,
                &format!(
                    "link add nat0 up type veth; addr add 10.0.2.15/24 dev nat0; route replace default via 10.0.2.2; route add 10.78.0.0/15 via 10.79.{number}.1"
                ),
            );
            world.join_overlay(host, &["--overlay", "vxlan"]);
        }
        let [near, far] = two_pods(&world);
        script(
            &world.nodes[0].namespace,
            "link add br0 up type bridge; addr flush dev eth0; link set eth0 master br0; addr add 10.79.1.7/24 dev br0; route add 10.78.0.0/15 via 10.79.1.1",
        );
        // A connection that begins with the old address dies when the device is made again.
        let (node, at) = (&world.nodes[0].namespace, (far.addresses[0], PORT));
        until("the new address is used", || {
            ip(node, "addr").contains("10.79.1.7/32")
        });
        assert_eq!(talk(node, &far, at), IpAddr::from([10, 79, 1, 7]));
        talk(&far, &near, (near.addresses[0], PORT));
    });
}

/// Promise: a rule that overrides the route to a pod reaches `berthctl check`, on the pod's node and on another, and leaves it with the rule.
#[test]
fn an_address_without_a_route_is_reported() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv4, &[]);
        let pods = two_pods(&world);
        let address = pods[0].addresses[0].to_string();
        let rule = |verb| {
            for node in &world.nodes {
                node.namespace
                    .ip(&["rule", verb, "priority", "1", "to", &address, "blackhole"]);
            }
        };
        rule("add");
        for words in [
            ["node-1: NoRoute", "its pod", &address],
            ["node-2: NoRoute", "another node", &address],
        ] {
            until("the missing route is reported", || {
                is_reported(&world, &words)
            });
        }
        rule("del");
        until("the routes work", || !is_reported(&world, &["NoRoute"]));
    });
}

/// Promise: the first check under a new leader does not pass while a node's agent is dead. Control: the other node is not named.
#[test]
fn a_new_leader_does_not_hide_a_dead_agent() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let _pods = two_pods(&world);
        world.nodes[1].agent.kill();
        let server = &mut world.cluster.members()[0];
        server.kill().expect("it is ours");
        world
            .outside
            .inside(|| server.restart())
            .expect("it starts");
        world
            .outside
            .inside(|| world.cluster.wait_until_ready())
            .expect("it leads");
        let found = world
            .outside
            .inside(|| findings(&world.cluster.endpoints()));
        assert!(!found.is_empty());
        until("only the dead agent is named", || {
            is_reported(&world, &["do not hear", "node-2"])
                && !is_reported(&world, &["do not hear", "node-1"])
        });
    });
}
