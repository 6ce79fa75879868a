//! No open moment and no stale right: when pods start, addresses change hands, and programs restart.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, gone, only, pod, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{is_cut_off, lost_during};
use rustix::process::Signal;
use serde_json::json;

use super::{guarded, reaches, until_cut_off};

const STARTS_CLOSED: &str = "starts before its NetworkPolicy rules";

pub fn assert_cut_off(from: &Running, to: &Running) {
    let names = (&from.pod.name, &to.pod.name);
    assert!(is_cut_off(from, to, to.addresses[0]), "{names:?}");
}

/// Switches policies on, with agents whose ADDs wait for the rules even on a stalling machine.
fn enforce_patiently(world: &mut World) -> Kubernetes {
    for node in &mut world.nodes {
        node.agent.run_through(&["env", "BERTH_TEST_PATIENT=1"]);
    }
    world.enforce()
}

/// Promise: the rules are in the kernel when ADD returns. The agent is frozen at that moment, and the node admits its own new client.
#[test]
fn add_returns_after_the_rules() {
    for mut world in [World::routed(1), World::in_vpc(&["--mode exclusive"])] {
        let kubernetes = enforce_patiently(&mut world);
        let [db, web, other] = guarded(&world, &kubernetes);
        let agent = &world.nodes[0].agent;
        let second = kubernetes.run(&world, 0, "second", "db");
        agent.signal(Signal::STOP);
        assert_cut_off(&other, &second);
        reaches(&web, &second);
        agent.signal(Signal::CONT);
        let client = kubernetes.run(&world, 0, "client", "web");
        agent.signal(Signal::STOP);
        reaches(&client, &db);
        agent.signal(Signal::CONT);
    }
}

/// Promise: on a node without policy state a new pod is closed, and the pods from before stay open (control). With state, a pod whose
/// labels are unknown is closed only in the direction for which its namespace has a policy. Both open when the facts come,
/// and a deleted pod that no policy selected stays open.
#[test]
fn an_unknown_pod_starts_closed() {
    let mut world = World::routed(1);
    let [old, older] = ["old", "older"].map(|name| world.nodes[0].run(name));
    world.switch_policies("enforce");
    let first = world.nodes[0].run("first");
    let second = world.nodes[0].run("second");
    world.switch_policies("enforce");
    assert_cut_off(&old, &first);
    assert_cut_off(&second, &old);
    reaches(&old, &older);

    let known = ["old", "older", "first", "second"].map(|name| pod(0, name, &[]));
    let mut facts = Vec::from(known);
    facts.push(policy("db", "db", only([]), None));
    let kubernetes = Kubernetes::start(&world, facts);
    reaches(&old, &first);

    let annotated = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": {}}});
    let late = world.nodes[0].run_with(Pod::new("late"), &annotated);
    let log = world.nodes[0].agent.log();
    assert!(log.contains(&format!("/late {STARTS_CLOSED}")), "{log}");
    assert_cut_off(&old, &late);
    reaches(&late, &old);
    kubernetes.report([pod(0, "late", &[])]);
    reaches(&old, &late);

    // After a forced deletion. The rule for `older` shows when the node has heard of it.
    let marker = policy("marker", "marked", only([]), None);
    kubernetes.report([
        gone(pod(0, "late", &[])),
        pod(0, "older", &[("app", "marked")]),
        marker,
    ]);
    until_cut_off(&old, &older);
    reaches(&old, &late);
}

/// Promise: an address's next holder is not admitted in its place. The same address is admitted for the right labels (control).
#[test]
pub fn the_next_holder_inherits_nothing() {
    let mut world = World::routed(2);
    world.berthctl("vswitch set pods --cooling 1s");
    let kubernetes = enforce_patiently(&mut world);
    let [db, web, _other] = guarded(&world, &kubernetes);
    world.nodes[0].stop(&web);
    // Kubernetes still has the old pod.
    kubernetes.report([pod(0, "heir", &[("app", "other")])]);
    let wanted = Vec::from_iter(web.addresses.iter().map(ToString::to_string));
    let (asked, heir) = (json!({"runtimeConfig": {"ips": wanted}}), Pod::new("heir"));
    until("the address has cooled", || {
        world.nodes[0]
            .cni(&asked, |network| network.add(&heir))
            .exit
            == 0
    });
    let heir = world.nodes[0].run_with(heir, &asked);
    assert_eq!(heir.addresses, web.addresses);
    // Its ADD waits until the node of `db` has heard of the addresses' new holder.
    kubernetes.run(&world, 1, "marker", "marker");
    assert_cut_off(&heir, &db);
    kubernetes.report([gone(pod(0, "web", &[])), pod(0, "heir", &[("app", "web")])]);
    reaches(&heir, &db);
}

/// Promise: the last rules stay without operator, server and agent, after the loss of the agent's folder, and come back after a flush.
/// Allowed packets are not lost meanwhile. Switching policies off removes them (control).
#[test]
fn restarts_keep_the_rules() {
    let mut world = World::routed(2);
    let kubernetes = world.enforce();
    kubernetes.report([policy("web", "web", only([app("db")]), None)]);
    kubernetes.report([policy("back", "db", None, only([app("web")]))]);
    let [db, web, other] = guarded(&world, &kubernetes);
    reaches(&db, &web);
    drop(kubernetes);
    let lost = lost_during(&web, &db, || {
        world.cluster.members()[0].kill().expect("it is ours");
        world.nodes[1].agent.kill();
        assert_cut_off(&other, &db);
        world.nodes[1].restart_agent();
        assert_cut_off(&other, &db);
    });
    assert_eq!(lost, 0);
    world.nodes[1].nft("flush ruleset");
    reaches(&web, &db);
    assert_cut_off(&other, &db);

    let server = &mut world.cluster.members()[0];
    world
        .outside
        .inside(|| server.restart())
        .expect("it starts");
    world.nodes[1].agent.kill();
    std::fs::remove_dir_all(world.nodes[1].agent.state()).expect("it is ours");
    world.nodes[1].restart_agent();
    let annotated = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": {}}});
    let refused = world.nodes[1].cni(&annotated, |network| network.add(&Pod::new("new")));
    assert_ne!(refused.exit, 0, "an ADD would replace the rules");
    assert_cut_off(&other, &db);
    let pods =
        [(1, "db"), (0, "web"), (0, "other")].map(|(at, name)| pod(at, name, &[("app", name)]));
    let swapped = policy("db", "db", only([app("other")]), None);
    let _kubernetes = Kubernetes::start(&world, [&pods[..], &[swapped]].concat());
    reaches(&other, &db);
    assert_cut_off(&web, &db);

    world.switch_policies("off");
    reaches(&web, &db);
}
