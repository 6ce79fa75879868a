//! Fencing by the overlay: a node hangs, and is then cut off, while its static pod runs on.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, pod};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, arrives, connect, round_trip, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::NodeFact;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::Setup;
use serde_json::json;

const CUT: &str = "table netdev cut { chain in { type filter hook ingress device port1 priority 0; policy drop; }; }";
/// Masquerades the pod's calls, as kube-proxy does for some Services. Berth would overrule a later chain.
const MASQUERADE: &str = "table inet hide { chain out { type nat hook postrouting priority -199; oifname vxlan.berth meta l4proto udp masquerade; }; }";

/// Whether the pod's datagrams arrive, in each family.
fn sends(from: &Running, to: &Namespace, at: &[IpAddr]) -> [bool; 2] {
    [0, 1].map(|family| arrives(from, from.addresses[family], to, at[family]))
}

fn carries(mut from: &TcpStream, mut to: &TcpStream) -> bool {
    to.set_read_timeout(Some(Duration::from_millis(300)))
        .expect("a timeout");
    from.write_all(&[7]).is_ok() && to.read_exact(&mut [0]).is_ok()
}

fn on_router(world: &World, script: &str) {
    world
        .outside
        .inside(|| berth_testkit::shell::run("nft", &[script]));
}

/// Starts the successor on the second node. The first node hangs and answers probes, so the pod waits during the grace period (control).
fn move_address(world: &World, kubernetes: &Kubernetes) -> Running {
    let unreachable = NodeFact {
        name: "node-1".into(),
        ..NodeFact::default()
    };
    let mut evicted = pod(0, "db-0", &[]);
    if let Report::Pod(fact) = &mut evicted {
        fact.addresses.get_or_insert_default().is_terminating = true;
    }
    kubernetes.report([Report::Node(unreachable), evicted]);
    let new = Pod::of("db-0", "second");
    let hasty = json!({"ipam": {"deadline_ms": 2_000}});
    until("the pod is told that the old node answers probes", || {
        let answer = world.nodes[1].cni(&hasty, |network| network.add(&new));
        assert_eq!(answer.exit, 1, "the address has moved too early");
        answer
            .json
            .unwrap_or_default()
            .to_string()
            .contains("answers the probes")
    });
    for command in ["claim show shop/db-0", "explain shop/db-0"] {
        until(command, || {
            let shown = world.berthctl(command).to_string();
            shown.contains("answers the probes") && shown.contains("not automatic")
        });
    }
    kubernetes.report([gone(pod(0, "db-0", &[]))]);
    until("the address is released", || {
        world.berthctl("claim show shop/db-0")["state"] != "bound"
    });
    let fence = world.berthctl("node show node-1")["fence"].to_string();
    assert!(fence.contains("the other nodes drop"), "{fence}");
    on_router(world, CUT);
    world.nodes[1].add(new, &json!({}))
}

/// Promise: a hung node's static address moves by itself. No other node hears the old pod again, with V1 or V2, also not masqueraded or
/// after its own agent's restart or without its table, and the returning agent blocks it. Negative control: without table and guard, the old
/// pod is heard.
#[test]
fn a_silent_node_loses_its_static_address() {
    with_vxlan(|| {
        let setup = Setup::default().flag("--session-ttl-s", "12");
        let mut world = World::overlay_with(3, Underlay::Ipv4, &[], setup);
        world.nodes[1].agent.stop();
        world.nodes[1].agent.set_option("--data-path", "v2");
        world.nodes[1].restart_agent();
        world.berthctl("vswitch set pods --fencing overlay");
        world.berthctl("claim create shop/db-0 --vswitch pods");
        let [old, bystander] = ["db-0", "bystander"].map(|name| world.nodes[0].run(name));
        let fast = world.nodes[1].run("fast");
        let plain = world.nodes[2].run("plain");
        until("V2 carries its pod", || world.nodes[1].is_fast(&fast));
        let open = [&fast, &plain]
            .map(|to| [0, 1].map(|family| connect(&old, to, (to.addresses[family], PORT))));
        for ends in open.as_flattened() {
            round_trip(ends, &mut [0; 100]);
        }
        let kubernetes = Kubernetes::start(&world, vec![pod(0, "db-0", &[])]);
        until("the node has reported its network", || {
            world
                .berthctl("claim show shop/db-0")
                .to_string()
                .contains("terminating or deleted")
        });

        world.nodes[0].agent.kill();
        let new = move_address(&world, &kubernetes);
        assert_eq!(new.addresses, old.addresses);
        for &address in &new.addresses {
            talk(&plain, &new, (address, PORT));
            talk(&world.nodes[2].namespace, &new, (address, PORT));
        }
        on_router(&world, "delete table netdev cut");
        world.nodes[2].agent.kill();
        world.nodes[2].nft("flush ruleset");
        until("the node's other pod is heard", || {
            sends(&bystander, &plain, &plain.addresses) == [true; 2]
        });
        assert_eq!(sends(&old, &plain, &plain.addresses), [false; 2]);
        on_router(&world, CUT);
        world.nodes[2].restart_agent();
        talk(&plain, &new, (new.addresses[0], PORT));

        // From here on the address is on no node, so that only the fence stops the old pod.
        world.nodes[1].stop(&new);
        restart_alone(&mut world, &plain, &fast);
        on_router(&world, "delete table netdev cut");
        for to in [&fast, &plain] {
            until("the node's other pod is heard", || {
                sends(&bystander, to, &to.addresses) == [true; 2]
            });
            assert_eq!(sends(&old, to, &to.addresses), [false; 2]);
        }
        assert!(
            !open
                .as_flattened()
                .iter()
                .any(|(old, other)| carries(old, other))
        );
        let host = &world.nodes[1].namespace;
        assert_eq!(sends(&old, host, &addresses(host)), [false; 2]);
        world.nodes[0].nft(MASQUERADE);
        assert_eq!(sends(&old, &plain, &plain.addresses), [false; 2]);
        world.nodes[2].agent.kill();
        world.nodes[2].nft("delete table inet berth-overlay");
        assert_eq!(sends(&old, &plain, &plain.addresses), [false; 2]);
        world.nodes[2].lift_guards();
        until("the old pod is heard (control)", || {
            sends(&old, &plain, &plain.addresses) == [true; 2]
        });

        world.nodes[0].restart_agent();
        talk(&world.nodes[0].namespace, &fast, (fast.addresses[0], PORT));
        assert!(
            !ip(&old, "link").contains("eth0"),
            "the fence has ended before the block"
        );
    });
}

/// The third node's agent starts without servers and without its table, as after a reboot.
fn restart_alone(world: &mut World, own: &Running, other: &Running) {
    let node = &mut world.nodes[2];
    node.agent.kill();
    berth_cni_tests::lan::cut(&node.namespace, 9);
    node.nft("delete table inet berth-overlay");
    node.restart_agent();
    until("its table is back", || {
        node.nft("list tables").contains("berth-overlay")
    });
    talk(own, other, (other.addresses[0], PORT));
}
