//! The table in a VPC, which drops every packet that leaves by the wrong ENI.

use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::kubernetes::{Kubernetes, opted_out, pod};
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, addresses};
use berth_testkit::namespace::Namespace;
use serde_json::json;

use super::{Exposed, apply, ask_by_both, until_answered};

/// Promise: pods on a shared ENI and on their own ENI call Services, and answer calls to them. With
/// DataPath V2, so does a pod on its own ENI that has no route to its node for cluster IPs.
#[test]
pub fn pods_on_enis_have_services() {
    let world = World::in_vpc(&["--mode shared", "--mode exclusive"]);
    let pods = vec![
        pod(0, "on-shared", &[]),
        opted_out(pod(0, "meshed", &[])),
        pod(1, "on-own", &[]),
        pod(1, "unrouted", &[]),
    ];
    let kubernetes = Kubernetes::start(&world, pods);
    let backends = [(0, "shared"), (1, "own")].map(|(at, name)| Backend::start(&world, at, name));
    let [on_shared, meshed, on_own] = [(0, "on-shared"), (0, "meshed"), (1, "on-own")]
        .map(|(at, name)| world.nodes[at].run(name));
    let unrouted = all_nodes_have_v2()
        .then(|| world.nodes[1].run_with(Pod::new("unrouted"), &json!({"node_cidrs": []})));
    let reach = |from: &Namespace, at| {
        until_answered(from, at);
        ask_by_both(from, at).map(|answer| answer.caller)
    };

    for (backend, number) in backends.iter().zip([1, 3]) {
        let [service, local] = [number, number + 1].map(Exposed);
        let local_facts = local.with(&[backend], |fact| fact.external_local = true);
        let facts = [service.plain(&[backend]), local_facts];
        apply(&world, &kubernetes, facts.concat());
        for (family, at) in service.cluster_ips().into_iter().enumerate() {
            for pod in [&on_shared, &meshed].into_iter().chain(&unrouted) {
                assert_eq!(reach(pod, at), [pod.addresses[family]; 2], "{at}");
            }
            reach(&on_own, at);
            reach(&backend.pod, at);
            for node in &world.nodes {
                reach(&node.namespace, at);
                for from in [&world.outside, &on_shared, &on_own] {
                    reach(from, service.node_ports(node)[family]);
                }
            }
        }
        // The answers of a pod on its own ENI would not pass its node.
        if backend.node == 0 {
            let callers = addresses(&world.outside);
            for (at, caller) in local.node_ports(&world.nodes[0]).into_iter().zip(callers) {
                assert_eq!(reach(&world.outside, at), [caller; 2]);
            }
        }
    }
}
