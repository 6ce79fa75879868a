//! What Berth has put on a node goes when its reason goes.

use std::fs;
use std::process::Child;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::{Underlay, machine, script};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;
use serde_json::json;
use tempfile::TempDir;

pub fn spawn(node: &Node, options: &[&str]) -> Child {
    let mut command = node.agent.clean_up(&node.bpf.folder());
    command.args(options);
    node.namespace
        .inside(|| command.spawn())
        .expect("it starts")
}

pub fn succeeds(mut child: Child) -> bool {
    until("the clean-up has ended", || {
        child.try_wait().expect("it is ours").is_some()
    });
    child.wait().expect("it has ended").success()
}

pub fn leftovers(node: &Node) -> Vec<String> {
    let firewall = node
        .namespace
        .inside(|| run("iptables", &["--list-rules"]) + &run("tc", &["qdisc"]));
    let mut lines = node.state();
    lines.extend(firewall.lines().map(str::to_owned));
    let words = [
        "berth", "10.88.", "fd00:88:", "fwmark", "lookup 9", "clsact",
    ];
    lines.retain(|line| words.iter().any(|word| line.contains(word)));
    lines
}

/// Promise: after an uninstall, pods keep their network and can end, and the next plugin can use their subnet. After the last pod
/// nothing is left.
#[test]
fn an_uninstall_leaves_only_what_pods_need() {
    with_vxlan(|| {
        let mut world = World::overlay(1, Underlay::Ipv4, &[]);
        let host = machine(&world.outside, 2);
        host.inside(|| run("iptables", &["--policy", "FORWARD", "DROP"]));
        world.join_overlay(host, &["--overlay", "vxlan"]);
        let ports =
            json!({"runtimeConfig": {"portMappings": [{"hostPort": 8001, "containerPort": PORT}]}});
        let (first, last) = (
            world.nodes[1].run_with(Pod::new("first"), &ports),
            world.nodes[1].run("last"),
        );
        for &address in &last.addresses {
            talk(&world.nodes[0].namespace, &last, (address, PORT));
        }
        let folder = TempDir::new().expect("a folder");
        let conflist = folder.path().join("10-berth.conflist");
        fs::write(&conflist, r#"{"type": "berth-cni"}"#).expect("written");
        let files = format!("--conflist={}", conflist.display());
        world.nodes.iter_mut().for_each(|node| node.agent.stop());
        let [empty, node] = [0, 1].map(|at| &world.nodes[at]);
        script(
            &node.namespace,
            "link add eth7 up type veth peer name eth8; link set eth8 up; addr add 10.88.3.249/29 dev eth7",
        );
        let takes_next_plugins_packets = || {
            ip(
                &node.namespace,
                "route get 10.79.1.2 from 10.88.3.250 iif eth7",
            )
            .contains("berth")
        };
        assert!(takes_next_plugins_packets(), "the control");

        assert!(succeeds(spawn(empty, &["--stage=start"])) && succeeds(spawn(node, &[&files])));
        assert!(!takes_next_plugins_packets() && conflist.exists());
        ip(&node.namespace, "link delete eth7");
        talk(
            &world.outside,
            &first,
            (addresses(&node.namespace)[0], 8001),
        );
        let waiting = spawn(node, &["--stage=wait", &files]);
        node.stop(&first);
        drop(first);
        until("its host port is free", || {
            !node.nft("list table inet berth").contains("8001")
        });
        fs::write(folder.path().join("20-next.conflist"), "{}").expect("written");
        until("the runtime uses the next plugin", || !conflist.exists());
        for (own, other) in last.addresses.iter().zip(addresses(&empty.namespace)) {
            assert_eq!(talk(&last, &empty.namespace, (other, PORT)), *own);
        }

        drop(last);
        assert!(succeeds(waiting));
        for node in &world.nodes {
            assert!(!leftovers(node).is_empty(), "the control");
            assert!(succeeds(spawn(node, &["--stage=finish"])));
            assert_eq!(leftovers(node), [""; 0]);
        }
    });
}

/// Promise: a new agent cancels a clean-up, which then removes nothing, also while that agent restarts.
#[test]
fn a_new_install_cancels_the_clean_up() {
    let mut world = World::routed(1);
    let node = &mut world.nodes[0];
    let pod = node.run("web");
    assert!(!succeeds(spawn(node, &[])), "an agent runs");
    node.agent.stop();
    assert!(succeeds(spawn(node, &["--stage=start"])));
    let waiting = spawn(node, &["--stage=wait"]);
    node.restart_agent();
    assert!(succeeds(waiting));
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
    node.stop(&pod);
    drop(pod);
    node.agent.stop();
    assert!(succeeds(spawn(node, &["--stage=finish"])));
    assert!(!leftovers(node).is_empty());
    assert!(succeeds(spawn(node, &[])));
    assert_eq!(leftovers(node), [""; 0]);
}
