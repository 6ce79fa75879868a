//! Outdated Services go back to kube-proxy, where there is one.

use std::process::Command;
use std::time::Duration;

use berth_cni_tests::admin::{until, until_within};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{Kubernetes, opted_out, pod};
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, ip};
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use rustix::process::Signal;
use serde_json::json;

use super::beside_kube_proxy::{
    cluster, is_answered_by, proxy_to, translate_patiently, translated_pod,
};
use super::{WEB, answerers, apply, connected, in_every_form, wait_for_fast_path, web};

fn until_expired(pod: &Namespace) {
    // Well below the 25 s after which they would expire by age.
    let limit = Duration::from_secs(15);
    until_within(limit, "kube-proxy has the Services", || {
        is_answered_by("proxy", pod, frontends(WEB)[0])
    });
}

/// Promise: without an operator Services go to kube-proxy and return with it, and UDP sockets work throughout. A pod that starts
/// meanwhile may have a mesh, so it is translated only on a node without kube-proxy, which keeps its Services.
#[test]
fn services_leave_with_the_operator_and_return() {
    let mut world = World::routed(2);
    world.nodes[0].pretend_kube_proxy();
    let kubernetes = translate_patiently(&mut world);
    let (node, bare) = (&world.nodes[0], &world.nodes[1]);
    let [by_berth, by_proxy] = ["berth", "proxy"].map(|name| Backend::start(&world, 1, name));
    let facts = [
        Report::Service(web()),
        endpoints("web", [by_berth.ready()]),
        pod(0, "client", &[]),
    ];
    apply(&world, &kubernetes, facts.clone());
    proxy_to(node, &by_proxy);
    let (client, forms) = (node.run("client"), in_every_form(frontends(WEB)));
    assert_eq!(
        answerers(&client, forms[0]),
        "berth",
        "a known pod is translated when its ADD returns"
    );
    wait_for_fast_path(&world, &[&client, &by_berth.pod, &by_proxy.pod]);
    let sockets = forms.map(|at| (at, connected(&client, at)));
    let tcp_is_with = |name| {
        for (at, socket) in &sockets {
            assert_eq!(answerers(&client, *at), name);
            assert_eq!(
                ask_by_udp(socket, None).expect("an answer").backend,
                "proxy"
            );
        }
    };
    tcp_is_with("berth");

    drop(kubernetes);
    let annotated = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": {}}});
    let [meshed, plain] = ["meshed", "plain"].map(|name| node.run_with(Pod::new(name), &annotated));
    assert_eq!(
        [&meshed, &plain].map(|pod| answerers(pod, forms[0])),
        ["proxy"; 2]
    );
    until_expired(&client);
    assert!(node.inspect().contains("this list is outdated"));
    tcp_is_with("proxy");
    let new = bare.run_with(Pod::new("new"), &annotated);
    assert!(is_translated(&new) && is_translated(&bare.namespace));

    let more = [
        Report::Service(service("empty", 1)),
        opted_out(pod(0, "meshed", &[])),
        pod(0, "plain", &[]),
    ];
    let _kubernetes = Kubernetes::start(&world, [facts, more].concat());
    until("the Services are back", || {
        is_answered_by("berth", &plain, forms[0])
    });
    assert_eq!(answerers(&meshed, forms[0]), "proxy");
    tcp_is_with("berth");
}

/// Promise: kube-proxy is found in each mode, and the kernel hands Services back to it without the agent. A pod that cannot reach
/// kube-proxy, and a node whose agent lives, keep them.
#[test]
fn services_expire_without_the_agent() {
    let mut world = World::in_vpc(&[
        "--mode exclusive",
        "--mode shared",
        "--mode shared",
        "--mode shared",
    ]);
    ip(&world.nodes[0].namespace, "link add kube-ipvs0 type bridge");
    for (at, program) in [(1, "iptables-nft"), (2, "ip6tables-legacy")] {
        for line in [
            "-w -t nat -N KUBE-SERVICES",
            "-w -t nat -A OUTPUT -j KUBE-SERVICES",
        ] {
            let run = || Command::new(program).args(line.split(' ')).status();
            assert!(
                world.nodes[at]
                    .namespace
                    .inside(run)
                    .expect(program)
                    .success()
            );
        }
    }
    world.nodes[3].pretend_kube_proxy();
    let kubernetes = world.translate();
    for node in &world.nodes {
        until("kube-proxy is found", || !is_translated(&node.namespace));
    }
    let [by_berth, by_proxy] = ["berth", "proxy"].map(|name| Backend::start(&world, 3, name));
    proxy_to(&world.nodes[3], &by_proxy);
    let pods = [(0, "routed"), (1, "kept"), (3, "client")];
    kubernetes.report(pods.map(|(node, name)| pod(node, name, &[])));
    apply(
        &world,
        &kubernetes,
        [Report::Service(web()), endpoints("web", [by_berth.ready()])],
    );
    let [routed, kept, client] = pods.map(|(node, name)| world.nodes[node].run(name));
    let unrouted = world.nodes[0].run_with(Pod::new("unrouted"), &json!({"node_cidrs": []}));
    let reaches_berth = |pod: &Namespace| is_answered_by("berth", pod, frontends(WEB)[0]);
    until("it is translated", || reaches_berth(&client));
    let shown = world.nodes[0].inspect();
    assert!(shown.contains("V2 for shop/unrouted:"), "{shown}");

    for node in [0, 3] {
        world.nodes[node].agent.kill();
    }
    until_expired(&client);
    until("both have expired", || {
        world.nodes[0].inspect().contains("this list is outdated")
    });
    assert!(is_translated(&unrouted) && !is_translated(&routed));
    until("the other node still translates", || reaches_berth(&kept));
    world.nodes[3].restart_agent();
    until("the Services are back", || reaches_berth(&client));
}

/// Promise: kube-proxy has the Services as soon as the agent or the server has ended or is silent, and until they are current again.
#[test]
pub fn services_leave_with_their_source() {
    let (mut world, kubernetes, _backends) = cluster();
    let client = translated_pod(&world, &kubernetes, "client");
    let at = frontends(WEB)[0];
    let until_back = || {
        until("the Services are back", || {
            is_answered_by("berth", &client, at)
        })
    };
    let node = &mut world.nodes[0];
    let server = &mut world.cluster.members()[0];

    server.kill().expect("it is ours");
    until_expired(&client);
    world
        .outside
        .inside(|| server.restart())
        .expect("it starts");
    until_back();

    node.agent.kill();
    until_expired(&client);
    server.signal(Signal::STOP).expect("it is ours");
    node.agent.run_through(&[]);
    node.restart_agent();
    assert_eq!(answerers(&client, at), "proxy", "without a snapshot");
    server.signal(Signal::CONT).expect("it is ours");
    until_back();

    node.agent.signal(Signal::STOP);
    until_expired(&client);
    node.agent.signal(Signal::CONT);
    until_back();
}
