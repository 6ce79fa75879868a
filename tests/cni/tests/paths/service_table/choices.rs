//! Which of several backends gets a call.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, node_with};
use berth_cni_tests::paths::services::*;
use berth_proto::v1::ServiceEndpoint;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;

use super::calls::assert_nft_lists_the_table;
use super::{Exposed, apply, overlay, until_answered};
use crate::services::answerers;

const WEB: Exposed = Exposed(1);

/// Promise: terminating endpoints get calls only if no other endpoint is ready, and hints keep
/// calls in their zone or on their node.
#[test]
fn conditions_and_hints_decide_who_answers() {
    let world = overlay(2, &[]);
    let local = Exposed(2);
    let mut fact = local.fact();
    fact.external_local = true;
    let kubernetes = Kubernetes::start(&world, [WEB.fact(), fact].map(Report::Service).into());
    let client = world.nodes[0].run("client");
    let [near, far] = [(0, "near"), (1, "far")].map(|(at, name)| Backend::start(&world, at, name));
    let set = |all: [Vec<ServiceEndpoint>; 2]| {
        let slices = [WEB, local].map(|service| endpoints(&service.name(), all.clone()));
        apply(&world, &kubernetes, slices);
    };
    let [at, at_ipv6] = WEB.cluster_ips();
    set([Vec::new(), far.ready()]);
    until_answered(&client, at);
    until_answered(&client, at_ipv6);
    set([near.ready(), far.ready()]);
    assert_eq!(answerers(&client, at), "far near");
    assert_eq!(answerers(&client, at_ipv6), "far near");

    let terminating = |endpoint: &mut ServiceEndpoint| {
        endpoint.ready = false;
        endpoint.terminating = true;
    };
    set([near.with(terminating), far.ready()]);
    assert_eq!(answerers(&client, at), "far");
    // The load balancer still sends calls to this node until its health check has failed.
    assert_eq!(answerers(&world.outside, local.balancers()[0]), "near");
    let stopped = far.with(|endpoint| {
        terminating(endpoint);
        endpoint.serving = false;
    });
    set([near.with(terminating), stopped]);
    assert_eq!(answerers(&client, at_ipv6), "near");

    let for_zone = |backend: &Backend, zone: &str| {
        backend.with(|endpoint| endpoint.for_zones = vec![zone.into()])
    };
    set([for_zone(&near, "a"), for_zone(&far, "b")]);
    assert_eq!(answerers(&client, at), "far near", "the node has no zone");
    apply(&world, &kubernetes, [node_with(1, &[], "b")]);
    assert_eq!(answerers(&client, at), "far");
    let own_node =
        |endpoint: &mut ServiceEndpoint| endpoint.for_nodes = vec![endpoint.node.clone()];
    set([near.with(own_node), far.with(own_node)]);
    assert_eq!(answerers(&client, at), "near");
}

/// Promise: with session affinity a client stays with its backend, also across a restart of the
/// agent. It moves when that backend leaves, and chooses again after the timeout (control).
#[test]
fn a_client_stays_with_its_backend() {
    let mut world = overlay(1, &[]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let client = world.nodes[0].run("client");
    let [first, second] = ["first", "second"].map(|name| Backend::start(&world, 0, name));
    let brief = Exposed(2);
    let facts = [(WEB, 600), (brief, 1)].map(|(service, seconds)| {
        service.with(&[&first, &second], |fact| fact.affinity_seconds = seconds)
    });
    apply(&world, &kubernetes, facts.concat());
    let chosen = choices(&world, &client, WEB);
    assert!(chosen.contains(&"first".into()) && chosen.contains(&"second".into()));
    assert_eq!(choices(&world, &client, WEB), chosen);
    assert_nft_lists_the_table(&world.nodes[0]);

    world.nodes[0].agent.kill();
    assert_eq!(choices(&world, &client, WEB), chosen, "without an agent");
    world.nodes[0].restart_agent();
    apply(&world, &kubernetes, []);
    assert_eq!(choices(&world, &client, WEB), chosen, "after a restart");

    for backends in [&[&second][..], &[&first, &second]] {
        apply(&world, &kubernetes, [WEB.slice(backends)]);
        let moved = choices(&world, &client, WEB);
        assert!(moved.iter().all(|name| name == "second"), "{moved:?}");
    }

    let before = choices(&world, &client, brief);
    until("an idle client chooses again", || {
        // The affinity's timeout is what is tested.
        thread::sleep(Duration::from_millis(1_200));
        choices(&world, &client, brief) != before
    });
}

/// Returns who answers each caller at each address, by TCP and by UDP. These are 48 choices, so
/// random ones do not repeat.
fn choices(world: &World, pod: &Namespace, service: Exposed) -> Vec<String> {
    let node = &world.nodes[0];
    let addresses: Vec<SocketAddr> = service.everywhere(node);
    let mut names = Vec::new();
    for from in [pod, &node.namespace, &world.outside] {
        for at in &addresses {
            names.extend(super::ask_by_both(from, *at).map(|answer| answer.backend));
        }
    }
    names
}
