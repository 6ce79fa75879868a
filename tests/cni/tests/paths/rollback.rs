//! Servers that come back with a wrong ledger change nothing for running pods, by real packets.

use std::fs;
use std::path::{Path, PathBuf};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::{POD_CIDRS, World};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::process::binary;
use berth_testkit::shell::run;
use serde_json::Value;

use crate::faults::is_reported;
use crate::restore::{back_up, reaches, restore, start_until};

const OPEN: &str = "session is open";

/// Changes the server's data folder while it is down.
fn with_data(world: &mut World, change: impl FnOnce(&Path)) {
    let server = &mut world.cluster.members()[0];
    server.kill().expect("it ends");
    change(server.data());
    world
        .outside
        .inside(|| server.restart())
        .expect("it starts");
    world
        .outside
        .inside(|| world.cluster.wait_until_ready())
        .expect("it leads");
}

fn copy(from: &Path, to: &Path) {
    run(
        "cp",
        &["-a", &from.to_string_lossy(), &to.to_string_lossy()],
    );
}

fn snapshot(world: &mut World) -> PathBuf {
    let snapshot = world.cluster.folder().join("snapshot");
    with_data(world, |data| copy(data, &snapshot));
    snapshot
}

fn roll_back(world: &mut World, snapshot: &Path) {
    with_data(world, |data| {
        fs::remove_dir_all(data).expect("it is ours");
        copy(snapshot, data);
    });
}

fn is_recorded(world: &World, pod: &str) -> bool {
    world.berthctl("allocation list").to_string().contains(pod)
}

fn revision(world: &World) -> u64 {
    world.berthctl("recover status")["revision"]
        .as_u64()
        .expect("a number")
}

/// Promise: a restart begins no recovery. A rollback does, also if the ledger has overtaken its nodes by then, and the younger pod
/// stays reachable. Agents without their memory notice nothing (the control).
#[test]
fn a_rolled_back_server_recovers() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let client = world.nodes[0].run("client");
        let snapshot = snapshot(&mut world);
        let younger = world.nodes[1].run("younger");
        reaches(&client, &[&younger]);
        assert_eq!(world.berthctl("recover status")["recovery"], Value::Null);
        world.nodes.iter_mut().for_each(|node| node.agent.kill());
        let lost = revision(&world);
        roll_back(&mut world, &snapshot);
        for number in revision(&world)..=lost {
            world.berthctl(&format!("quota set lab --addresses {number}"));
        }
        start_until(&mut world, 1, "reported this node's pods");
        assert!(is_recorded(&world, "younger"));
        assert!(is_reported(&world, &["node-1", "has not reported"]));
        start_until(&mut world, 0, OPEN);
        // The history has the jump of the revisions, and replays.
        with_data(&mut world, |_| {});
        let berthd = binary("berthd").expect("built");
        run(
            &berthd.to_string_lossy(),
            &["snapshot", "inspect", &back_up(&world)],
        );
        let new = world.nodes[0].run("new");
        reaches(&new, &[&client, &younger]);

        for node in &mut world.nodes {
            node.agent.kill();
            fs::remove_file(node.agent.state().join("ledger")).expect("it is there");
        }
        roll_back(&mut world, &snapshot);
        start_until(&mut world, 1, OPEN);
        assert!(!is_recorded(&world, "younger"), "the control");
    });
}

/// Promise: a server that is installed anew learns its nodes and their pods from the agents, before anybody has made the subnet.
#[test]
fn an_empty_server_recovers() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let pods = [world.nodes[0].run("first"), world.nodes[1].run("second")];
        reaches(&pods[0], &[&pods[1]]);
        let sessions = |world: &World| world.nodes[0].agent.log().matches(OPEN).count();
        let before = sessions(&world);
        with_data(&mut world, |data| {
            fs::remove_dir_all(data).expect("it is ours")
        });
        until("a new session", || sessions(&world) > before);
        reaches(&pods[0], &[&pods[1]]);
        let [ipv4, ipv6] = POD_CIDRS;
        world.berthctl(&format!(
            "vswitch create pods --zone cn-hangzhou-i --cidr {ipv4} --ipv6-cidr {ipv6}"
        ));
        assert!(is_recorded(&world, "first") && is_recorded(&world, "second"));
        reaches(&world.nodes[0].run("new"), &[&pods[0], &pods[1]]);
    });
}

/// Promise: a restarted agent refuses the cluster that a restore has replaced, and both say so, until that cluster is reinstated.
#[test]
fn a_replaced_cluster_is_refused() {
    with_vxlan(|| {
        let mut world = World::overlay(1, Underlay::Ipv4, &[]);
        let old = snapshot(&mut world);
        let backup = back_up(&world);
        world.nodes[0].agent.kill();
        restore(&mut world, &backup, "dev-mistaken");
        start_until(&mut world, 0, OPEN);
        let meanwhile = world.nodes[0].run("meanwhile");
        let status = world.berthctl("recover status");
        let old_id = status["recovery"]["former_cluster_id"]
            .as_str()
            .expect("an id");
        world.nodes[0].agent.kill();
        roll_back(&mut world, &old);
        start_until(&mut world, 0, "a recovery has replaced");
        assert!(is_reported(
            &world,
            &["was replaced by cluster dev-mistaken"]
        ));
        assert!(!is_recorded(&world, "meanwhile"));
        world.berthctl(&format!("recover reinstate {old_id} --reason mistake"));
        until("the node's report", || is_recorded(&world, "meanwhile"));
        reaches(&world.nodes[0].run("new"), &[&meanwhile]);
        assert_eq!(
            world.berthctl("recover status")["recovery"]["reason"],
            "mistake"
        );
    });
}
