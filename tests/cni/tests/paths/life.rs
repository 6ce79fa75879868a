//! A link from its ADD to its end, through repeats, flushes, restarts and lost DELs.

use std::process::{Command, Stdio};
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::berthctl::findings;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::node::{Node, Running, succeeded};
use berth_cni_tests::paths::packets::{PORT, is_cut_off, lost_during, talk};
use berth_cni_tests::paths::{World, ip, variants};
use berth_cni_tests::runtime;
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::process::binary;
use berth_testkit::repetitions;
use berth_testkit::shell::try_run;
use serde_json::{Value, json};

use crate::bad_input::assert_refused;

fn del_without_netns(node: &Node, container_id: &str) {
    succeeded(node.cni(&Value::Null, |network| {
        network.del(&Pod::new(container_id), "", None)
    }));
}

pub fn wait_for_upkeep(node: &Node) {
    ip(&node.namespace, "route add 198.18.0.1 dev eth0 proto 98");
    until("the agent has removed an orphan", || {
        !ip(&node.namespace, "route").contains("198.18.0.1")
    });
}

/// Promise: a repeated ADD gives the same result, and neither it nor a restart of agent or server loses a packet, of a static pod or another.
/// A DEL does (control).
#[test]
fn restarts_lose_no_packet() {
    for pool in variants([Some("--mode shared"), Some("--mode exclusive"), None]) {
        let mut world = pool.map_or_else(|| World::routed(1), |pool| World::in_vpc(&[pool]));
        world.berthctl("claim create shop/db-0 --vswitch pods");
        let (node, outside, cluster) = (&mut world.nodes[0], &world.outside, &mut world.cluster);
        let [pod, fixed] = ["pod", "db-0"].map(|name| node.run(name));
        talk(outside, &pod, (pod.addresses[0], PORT));
        talk(outside, &fixed, (fixed.addresses[0], PORT));
        let restart = || {
            cluster.members()[0].kill().expect("it ends");
            node.agent.kill();
            node.restart_agent();
            outside
                .inside(|| cluster.members()[0].restart())
                .expect("it starts");
            assert_eq!(
                succeeded(node.cni(&Value::Null, |network| network.add(&pod.pod))),
                pod.result
            );
            wait_for_upkeep(node);
        };
        let lost = lost_during(outside, &pod, || {
            assert_eq!(lost_during(outside, &fixed, restart), 0)
        });
        assert_eq!(lost, 0);
        assert!(lost_during(outside, &pod, || node.stop(&pod)) > 0);
    }
}

/// Promise: a pod of a real containerd loses no packet while containerd is killed and started, and its removal leaves nothing.
#[test]
fn a_runtime_restart_loses_no_packet() {
    let world = World::in_vpc(&["--mode shared"]);
    let (node, outside) = (&world.nodes[0], &world.outside);
    let (empty, mut containerd) = (node.state(), node.containerd());
    let id = containerd
        .cri
        .run(&runtime::Pod::new("web-0", "uid-0", 0))
        .expect("a sandbox");
    let address = containerd.cri.addresses(&id).expect("a status").remove(0);
    let answers_within = |limit: Duration| {
        let wait = format!("-W{}", limit.as_secs());
        outside
            .inside(|| try_run("ping", &["-n", "-c1", &wait, &address]))
            .status
            .success()
    };
    let answers = || answers_within(Duration::from_secs(2));
    // DataPath V2 attaches its programs a second after the ADD, which may drop a packet.
    if all_nodes_have_v2() {
        node.wait_for_fast_path();
    }
    until("the pod answers", answers);
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| node.namespace.inside(|| containerd.restart()));
        let mut is_over = false;
        while !is_over {
            is_over = restart.is_finished();
            assert!(answers_within(PATIENCE));
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    containerd.cri.stop(&id).expect("a DEL");
    assert!(!answers(), "the control");
    assert_eq!(node.state(), empty);
}

/// Promise: a new pool's idle limit fits its mode, and whoever makes a known pool exclusive is told what it would cost.
#[test]
fn idle_limits_fit_the_mode() {
    let world = World::in_vpc(&[]);
    let set = |line: &str| {
        world.berthctl(&format!(
            "pool set {line} --vswitch pods --security-group sg-built-in"
        ))
    };
    assert_eq!(
        [set("one --mode exclusive"), set("many")].map(|pool| pool["max_idle"].clone()),
        [1, 10]
    );
    let change = |name| {
        let endpoint = &world.cluster.endpoints()[0];
        let program = binary("berthctl").expect("it is built");
        let words = [
            "pool",
            "set",
            name,
            "--mode",
            "exclusive",
            "--endpoint",
            endpoint,
        ];
        let output = world
            .outside
            .inside(|| try_run(&program.to_string_lossy(), &words));
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("--max-idle 1")
    };
    assert_eq!(["one", "many"].map(change), [false, true]);
}

/// Promise: the agent restores rules, routes, neighbours and its nftables table; CHECK names what it does not restore.
#[test]
fn what_was_flushed_comes_back() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let node = &mut world.nodes[0];
    let pod = node.run("pod");
    let whole = node.state();
    node.agent.kill();
    for line in [
        "rule del priority 2048",
        "-6 rule del priority 512",
        "route flush table all proto 98",
        "neigh flush nud permanent",
        "link set eth1 down",
    ] {
        ip(&node.namespace, line);
    }
    ip(&pod, "neigh flush nud permanent");
    node.nft("flush ruleset");
    assert!(is_cut_off(&world.outside, &pod, pod.addresses[0]));
    node.restart_agent();
    until("all is back", || node.state() == whole);
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
    succeeded(node.check(&pod));
    ip(&pod, "route del default");
    assert_refused(
        node.check(&pod),
        114,
        &["the pod lacks route 0.0.0.0/0 via 169.254.1.1"],
    );
    ip(&pod, "link del eth0");
    assert_refused(node.check(&pod), 114, &["the pod lacks the interface eth0"]);
}

/// Promise: an exclusive ENI comes back with its name, state and MTU: after a DEL, after a DEL without a namespace, and without a DEL.
#[test]
fn an_exclusive_eni_comes_back() {
    let world = World::in_vpc(&["--mode exclusive"]);
    let node = &world.nodes[0];
    // A claim keeps one ENI for all sandboxes.
    world.berthctl("claim create shop/db-0 --vswitch pods");
    let run = |sandbox| node.run_with(Pod::of("db-0", sandbox), &json!({"mtu": 1300}));
    let shown = || ip(&node.namespace, "-oneline link");
    node.stop(&run("first"));
    assert!(
        shown().lines().any(|line| line.contains(" eth1@")
            && line.contains("mtu 1500")
            && line.contains("state DOWN")),
        "{}",
        shown()
    );
    ip(&node.namespace, "link set eth1 name spare7 mtu 1450 up");
    let is_back = || {
        shown().lines().any(|line| {
            line.contains(" spare7@") && line.contains(",UP") && line.contains("mtu 1450")
        })
    };
    let second = run("second");
    assert!(!is_back());
    node.stop(&second);
    assert!(is_back());
    drop(run("third"));
    del_without_netns(node, "third");
    until("it is back after its namespace", is_back);
    let leaked = run("leaked");
    let mut process = leaked
        .inside(|| Command::new("cat").stdin(Stdio::piped()).spawn())
        .expect("it runs");
    drop(leaked);
    del_without_netns(node, "leaked");
    assert!(
        is_back(),
        "also from a namespace that a process keeps alive"
    );
    process.wait().expect("it ends with its input");
    drop(run("fourth"));
    until("it is back without a DEL", is_back);
}

/// Promise: what a lost DEL, a DEL without an agent, a GC or a reboot leaves is removed. What others have made stays, however alike.
#[test]
fn orphans_go_and_nothing_else() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let node = &mut world.nodes[0];
    for line in [
        "link add berth0123456789 type veth",
        "rule add priority 2048 from 10.1.9.9 lookup 98003",
        "route add 10.1.9.9 dev eth0 table 98003",
        "neigh add proxy 10.1.9.9 dev eth0",
    ] {
        ip(&node.namespace, line);
    }
    let empty = node.state();
    let stays = node.run("stays");
    let with_one = node.state();
    let [lost, spooled] = ["lost", "spooled"].map(|name| node.run(name));
    node.agent.kill();
    drop(lost);
    node.stop(&spooled);
    node.restart_agent();
    until("both are removed", || node.state() == with_one);
    let _stale = node.run("stale");
    succeeded(node.cni(&Value::Null, |network| network.collect(&[&stays.pod])));
    assert_eq!(node.state(), with_one);
    // A real reboot would take the links too; here they stay as orphans.
    node.namespace.inside(|| node.agent.reboot());
    node.nft("flush ruleset");
    del_without_netns(node, "stays");
    until("nothing is left", || node.state() == empty);
}

/// Promise: an agent that has lost its records leaves the links of running pods alone, and their DEL still removes them.
#[test]
fn lost_records_cut_nobody_off() {
    let mut world = World::routed(1);
    let node = &mut world.nodes[0];
    let pod = node.run("pod");
    node.agent.kill();
    std::fs::remove_file(node.agent.state().join("sandboxes")).expect("it is there");
    std::fs::remove_dir_all(node.agent.state().join("links")).expect("it is there");
    ip(
        &node.namespace,
        "link add berth0000000001 address be:00:00:00:00:01 type veth",
    );
    node.restart_agent();
    until("the real orphan is gone", || {
        !ip(&node.namespace, "link").contains("berth0000000001")
    });
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
    node.stop(&pod);
    assert!(!ip(&pod, "link").contains("eth0"));
    until("its address is not announced", || {
        ip(&node.namespace, "neigh show proxy").is_empty()
    });
}

/// Promise: the pods of several ENIs, created and removed on one node, leave no link, rule, route, neighbour or nftables object.
#[test]
fn many_pods_leave_nothing() {
    let count = repetitions(40, 200);
    let world = World::in_vpc(&[&format!("--mode shared --warm-up {count}")]);
    let node = &world.nodes[0];
    let before = node.state();
    let pods: Vec<Running> = (0..count)
        .map(|number| node.add(Pod::new(&format!("pod-{number}")), &Value::Null))
        .collect();
    for pod in &pods {
        talk(&world.outside, pod, (pod.addresses[0], PORT));
    }
    assert!(node.state().len() > before.len() + 5 * count);
    pods.iter().for_each(|pod| node.stop(pod));
    assert_eq!(node.state(), before);
}

/// Promise: an ADD waits for an ENI that the cloud has attached and the kernel does not show yet.
#[test]
fn a_late_eni_is_waited_for() {
    let world = World::in_vpc(&["--mode shared"]);
    world.cloud(|cloud| cloud.setup().faults.link_delay_ms = u64::MAX);
    let node = &world.nodes[0];
    let pod = std::thread::scope(|scope| {
        let adding = scope.spawn(|| node.run("late"));
        until("the servers have answered", || {
            world
                .berthctl("allocation list")
                .to_string()
                .contains("uid-late")
        });
        assert!(!adding.is_finished());
        world.cloud(|cloud| cloud.setup().faults.link_delay_ms = 0);
        adding.join().expect("it starts")
    });
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
}

/// Promise: no pod starts on an ENI that somebody deleted. Berth names ENI, node and pod everywhere, and the next pod gets another ENI.
#[test]
fn a_deleted_eni_is_named() {
    let world = World::in_vpc(&["--mode shared --warm-up 5"]);
    let node = &world.nodes[0];
    let empty = node.state();
    // Its address cools, and so keeps the ENI in the ledger.
    world.berthctl("vswitch set pods --cooling 10m");
    node.stop(&node.run("first"));
    let eni = delete_eni(&world);
    let answer = node.cni(&json!({"ipam": {"deadline_ms": 12_000}}), |network| {
        network.add(&Pod::new("web"))
    });
    let names = [eni.as_str(), "node-1", "shop/web"];
    assert_refused(answer, 11, &names);
    assert_eq!(node.state(), empty);
    until("the leader knows", || {
        world
            .berthctl("node show node-1")
            .to_string()
            .contains("shop/web")
    });
    let check = world
        .outside
        .inside(|| findings(&world.cluster.endpoints()))
        .concat();
    for said in [
        check,
        world.berthctl("eni list").to_string(),
        world.berthctl("node show node-1").to_string(),
        node.agent.log(),
    ] {
        assert!(names.iter().all(|name| said.contains(name)), "{said}");
    }
    let next = node.run("next");
    talk(&world.outside, &next, (next.addresses[0], PORT));
    delete_eni(&world);
    assert_refused(node.check(&next), 11, &["no interface with the ENI's MAC"]);
    node.stop(&next);
    until("nothing is left", || node.state() == empty);
}

fn delete_eni(world: &World) -> String {
    let eni = world
        .cloud(|cloud| cloud.enis().find(|eni| eni.vswitch == "vsw-i").cloned())
        .expect("one of Berth's");
    let named = [
        ("NetworkInterfaceId", eni.id.as_str()),
        ("InstanceId", "i-1"),
    ];
    assert!(world.by_hand("DetachNetworkInterface", &named));
    until("it is deleted", || {
        world.by_hand("DeleteNetworkInterface", &named[..1])
    });
    until("it has left the node", || {
        !ip(&world.nodes[0].namespace, "link").contains(&eni.mac)
    });
    eni.id
}

/// Promise: a node stops announcing a static address that an administrator has taken from its pod.
#[test]
fn a_taken_address_is_withdrawn() {
    let world = World::routed(1);
    let node = &world.nodes[0];
    world.berthctl("claim create shop/db-0 --vswitch pods");
    let _pod = node.run("db-0");
    let announces = || !ip(&node.namespace, "neigh show proxy").is_empty();
    assert!(announces());
    world.berthctl("claim release shop/db-0 --confirmed-gone --reason gone");
    wait_for("it is withdrawn", || !announces());
}

/// Promise: neither another pod's DEL after lost records, nor another network's ADD with its interface name, cuts a pod off.
#[test]
fn other_calls_spare_a_running_pod() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let node = &mut world.nodes[0];
    let pod = node.run("pod");
    assert_refused(
        node.cni(&json!({"name": "other"}), |network| network.add(&pod.pod)),
        4,
        &["already has an interface named eth0"],
    );
    let whole = node.state();
    node.agent.kill();
    std::fs::remove_file(node.agent.state().join("sandboxes")).expect("it is there");
    std::fs::remove_dir_all(node.agent.state().join("links")).expect("it is there");
    node.restart_agent();
    node.stop(&node.run("passing"));
    // A pod without a record gets no ENI's mark, and is routed by its own rule.
    let without_marks = |mut lines: Vec<String>| {
        lines.retain(|line| !line.contains("jump eni_"));
        lines
    };
    assert_eq!(without_marks(node.state()), without_marks(whole));
    talk(&world.outside, &pod, (pod.addresses[0], PORT));
}
