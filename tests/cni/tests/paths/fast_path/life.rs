//! Switching DataPath V2 on and off, restarts, fallbacks and full maps.

use std::io::{Read, Write};
use std::net::TcpStream;

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::berthctl::warnings;
use berth_cni_tests::paths::bpf::has_tcx;
use berth_cni_tests::paths::kubernetes::{app, only, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, arrives, connect, is_cut_off, lost_during, talk};
use berth_cni_tests::paths::{World, ip, variants};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::process::{Setup, binary};
use berth_testkit::shell::run;

use super::{close_stack, talks_and_pings, with_v2};
use crate::faults::is_reported;
use crate::life::wait_for_upkeep;
use crate::policy::until_cut_off;

pub fn tc(node: &Node, line: &str) -> String {
    node.namespace
        .inside(|| run("tc", &Vec::from_iter(line.split(' '))))
}

pub fn exchange((client, server): &(TcpStream, TcpStream)) {
    for (mut sender, mut receiver) in [(client, server), (server, client)] {
        receiver
            .set_read_timeout(Some(PATIENCE))
            .expect("a timeout");
        sender.write_all(&[7]).expect("sent");
        receiver.read_exact(&mut [0]).expect("the connection lives");
    }
}

/// Promise: while the agent is killed, stopped and started again, the fast path loses no packet and keeps its flows and its rules.
#[test]
fn a_restart_loses_no_packet() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce_with_v2();
        kubernetes.report([
            policy("far", "far", only([app("pod")]), None),
            policy("pod", "pod", only([app("far")]), None),
        ]);
        let pods = [(0, "pod"), (0, "other"), (1, "far")];
        let [pod, other, far] = pods.map(|(at, name)| kubernetes.run(&world, at, name, name));
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        for node in &world.nodes {
            close_stack(node, "meta l4proto udp accept;");
        }
        until_cut_off(&other, &far);
        talks_and_pings(&pod, &far);
        talks_and_pings(&far, &pod);
        let open = connect(&pod, &far, (far.addresses[0], PORT));
        let node = &mut world.nodes[1];
        let lost = lost_during(&pod, &far, || {
            node.agent.kill();
            assert!(is_cut_off(&other, &far, far.addresses[0]));
            node.restart_agent();
            wait_for_upkeep(node);
            node.agent.stop();
            node.restart_agent();
            wait_for_upkeep(node);
        });
        assert_eq!(lost, 0);
        exchange(&open);
    });
}

/// Promise: open connections survive both switches. Afterwards nothing of V2 is left, and another program's filter is as it was.
#[test]
fn it_is_switched_on_a_running_node() {
    let mut world = World::routed(2);
    let [pod, far] = [(0, "pod"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
    // Without tcx it would keep the pods off the fast path.
    if has_tcx() {
        tc(&world.nodes[0], "qdisc add dev eth0 clsact");
        tc(
            &world.nodes[0],
            "filter add dev eth0 egress priority 200 protocol ip u32 match u32 0 0 classid 1:1",
        );
    }
    let state = |world: &World| {
        let filters = [
            "qdisc show",
            "filter show dev eth0 ingress",
            "filter show dev eth0 egress",
        ];
        let of = |node| filters.map(|line| tc(node, line)).concat();
        Vec::from_iter(
            world
                .nodes
                .iter()
                .map(|node| (of(node), node.bpf.folder().exists())),
        )
    };
    let before = state(&world);
    let older = connect(&pod, &far, (far.addresses[0], PORT));
    world.switch_data_path("v2");
    world.nodes.iter().for_each(Node::wait_for_fast_path);
    let fast = connect(&pod, &far, (far.addresses[0], PORT));
    [&older, &fast].into_iter().for_each(exchange);
    assert_ne!(state(&world), before, "the control");
    world.switch_data_path("v1");
    [&older, &fast].into_iter().for_each(exchange);
    assert_eq!(state(&world), before);

    world.switch_data_path("v2");
    for node in &mut world.nodes {
        node.wait_for_fast_path();
        node.agent.stop();
        let program = binary("berth-agent").expect("it is built");
        let folder = format!("--bpf-dir={}", node.bpf.folder().display());
        node.namespace
            .inside(|| run(&program.to_string_lossy(), &["--remove-data-path", &folder]));
    }
    assert_eq!(state(&world), before);
    talks_and_pings(&pod, &far);
}

/// Promise: a node that cannot use V2 carries packets as before, and `berthctl check` says why.
#[test]
fn a_fallback_is_explained() {
    let mut world = World::routed(2);
    let plain = tempfile::tempdir().expect("a folder");
    world.nodes[0]
        .agent
        .set_option("--bpf-dir", &plain.path().to_string_lossy());
    let world = with_v2(world);
    let [pod, far] = [(0, "pod"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
    until("it is reported", || {
        is_reported(&world, &["node-1", "mount -t bpf"])
    });
    talks_and_pings(&pod, &far);
}

/// Promise: without tcx Berth waits for the place of the qdisc `ingress`, and takes the last priority. Its filters later give way to
/// tcx without a lost packet.
#[test]
fn filters_give_way_to_tcx() {
    let world = with_v2(World::routed(2));
    let node = &world.nodes[0];
    // Nothing can be pinned there, so the agent does what it does on an older kernel.
    let pins = node.bpf.folder().join("forward/links");
    std::os::unix::fs::symlink("missing", &pins).expect("a link");
    tc(node, "qdisc add dev eth0 ingress");
    let [pod, far] = [(0, "pod"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
    talks_and_pings(&pod, &far);
    until("it is reported", || {
        let all = world
            .outside
            .inside(|| warnings(&world.cluster.endpoints()));
        all.iter()
            .any(|one| one.contains("eth0 has the qdisc `ingress`"))
    });
    tc(node, "qdisc delete dev eth0 ingress");
    node.wait_for_fast_path();
    let filters = || tc(node, "filter show dev eth0 egress");
    assert!(filters().contains("pref 65535"));
    if has_tcx() {
        let lost = lost_during(&pod, &far, || {
            std::fs::remove_file(&pins).expect("removed");
            until("the filters are gone", || filters().trim().is_empty());
        });
        assert_eq!(lost, 0);
        assert!(node.is_fast(&pod));
    }
}

/// Promise: a fence silences a static address on the fast path too, and its node stops answering ARP and ND for it. An ordinary
/// pod of the same dead agent goes on (control).
#[test]
fn a_fence_holds() {
    let setup = Setup::default().flag("--session-ttl-s", "20");
    let mut world = with_v2(World::routed_with(2, setup));
    world.berthctl("vswitch set pods --fencing lease");
    world.berthctl("claim create shop/db-0 --vswitch pods");
    let pods = [(0, "db-0"), (0, "plain"), (1, "far")];
    let [fenced, plain, far] = pods.map(|(at, name)| world.nodes[at].run(name));
    world.nodes.iter().for_each(Node::wait_for_fast_path);
    talks_and_pings(&fenced, &far);
    world.nodes[0].agent.kill();
    until("the fence has closed", || {
        is_cut_off(&far, &fenced, fenced.addresses[0])
    });
    assert!(!arrives(
        &fenced,
        fenced.addresses[1],
        &far,
        far.addresses[1]
    ));
    talks_and_pings(&plain, &far);
    let is_answered = |pod: &Running, family: usize| {
        let (asker, address) = (&world.nodes[1].namespace, pod.addresses[family]);
        ip(asker, &format!("neigh flush to {address}"));
        arrives(&far, far.addresses[family], pod, address);
        ip(asker, &format!("neigh show to {address}")).contains("lladdr")
    };
    for family in 0..2 {
        until("the node is silent", || !is_answered(&fenced, family));
        until("it answers for the other pod", || {
            is_answered(&plain, family)
        });
    }
    world.nodes[0].restart_agent();
    for address in &fenced.addresses {
        until("the pod is back", || !is_cut_off(&far, &fenced, *address));
    }
}

/// The agent takes it for an earlier run's.
fn make_tiny_map(node: &Node, name: &str, key: u32, value: u32) {
    let folder = node.bpf.folder().join("forward");
    std::fs::create_dir_all(&folder).expect("a bpf file system");
    let path = folder.join(name);
    let line = format!(
        "map create {} type hash key {key} value {value} entries 1 name {name}",
        path.display()
    );
    run("bpftool", &Vec::from_iter(line.split(' ')));
}

/// Promise: whichever map is full, allowed packets reach the right pod, forbidden ones do not, and a metric names the map.
#[test]
fn a_full_map_changes_no_verdict() {
    with_vxlan(|| {
        for (name, (key, value)) in variants([
            ("members", (32, 4)),
            ("rules", (16, 24)),
            ("routes", (16, 24)),
            ("pods", (16, 224)),
        ]) {
            let mut world = World::overlay(2, Underlay::Ipv4, &["--listen", "127.0.0.1:0"]);
            make_tiny_map(&world.nodes[1], name, key, value);
            let kubernetes = world.enforce_with_v2();
            kubernetes.report([policy("db", "db", only([app("web"), app("api")]), None)]);
            let pods = [(1, "db"), (0, "web"), (0, "api"), (0, "other")];
            let [db, web, api, other] =
                pods.map(|(at, name)| kubernetes.run(&world, at, name, name));
            world.nodes[0].wait_for_fast_path();
            let node = &world.nodes[1];
            wait_for_upkeep(node);
            for &address in &db.addresses {
                talk(&web, &db, (address, PORT));
                talk(&api, &db, (address, PORT));
                assert!(is_cut_off(&other, &db, address), "{name}");
            }
            let metrics = node.namespace.inside(|| node.agent.metrics());
            let counted = format!("berth_agent_bpf_map_errors_total{{map=\"{name}\"}}");
            assert!(metrics.contains(&counted), "{metrics}");
        }
    });
}
