//! When the table comes, stays and goes.

use std::net::TcpListener;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::addresses;
use berth_cni_tests::paths::kube_proxy::KubeProxy;
use berth_cni_tests::paths::kubernetes::{Kubernetes, endpoint};
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::packets::talk;
use berth_cni_tests::paths::services::*;
use berth_proto::v1::facts_report::Report;

use super::health::{NODE_HEALTH_PORT, until_status};
use super::{Exposed, TABLE, apply, ask_by_both, has_table, overlay, until_answered};
use crate::cleanup;
use crate::faults::is_reported;
use crate::services::life::always_answers;

/// This number is the one that [`always_answers`] calls.
const WEB: Exposed = Exposed(2);

fn restart_with(node: &mut Node, mode: &str) {
    node.agent.stop();
    node.agent.set_option("--replace-kube-proxy", mode);
    node.restart_agent();
}

/// Promise: no call fails while endpoints change, or while the agent is stopped, killed or
/// restarted. The agent restores a table that another program has deleted or emptied.
#[test]
fn the_table_outlives_the_agent_and_is_restored() {
    let mut world = overlay(1, &[]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let client = world.nodes[0].run("client");
    let [first, second] = ["first", "second"].map(|name| Backend::start(&world, 0, name));
    apply(&world, &kubernetes, WEB.plain(&[&first]));
    let node_port = WEB.node_ports(&world.nodes[0])[1];
    always_answers(&client, &["first", "second"], || {
        for backends in [&[&second][..], &[&first, &second], &[&first]].repeat(2) {
            apply(&world, &kubernetes, [WEB.slice(backends)]);
        }
        world.nodes[0].agent.stop();
        ask_by_both(&world.outside, node_port);
        world.nodes[0].restart_agent();
        apply(&world, &kubernetes, []);
        world.nodes[0].agent.kill();
        ask_by_both(&world.outside, node_port);
        world.nodes[0].restart_agent();
        apply(&world, &kubernetes, []);
    });

    for damage in ["flush ruleset", &format!("flush table inet {TABLE}")] {
        world.nodes[0].nft(damage);
        until_answered(&world.outside, node_port);
    }
}

/// Promise: a node that reboots while the servers are down has the Services that it knew last. The
/// clean-up's first stage removes the table.
#[test]
fn the_table_comes_back_after_a_reboot() {
    let mut world = overlay(1, &[]);
    let outside = addresses(&world.outside);
    let backends = Vec::from_iter(outside.into_iter().map(|address| endpoint(9, address)));
    let facts = [
        Report::Service(WEB.fact()),
        endpoints(&WEB.name(), [backends]),
    ];
    let kubernetes = Kubernetes::start(&world, facts.into());
    apply(&world, &kubernetes, []);
    let node = &mut world.nodes[0];
    let file = node.agent.state().join("services");
    until("the Services are on the disk", || file.exists());

    world.cluster.members()[0].kill().expect("it is ours");
    node.agent.kill();
    node.nft("flush ruleset");
    node.namespace.inside(|| node.agent.reboot());
    until("the table is back", || has_table(node));
    for at in WEB.everywhere(node) {
        talk(&node.namespace, &world.outside, at);
    }

    node.agent.stop();
    assert!(has_table(node), "the control");
    assert!(cleanup::succeeds(cleanup::spawn(node, &["--stage=start"])));
    assert!(!has_table(node));
}

/// Promise: `off` removes the table, and `check` then fails. By default a node with kube-proxy gets
/// neither the table nor the health port, but with `on` it gets the table (control).
#[test]
fn the_option_decides_who_translates() {
    let mut world = overlay(2, &[]);
    world.nodes[1].agent.stop();
    world.nodes[1].pretend_kube_proxy();
    world.nodes[1].restart_agent();
    let _kubernetes = Kubernetes::start(&world, vec![Report::Service(WEB.fact())]);
    let finding = ["node-1", "network.replaceKubeProxy"];
    until("the node has the table", || has_table(&world.nodes[0]));
    assert!(!is_reported(&world, &finding));

    // The Helm chart sets this option, which tells the agent that its cluster has Services.
    let agent = &mut world.nodes[0].agent;
    agent.set_option("--api-service-ip", "172.16.0.1");
    restart_with(&mut world.nodes[0], "off");
    until("the table is gone", || !has_table(&world.nodes[0]));
    until("check fails", || is_reported(&world, &finding));
    until_status(&world, NODE_HEALTH_PORT, "/healthz", None);
    restart_with(&mut world.nodes[0], "auto");
    until("the remedy works", || {
        has_table(&world.nodes[0]) && !is_reported(&world, &finding)
    });

    assert!(!is_reported(&world, &["node-2", finding[1]]));
    let beside = &mut world.nodes[1];
    assert!(!has_table(beside));
    let take_port = || TcpListener::bind(("::", NODE_HEALTH_PORT));
    beside.namespace.inside(take_port).expect("it is free");
    restart_with(beside, "on");
    until("it has the table too", || has_table(beside));
}

/// Promise: a kube-proxy that starts later gets the health port. The table stays until kube-proxy
/// has written its rules, and then goes.
#[test]
fn a_later_kube_proxy_takes_over() {
    let mut world = overlay(1, &[]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let backend = Backend::start(&world, 0, "web");
    let facts = WEB.plain(&[&backend]);
    apply(&world, &kubernetes, facts.clone());
    until_status(&world, NODE_HEALTH_PORT, "/healthz", Some(200));

    // This is a kube-proxy that cannot reach the API server yet.
    let node = &world.nodes[0];
    let metrics = node
        .namespace
        .inside(|| TcpListener::bind("127.0.0.1:10249"));
    until_status(&world, NODE_HEALTH_PORT, "/healthz", None);
    apply(&world, &kubernetes, []);
    let node_ports = WEB.node_ports(node);
    ask_by_both(&world.outside, node_ports[0]);
    drop(metrics.expect("a free port"));
    until_status(&world, NODE_HEALTH_PORT, "/healthz", Some(200));

    let proxy = KubeProxy::with_defaults(&node.namespace, "node-1");
    proxy.report(&facts);
    until("the table is gone", || !has_table(node));
    for at in node_ports {
        until_answered(&world.outside, at);
    }
    world.nodes[0].agent.stop();
    until_status(&world, NODE_HEALTH_PORT, "/healthz", Some(200));
}
