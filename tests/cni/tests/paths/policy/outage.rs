//! Policies while the operator is away, or a node takes no updates.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::thread;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, pod, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::packets::is_cut_off;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{PodLookup, PolicyPod};
use prost::Message;
use rustix::process::Signal;
use serde_json::json;

use super::life::assert_cut_off;
use super::{guarded, reaches, until_cut_off};

/// A pod that the operator has not reported. With `former`, it gets that pod's addresses once they have cooled.
fn run_unreported(node: &Node, name: &str, former: Option<&Running>) -> Running {
    let mut keys = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": {}}});
    let pod = Pod::new(name);
    if let Some(former) = former {
        keys["runtimeConfig"]["ips"] = json!(former.addresses);
        until("the address has cooled", || {
            node.cni(&keys, |network| network.add(&pod)).exit == 0
        });
    }
    node.run_with(pod, &keys)
}

fn has_trouble(kubernetes: &Kubernetes, reason: &str, words: &str) -> bool {
    let listed = kubernetes.call(async |client| client.list_troubles(Default::default()).await);
    listed
        .troubles
        .iter()
        .any(|trouble| trouble.reason == reason && trouble.message.contains(words))
}

/// Plays `berth-operator node`, for a namespace with this policy in which "web-2" has the app "web".
fn serve_lookups(node: &Node, policy: Report) {
    let listener = UnixListener::bind(node.agent.socket().with_file_name("pods.sock"))
        .expect("the agent's folder");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = Vec::new();
            stream.read_to_end(&mut request).expect("a request");
            let name = PolicyPod::decode(&request[..]).expect("a pod").name;
            let app = name.split('-').next().unwrap_or_default();
            let (Report::Pod(fact), Report::NetworkPolicy(policy)) =
                (pod(0, &name, &[("app", app)]), policy.clone())
            else {
                panic!("a pod and a policy")
            };
            let answer = PodLookup {
                policies: vec![policy],
                pod: Some(fact),
                ..PodLookup::default()
            };
            // The agent may have been killed meanwhile.
            drop(stream.write_all(&answer.encode_length_delimited_to_vec()));
        }
    });
}

/// Promise: under a new leader without facts a released address loses its rights, in both directions and families, also if it was
/// bound again while the node's agent was dead. A pod that still runs keeps them, and the dead agent's node does admit (controls).
#[test]
fn a_released_address_loses_its_rights_without_the_operator() {
    let mut world = World::routed(2);
    world.berthctl("vswitch set pods --cooling 1s");
    let kubernetes = world.enforce();
    let guard = policy("db", "db", only([app("web")]), only([app("web")]));
    kubernetes.report([guard.clone()]);
    let [early, late, staying] =
        ["web-1", "web-2", "web-3"].map(|name| kubernetes.run(&world, 0, name, "web"));
    let db = kubernetes.run(&world, 1, "db", "db");
    reaches(&staying, &db);
    // So the strangers' own node lets them pass.
    serve_lookups(&world.nodes[0], guard);
    drop(kubernetes);
    world.nodes[1].agent.kill();
    let server = &mut world.cluster.members()[0];
    server.kill().expect("it is ours");
    world
        .outside
        .inside(|| server.restart())
        .expect("it starts");

    world.nodes[0].stop(&early);
    let first = run_unreported(&world.nodes[0], "other-1", Some(&early));
    reaches(&first, &db);
    world.nodes[1].restart_agent();
    until_cut_off(&first, &db);
    world.nodes[0].stop(&late);
    let second = run_unreported(&world.nodes[0], "other-2", Some(&late));
    until_cut_off(&second, &db);
    for stranger in [&first, &second] {
        assert!(is_cut_off(&db, stranger, stranger.addresses[1]));
    }
    reaches(&staying, &db);
    reaches(&db, &staying);
}

/// Promise: the leader warns while a frozen agent's node admits a stranger, and stops when the node has caught up. It does not warn
/// of an address that the node never admitted (control).
#[test]
fn reuse_beside_a_frozen_agent_is_reported() {
    let mut world = World::routed(2);
    world.berthctl("vswitch set pods --cooling 1s");
    let kubernetes = world.enforce();
    let [db, web, other] = guarded(&world, &kubernetes);
    world.nodes[1].agent.signal(Signal::STOP);
    let [_harmless, heir] = [("harmless", &other), ("heir", &web)].map(|(name, former)| {
        world.nodes[0].stop(former);
        kubernetes.report([pod(0, name, &[])]);
        run_unreported(&world.nodes[0], name, Some(former))
    });
    until("it is reported", || {
        assert!(!has_trouble(
            &kubernetes,
            "StalePolicyPeer",
            "shop/harmless"
        ));
        has_trouble(&kubernetes, "StalePolicyPeer", "shop/heir")
    });
    world.nodes[1].agent.signal(Signal::CONT);
    until("the warning ends", || {
        !has_trouble(&kubernetes, "StalePolicyPeer", "")
    });
    assert_cut_off(&heir, &db);
}

/// Promise: the cluster's first policy binds a new pod although the operator has reported only the pod. A node without lookups leaves
/// that pod open (control).
#[test]
fn the_first_policy_leaves_no_open_moment() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [web, other, open] = [("web", "web"), ("other", "other"), ("db-1", "db")]
        .map(|(name, app)| kubernetes.run(&world, 0, name, app));
    let first = policy("db", "db", only([app("web")]), None);
    serve_lookups(&world.nodes[0], first.clone());
    let db = kubernetes.run(&world, 0, "db-2", "db");
    assert_cut_off(&other, &db);
    reaches(&other, &open);
    kubernetes.report([first]);
    reaches(&web, &db);
    assert_cut_off(&other, &db);
}

/// Promise: pods that the operator has not reported get their own rules, and keep them through a restart of the agent. Without a
/// lookup such a pod is closed (control), and that is reported.
#[test]
fn a_node_learns_its_own_pods() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [_db, web, other] = guarded(&world, &kubernetes);
    let node = &mut world.nodes[0];
    let closed = run_unreported(node, "other-1", None);
    assert_cut_off(&other, &closed);
    until("it is reported", || {
        has_trouble(&kubernetes, "PodClosed", "shop/other-1")
    });

    serve_lookups(node, policy("db", "db", only([app("web")]), None));
    let [unselected, db] = ["other-2", "db-2"].map(|name| run_unreported(node, name, None));
    reaches(&other, &closed);
    until("the report ends", || {
        !has_trouble(&kubernetes, "PodClosed", "")
    });
    std::fs::remove_file(node.agent.socket().with_file_name("pods.sock")).expect("it is ours");
    node.agent.kill();
    node.restart_agent();
    reaches(&other, &unselected);
    reaches(&web, &db);
    assert_cut_off(&other, &db);
}

/// Promise: a pod whose labels have changed gets the servers' rules, although the container runtime
/// still gives the old labels. Until the servers know the pod, the old labels count (control).
#[test]
fn the_servers_rules_replace_those_of_old_labels() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [_db, _web, other] = guarded(&world, &kubernetes);
    serve_lookups(
        &world.nodes[0],
        policy("db", "db", only([app("web")]), None),
    );
    let relabelled = run_unreported(&world.nodes[0], "db-2", None);
    assert_cut_off(&other, &relabelled);
    kubernetes.report([pod(0, "db-2", &[("app", "other")])]);
    until("no policy selects the pod", || {
        !is_cut_off(&other, &relabelled, relabelled.addresses[0])
    });
}

/// Promise: a filter that keeps its rules but no longer works is restored, and reported if that happens again. An intact one is not
/// (control).
#[test]
fn a_disabled_filter_is_restored_and_reported() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [db, _web, other] = guarded(&world, &kubernetes);
    for change in [
        "flush map inet berth-policy ingress; flush map inet berth-policy ingress_replies",
        "add table inet berth-policy { flags dormant; }",
    ] {
        assert!(!has_trouble(&kubernetes, "PodUnfiltered", ""));
        world.nodes[0].nft(change);
        until_cut_off(&other, &db);
    }
    until("it is reported", || {
        has_trouble(&kubernetes, "PodUnfiltered", "shop/db")
    });
}
