//! Outdated Services go back to kube-proxy, where there is one.

use std::process::Command;
use std::time::Duration;

use berth_cni_tests::admin::{patience, until, until_within};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{Kubernetes, opted_out, pod};
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, ip};
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use serde_json::json;

use super::{WEB, answerers, apply, connected, in_every_form, wait_for_fast_path, web};

const KUBE_PROXY: &str = "table ip kube-proxy {}";

fn until_expired(host: &Namespace) {
    let limit = Duration::from_secs(30) + patience();
    until_within(limit, "kube-proxy has the Services", || {
        !is_translated(host)
    });
}

/// Promise: without an operator Services go to kube-proxy and return with it, and UDP sockets work throughout. A pod that starts
/// meanwhile may have a mesh, so it is translated only on a node without kube-proxy, which keeps its Services.
#[test]
fn services_leave_with_the_operator_and_return() {
    let mut world = World::routed(2);
    world.nodes[0].nft(KUBE_PROXY);
    let kubernetes = world.translate();
    let (node, bare) = (&world.nodes[0], &world.nodes[1]);
    let [by_berth, by_proxy] = ["berth", "proxy"].map(|name| Backend::start(&world, 1, name));
    let facts = [
        Report::Service(web()),
        endpoints("web", [by_berth.ready()]),
        pod(0, "client", &[]),
    ];
    apply(&world, &kubernetes, facts.clone());
    for (family, ip) in ["ip", "ip6"].into_iter().enumerate() {
        let (from, to) = (
            frontends(WEB)[family].ip(),
            std::net::SocketAddr::from((by_proxy.pod.addresses[family], super::PORT)),
        );
        node.nft(&format!(
            "table {ip} kube-proxy {{ chain services {{ type nat hook prerouting priority dstnat; \
             {ip} daddr {from} meta l4proto {{ tcp, udp }} dnat to {to}; }}; }}"
        ));
    }
    let client = node.run("client");
    assert!(
        is_translated(&client),
        "a known pod is, when its ADD returns"
    );
    wait_for_fast_path(&world, &[&client, &by_berth.pod, &by_proxy.pod]);
    let forms = in_every_form(frontends(WEB));
    let name = |socket, at| {
        let answer = ask_by_udp(socket, Some(at)).expect("an answer");
        assert_eq!(answer.peer, at);
        answer.backend
    };
    let early = forms.map(|at| (at, udp_socket(&client, at), connected(&client, at)));
    for (at, loose, _) in &early {
        assert_eq!([answerers(&client, *at), name(loose, *at)], ["berth"; 2]);
    }

    drop(kubernetes);
    let annotated = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": {}}});
    let [meshed, plain] = ["meshed", "plain"].map(|name| node.run_with(Pod::new(name), &annotated));
    assert!(!is_translated(&meshed) && !is_translated(&plain));
    until_expired(&client);
    assert!(node.inspect().contains("this list is outdated"));
    for (at, loose, tied) in &early {
        assert_eq!(
            [answerers(&client, *at), name(loose, *at), name(tied, *at)],
            ["proxy", "proxy", "berth"]
        );
    }
    let late = forms.map(|at| connected(&client, at));
    let new = bare.run_with(Pod::new("new"), &annotated);
    assert!(is_translated(&new) && is_translated(&bare.namespace));

    let more = [
        Report::Service(service("empty", 1)),
        opted_out(pod(0, "meshed", &[])),
        pod(0, "plain", &[]),
    ];
    let _kubernetes = Kubernetes::start(&world, [facts, more].concat());
    until("the Services are back", || is_translated(&plain));
    assert!(!is_translated(&meshed));
    for ((at, loose, _), late) in early.iter().zip(&late) {
        assert_eq!([name(loose, *at), name(late, *at)], ["berth", "proxy"]);
    }
}

/// Promise: the kernel hands Services back without its agent, to kube-proxy in each mode. A pod that cannot reach kube-proxy, and a node
/// whose agent lives, keep them.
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
    world.nodes[3].nft(KUBE_PROXY);
    let kubernetes = world.translate();
    apply(&world, &kubernetes, [pod(0, "routed", &[])]);
    let routed = world.nodes[0].run("routed");
    let unrouted = world.nodes[0].run_with(Pod::new("unrouted"), &json!({"node_cidrs": []}));
    assert!(is_translated(&routed));

    world.nodes[..3]
        .iter_mut()
        .for_each(|node| node.agent.kill());
    world.nodes[..3]
        .iter()
        .for_each(|node| until_expired(&node.namespace));
    assert!(!is_translated(&routed));
    assert!(is_translated(&unrouted) && is_translated(&world.nodes[3].namespace));
    world.nodes[0].restart_agent();
    until("the Services are back", || is_translated(&routed));
}
