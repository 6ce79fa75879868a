//! A restore of the servers changes nothing for running pods, by real packets.

use std::fs;
use std::path::Path;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, pod, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::process::binary;
use berth_testkit::shell::run;
use serde_json::{Value, json};

use crate::faults::is_reported;

pub fn back_up(world: &World) -> String {
    let file = world.cluster.folder().join("backup").display().to_string();
    world.berthctl(&format!("snapshot save {file}"));
    file
}

pub fn restore(world: &mut World, backup: &str, cluster_id: &str) {
    let text = |path: &Path| path.display().to_string();
    let server = &mut world.cluster.members()[0];
    server.kill().expect("it ends");
    fs::remove_dir_all(server.data()).expect("it is ours");
    let line = format!(
        "snapshot restore {backup} --into {} --cluster-id {cluster_id} --no-unknown-nodes --reason drill",
        text(server.data())
    );
    run(
        &text(&binary("berthd").expect("built")),
        &Vec::from_iter(line.split(' ')),
    );
    world
        .outside
        .inside(|| server.restart())
        .expect("it starts");
    world
        .outside
        .inside(|| world.cluster.wait_until_ready())
        .expect("it leads");
}

/// Starts a node's agent, and waits until its log has these words once more.
pub fn start_until(world: &mut World, at: usize, words: &str) {
    let node = &mut world.nodes[at];
    let before = node.agent.log().matches(words).count();
    node.restart_agent();
    until(words, || node.agent.log().matches(words).count() > before);
}

pub fn reaches(from: &Running, all: &[&Running]) {
    for to in all {
        for &address in &to.addresses {
            talk(from, to, (address, PORT));
        }
    }
}

/// Promise: a static pod that has moved, one with a new claim and one of a new subnet are reached during and after two restores, in
/// both orders of the reports. The second time their node is confirmed before it can report. Meanwhile `check` fails.
#[test]
fn pods_from_after_the_backup_keep_their_routes() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let in_vswitch = |name: &str| json!({"ipam": {"vswitch": name}});
        world.berthctl("claim create shop/db-0 --vswitch pods");
        let client = world.nodes[0].run("client");
        let before = world.nodes[0].run_with(Pod::of("db-0", "before"), &Value::Null);
        let backup = back_up(&world);
        world.nodes[0].stop(&before);
        let moved = world.nodes[1].run_with(Pod::of("db-0", "after"), &Value::Null);
        world.berthctl("claim create shop/db-1 --vswitch pods");
        let claimed = world.nodes[1].run("db-1");
        let create = "vswitch create later --zone cn-hangzhou-i --cidr 10.89.0.0/24 --ipv6-cidr fd00:89::/64";
        world.berthctl(create);
        let later = world.nodes[1].run_with(Pod::new("later"), &in_vswitch("later"));
        let pods = [&moved, &claimed, &later];
        reaches(&client, &pods);

        for (round, [first, last]) in [("dev-first", [1, 0]), ("dev-second", [0, 1])] {
            world.nodes.iter_mut().for_each(|node| node.agent.kill());
            restore(&mut world, &backup, round);
            start_until(&mut world, first, "reported this node's pods");
            reaches(&client, &pods);
            assert!(is_reported(&world, &["a recovery is in progress"]));
            if last == 1 {
                world.berthctl("recover confirm --node node-2 --reason mistaken");
            }
            start_until(&mut world, last, "session is open");
            // Its ADD waits until its node has the restored cluster's routes.
            let new = world.nodes[0].run_with(Pod::new(round), &in_vswitch("pods"));
            reaches(&new, &pods);
            assert!(world.berthctl("claim list").to_string().contains("db-1"));
        }
        assert_ne!(
            world.berthctl("recover status")["strays"],
            json!([]),
            "the control"
        );
        world.berthctl(create);
        assert_eq!(world.berthctl("recover status")["strays"], json!([]));
        reaches(&client, &pods);
    });
}

/// Promise: pods that neither the backup nor their agents' state folders have keep their links, their rights and their isolation.
#[test]
fn agents_without_their_state_still_report() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce();
        let backup = back_up(&world);
        let places = [(1, "db"), (0, "web"), (0, "other")];
        let [db, web, other] = places.map(|(at, name)| kubernetes.run(&world, at, name, name));
        reaches(&other, &[&db]);
        drop(kubernetes);
        for node in &mut world.nodes {
            node.agent.kill();
            fs::remove_dir_all(node.agent.state()).expect("it is ours");
        }
        restore(&mut world, &backup, "dev-restored");
        start_until(&mut world, 0, "reported this node's pods");
        start_until(&mut world, 1, "session is open");

        let mut facts = Vec::from(places.map(|(at, name)| pod(at, name, &[("app", name)])));
        facts.push(policy("db", "db", only([app("web")]), None));
        let kubernetes = Kubernetes::start(&world, facts);
        until("the policy holds", || {
            is_cut_off(&other, &db, db.addresses[0])
        });
        let new = kubernetes.run(&world, 0, "new", "web");
        reaches(&new, &[&db, &web, &other]);
        reaches(&web, &[&db]);
    });
}
