//! Who has called whom, by real packets.

pub mod truth;

use std::fs;
use std::net::{IpAddr, SocketAddr};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, scan, talk};
use berth_cni_tests::paths::{World, addresses};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::berthctl::warnings;
use berth_testkit::shell::run;
use berth_testkit::{download, is_long_run};
use serde_json::Value;

use crate::policy::start_guarded;

const TABLE: &str = "berth-flows";

/// Starts all agents again with flows and NetworkPolicies. Returns when they record.
fn record(world: &mut World) -> Kubernetes {
    for node in &mut world.nodes {
        node.agent.set_option("--flows", "true");
    }
    let kubernetes = world.enforce();
    until_all_answer(world);
    kubernetes
}

fn until_all_answer(world: &World) {
    until("all nodes answer", || gap(world, "no_answer").is_none());
}

fn list(answer: &Value, key: &str) -> Vec<Value> {
    answer[key].as_array().cloned().unwrap_or_default()
}

fn gap(world: &World, cause: &str) -> Option<Value> {
    let mut gaps = Vec::new();
    // An answer that ran out of time says nothing about the records' other gaps.
    until("the agent finishes its answer", || {
        gaps = list(&world.berthctl("flows --port 1"), "gaps");
        println!("gaps: {gaps:?}");
        gaps.iter().all(|gap| gap["cause"] != "timeout")
    });
    gaps.into_iter().find(|gap| gap["cause"] == cause)
}

/// The sum of the calls to [`PORT`] that match the options and a line such as "shop/web shop/db allowed".
fn calls(world: &World, options: &str, line: &str) -> u64 {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name = |end: &Value| format!("{}/{}", text(&end["namespace"]), text(&end["pod"]));
    let answer = world.berthctl(&format!("flows --port {PORT} {options}"));
    let mut flows = list(&answer, "items");
    flows.retain(|flow| {
        let words = [
            name(&flow["source"]),
            name(&flow["destination"]),
            text(&flow["verdict"]),
        ];
        words.join(" ") == line
    });
    flows.iter().filter_map(|flow| flow["calls"].as_u64()).sum()
}

/// See [`calls`].
pub fn until_listed(world: &World, line: &str) {
    until(&format!("the flows have {line}"), || {
        calls(world, "", line) > 0
    });
}

/// Makes three calls in each family, after one that may need several attempts.
fn assert_counted_once(world: &World, from: &Running, to: &Running) {
    let line = format!("shop/{} shop/{} allowed", from.pod.name, to.pod.name);
    for &address in &to.addresses {
        let options = format!("--ip {address}");
        talk(from, to, (address, PORT));
        let before = calls(world, &options, &line);
        for _ in 0..3 {
            talk(from, to, (address, PORT));
        }
        assert_eq!(
            calls(world, &options, &line),
            before + 3,
            "{line} at {address}"
        );
    }
}

fn assert_listed_as_denied(world: &World, other: &Running, db: &Running) {
    assert!(is_cut_off(other, db, db.addresses[0]));
    until_listed(world, "shop/other shop/db denied");
    assert_eq!(calls(world, "", "shop/other shop/db allowed"), 0);
}

/// Promise: each call counts once with its verdict, within a node and across two, in both families. It keeps its names when its pod
/// is gone and the agents have restarted.
#[test]
pub fn calls_keep_the_names_of_their_time() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = record(&mut world);
        let [db, web, other] = start_guarded(&world, &kubernetes);
        assert_counted_once(&world, &web, &db);
        assert_counted_once(&world, &web, &other);
        assert_listed_as_denied(&world, &other, &db);

        let before = calls(&world, "", "shop/web shop/db allowed");
        world.nodes[0].stop(&web);
        world.switch_policies("enforce");
        until_all_answer(&world);
        assert_eq!(
            calls(&world, "shop/web", "shop/web shop/db allowed"),
            before
        );
    });
}

/// Opens the console in Chromium, where Flows and Denials must show the calls of `start_guarded`'s
/// pods.
fn assert_shown_in_the_console(world: &mut World) {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../integration/tests/console/browser"
    );
    let installed = download::command(format!("{folder}/install.sh")).status();
    assert!(installed.expect("it starts").success());
    let script = format!("{folder}/agents.js");
    let url = format!("http://{}/", world.cluster.members()[0].http());
    let screenshots = concat!(env!("CARGO_TARGET_TMPDIR"), "/console");
    let arguments: [&str; 4] = [&script, &url, screenshots, &PORT.to_string()];
    world.outside.inside(|| run("node", &arguments));
}

/// Promise: calls count once on shared ENIs, and between pods whose packets bypass their nodes. Such a pod's last call outlives it.
/// The long run also checks that the console shows the agents' flows and denials.
#[test]
fn calls_count_on_enis() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode shared", "--mode exclusive"]);
    let kubernetes = record(&mut world);
    let shared = kubernetes.run(&world, 1, "shared", "other");
    let [db, web, other] = start_guarded(&world, &kubernetes);
    assert_counted_once(&world, &web, &db);
    assert_counted_once(&world, &web, &shared);
    assert_counted_once(&world, &shared, &web);
    assert_listed_as_denied(&world, &other, &db);
    // The console's own tests open these pages for every change, with scripted agents.
    if is_long_run() {
        assert_shown_in_the_console(&mut world);
    }

    talk(&web, &world.outside, (addresses(&world.outside)[0], PORT));
    world.nodes[0].stop(&web);
    drop(web);
    assert_eq!(calls(&world, "", "shop/web / allowed"), 1);
}

/// NodeLocal DNSCache has such a rule.
fn assert_untracked_calls_count(world: &World, running: &Running, node: &[IpAddr]) {
    world.nodes[0].nft(&format!(
        "add table inet cache; add chain inet cache early {{ type filter hook prerouting priority -300; }}; \
         add rule inet cache early udp dport {PORT} notrack"
    ));
    for &address in &node[..2] {
        scan(running, address, PORT..=PORT);
    }
    until("both families' untracked calls count", || {
        calls(world, "", "shop/one / allowed") == 2
    });
}

/// The pods' names, and an empty one for the node.
fn candidates(world: &World, node: IpAddr, options: &str) -> Vec<String> {
    let answer = world.berthctl(&format!("whohas {node} {options}"));
    let name = |value: &Value| {
        value["holding"]["pod"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let mut names = Vec::from_iter(list(&answer["callers"], "candidates").iter().map(name));
    names.sort();
    names
}

/// Promise: the called address and port name the one pod behind a node's address, or both pods that made such a call. Without them
/// all candidates remain (control). So they do when flows are turned off, which removes the table.
#[test]
fn a_masqueraded_call_names_its_pod() {
    with_vxlan(|| {
        let mut world = World::overlay(1, Underlay::Ipv4, &[]);
        let kubernetes = record(&mut world);
        let [one, two, _idle] =
            ["one", "two", "idle"].map(|name| kubernetes.run(&world, 0, name, name));
        let node = addresses(&world.nodes[0].namespace);
        let host = addresses(&world.outside);
        let peer = |family: usize, port| format!("--peer {}", SocketAddr::new(host[family], port));
        for family in [0, 1] {
            // A question about "now" looks back by the margin, and the node must have recorded for all of that.
            until("one candidate is left", || {
                scan(&one, host[family], 7001..=7002);
                candidates(&world, node[family], &peer(family, 7001)) == ["one"]
            });
            until("both callers are left", || {
                scan(&one, host[family], 7002..=7002);
                scan(&two, host[family], 7002..=7002);
                candidates(&world, node[family], &peer(family, 7002)) == ["one", "two"]
            });
        }
        assert_untracked_calls_count(&world, &one, &node);
        let all = ["", "idle", "one", "two"];
        assert_eq!(candidates(&world, node[0], ""), all);

        assert!(world.nodes[0].nft("list tables").contains(TABLE));
        world.nodes[0].agent.set_option("--flows", "false");
        world.switch_policies("enforce");
        until("the table is gone", || {
            !world.nodes[0].nft("list tables").contains(TABLE)
        });
        assert!(gap(&world, "no_answer").is_some());
        scan(&one, host[0], 7001..=7001);
        assert_eq!(candidates(&world, node[0], &peer(0, 7001)), all);
    });
}

/// Promise: neither a full disk nor a scanning pod costs a packet or an ADD, and both are reported. Before, neither is (control).
#[test]
fn losses_are_reported_and_harm_no_pod() {
    let mut world = World::routed(1);
    let folder = world.nodes[0].agent.state().join("flows");
    fs::create_dir(&folder).expect("a folder");
    let path = folder.to_string_lossy();
    run("mount", &["-t", "tmpfs", "-o", "size=20m", "tmpfs", &path]);
    let kubernetes = record(&mut world);
    let web = kubernetes.run(&world, 0, "web", "web");
    let calls_new_pod = |name| {
        let pod = kubernetes.run(&world, 0, name, name);
        talk(&web, &pod, (pod.addresses[0], PORT));
        pod
    };
    let is_full = || {
        let found = world
            .outside
            .inside(|| warnings(&world.cluster.endpoints()));
        found.iter().any(|one| one.contains("FlowsNotRecorded"))
    };
    assert!(!is_full());
    let filler = folder.join("filler");
    fs::write(&filler, vec![0; 19 << 20]).expect("it fits");
    let _first = calls_new_pod("first");
    until("the full disk is reported", is_full);
    fs::remove_file(filler).expect("it is there");
    let second = calls_new_pod("second");
    until_listed(&world, "shop/web shop/second allowed");

    assert!(gap(&world, "full").is_none());
    scan(&web, second.addresses[0], 10_000..=27_000);
    calls_new_pod("third");
    let full = gap(&world, "full").expect("the set was full");
    assert!(full["missed"].as_u64() > Some(600), "{full}");
    run("umount", &["--lazy", &path]);
}
