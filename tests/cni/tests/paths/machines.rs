//! Nodes whose machines restart with another id, are cloned, or go.

use std::fs;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{self, Kubernetes};
use berth_cni_tests::paths::node::{Node, succeeded};
use berth_cni_tests::paths::overlay::{Underlay, machine};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_testkit::process::Setup;
use berth_testkit::shell::run;
use rustix::process::Signal;
use serde_json::Value;

fn with_short_sessions(nodes: u8) -> World {
    let setup = Setup::default().flag("--session-ttl-s", "8");
    World::overlay_with(nodes, Underlay::Ipv4, &[], setup)
}

fn start_with_id(node: &mut Node, digit: &str) {
    let sessions = |node: &Node| node.agent.log().matches("the session is open").count();
    let before = sessions(node);
    node.agent.set_option("--identity", &digit.repeat(32));
    node.restart_agent();
    until("it has a session", || sessions(node) > before);
}

/// Promise: a node that restarts like kind's, with a new machine id under the same boot id, gets its static address back. When a clone
/// has taken its place, it cuts its own pods off.
#[test]
fn a_new_machine_id_keeps_one_holder() {
    with_vxlan(|| {
        let mut world = with_short_sessions(3);
        for number in [2, 3] {
            world.nodes[number - 1].agent.kill();
            world.nodes[number - 1].agent.remove_option("--identity");
            world.berthctl(&format!("node remove node-{number} --confirmed-dead"));
        }
        let mut fact = kubernetes::node_with(2, &[], "cn-hangzhou-i");
        if let Report::Node(node) = &mut fact {
            let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
            node.boot_id = boot_id.expect("Linux has it").trim().into();
        }
        let kubernetes = Kubernetes::start(&world, vec![fact]);
        start_with_id(&mut world.nodes[1], "a");
        world.berthctl("claim create shop/db --vswitch pods");
        let client = kubernetes.run(&world, 0, "client", "client");
        let old = kubernetes.run(&world, 1, "db", "db");

        let node = &mut world.nodes[1];
        node.agent.kill();
        ip(&old, "link del eth0");
        ip(&world.outside, "link del port2");
        node.namespace = machine(&world.outside, 2);
        start_with_id(node, "b");
        succeeded(node.cni(&Value::Null, |network| network.del(&old.pod, "", None)));
        let new = node.run_with(old.pod.again("db-again"), &Value::Null);
        assert_eq!(new.addresses, old.addresses);
        talk(&client, &new, (new.addresses[0], PORT));

        // A cloned disk keeps its inode numbers, as a hard link does.
        node.agent.signal(Signal::STOP);
        let original = node.agent.state().join("boot");
        let clone = &mut world.nodes[2];
        let copy = clone.agent.state().join("boot");
        fs::remove_file(&copy).expect("it is there");
        fs::hard_link(original, copy).expect("one file system");
        clone.agent.replace_option("node-3", "node-2");
        start_with_id(clone, "c");
        assert!(ip(&new, "link").contains("eth0"));
        world.nodes[1].agent.signal(Signal::CONT);
        until("the original's pod is cut off", || {
            !ip(&new, "link").contains("eth0")
        });
    });
}

/// Promise: pods reach a deleted and silent Node's address as any other host's. If its agent comes back, so does the tunnel.
#[test]
fn a_deleted_nodes_address_is_an_ordinary_host() {
    with_vxlan(|| {
        let mut world = with_short_sessions(2);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let pod = kubernetes.run(&world, 0, "client", "client");
        let knows_it = |node: &Node| {
            let fdb = node.namespace.inside(|| run("bridge", &["fdb"]));
            let all = node.state().concat() + &fdb;
            all.contains("10.79.2.2") || all.contains("fd00:79:2::2")
        };
        let seen_as =
            |node: &Node| talk(&pod, &node.namespace, (addresses(&node.namespace)[0], PORT));
        until("it is a node", || knows_it(&world.nodes[0]));
        world.nodes[1].agent.kill();
        kubernetes.report([kubernetes::gone(kubernetes::node(2))]);
        ip(&world.outside, "link del port2");
        world.nodes[1].namespace = machine(&world.outside, 2);
        until("it is forgotten", || !knows_it(&world.nodes[0]));
        assert_eq!(
            seen_as(&world.nodes[1]),
            addresses(&world.nodes[0].namespace)[0]
        );

        world.nodes[1].restart_agent();
        let far = kubernetes.run(&world, 1, "far", "far");
        talk(&pod, &far, (far.addresses[0], PORT));
    });
}
