//! Verdicts through Services whose callers kube-proxy wants to masquerade.

use std::net::SocketAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kube_proxy::{Frontend, ProxyMode};
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, pod, policy};
use berth_cni_tests::paths::node::service_rules;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::talk;
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::PolicyPeer;
use serde_json::json;

use super::{is_answered, services, until_cut_off};

/// Promise: kube-proxy's cluster CIDR changes no verdict. Hairpins, outside backends and node ports are still masqueraded (control);
/// outside backends only until the vSwitch says otherwise.
#[test]
fn the_cluster_cidr_changes_no_verdict() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce_beside_kube_proxy();
        callers_keep_their_addresses(&mut world, &kubernetes, ProxyMode::Nat);
    });
}

/// The world must have two overlay nodes.
pub fn callers_keep_their_addresses(world: &mut World, kubernetes: &Kubernetes, mode: ProxyMode) {
    world.nodes[0].keys["ipMasq"] = json!(false);
    let [web, other, near, far] = [
        (0, "web", "web"),
        (0, "other", "other"),
        (0, "near", "db"),
        (1, "far", "db"),
    ]
    .map(|(at, name, app)| kubernetes.run(world, at, name, app));
    let node = &world.nodes[0];
    let (own, outside) = (addresses(&node.namespace), addresses(&world.outside));
    let service = |family: usize, port| SocketAddr::new(services()[family].ip(), port);
    let frontends = [0, 1].into_iter().flat_map(|family| {
        let ports = [
            (1, &far.addresses),
            (2, &near.addresses),
            (3, &web.addresses),
            (4, &outside),
        ];
        let all = ports.map(|(port, backend)| (service(family, port), backend[family]));
        all.into_iter()
            .chain([((own[family], 30_001).into(), far.addresses[family])])
    });
    let frontends = frontends.map(|(address, backend)| Frontend {
        address,
        backend,
        is_masqueraded: true,
    });
    node.install_kube_proxy(mode, &Vec::from_iter(frontends));
    let nodes = PolicyPeer {
        cidr: "10.79.0.0/16".into(),
        ..PolicyPeer::default()
    };
    talk(&other, &far, service(0, 1));
    kubernetes.report([policy("db", "db", only([app("web"), nodes]), None)]);
    until("the policy holds", || {
        !is_answered(&other, &far, service(0, 1))
    });
    assert_eq!(talk(&web, &far, (own[0], 30_001)), own[0]);
    for family in [0, 1] {
        assert_eq!(talk(&web, &far, service(family, 1)), web.addresses[family]);
        let seen = talk(&web, &near, service(family, 2));
        assert!(mode == ProxyMode::Ipvs || seen == web.addresses[family]);
        talk(&web, &web, service(family, 3));
        assert_eq!(talk(&web, &world.outside, service(family, 4)), own[family]);
    }
    world.berthctl("vswitch set pods --masquerade false");
    for family in [0, 1] {
        let address = web.addresses[family];
        ip(
            &world.outside,
            &format!("route add {address} via {}", own[family]),
        );
        until("the outside backend sees the pod", || {
            talk(&web, &world.outside, service(family, 4)) == address
        });
    }
    // With another --iptables-masquerade-bit.
    for family in [0, 1] {
        node.nft(
            &service_rules(service(family, 5), far.addresses[family], true)
                .replace("0x4000", "0x8000"),
        );
        assert_eq!(talk(&web, &far, service(family, 5)), web.addresses[family]);
    }
}

/// Promise: a routed pod keeps its address towards a subnet that `--pod-cidr` does not name, also through a Service CIDR that is newer
/// than the pod. Before the node knows that CIDR, the backend sees the node (control).
#[test]
fn later_subnets_and_service_cidrs_change_no_verdict() {
    let mut world = World::routed(2);
    world.nodes[0].agent.remove_option("--pod-cidr");
    let kubernetes = world.enforce_beside_kube_proxy();
    kubernetes.report([pod(0, "web", &[]), pod(1, "db", &[])]);
    let node = &world.nodes[0];
    let web = node.run_with(Pod::new("web"), &json!({"node_cidrs": ["172.17.0.0/16"]}));
    world.berthctl("vswitch create more --zone cn-hangzhou-i --cidr 10.91.0.0/24");
    ip(&node.namespace, "route add 10.91.0.0/24 dev eth0");
    let db = world.nodes[1].run_with(Pod::new("db"), &json!({"ipam": {"vswitch": "more"}}));
    let service = services()[0];
    node.serve(service, db.addresses[0], true);
    assert_eq!(talk(&web, &db, service), addresses(&node.namespace)[0]);
    let file = node.agent.socket().with_file_name("node-cidrs");
    std::fs::write(file, "172.16.0.0/16\n172.17.0.0/16").expect("written");
    until("the backend sees the pod", || {
        talk(&web, &db, service) == web.addresses[0]
    });
}

/// Promise: a pod on a shared ENI keeps its address if kube-proxy has another `masqueradeBit`. Another pod is denied (control).
#[test]
fn the_masquerade_bit_changes_no_verdict_on_a_shared_eni() {
    let mut world = World::in_vpc(&["--mode shared", "--mode shared"]);
    let kubernetes = world.enforce_beside_kube_proxy();
    let [db, web, other] = [(1, "db"), (0, "web"), (0, "other")]
        .map(|(at, name)| kubernetes.run(&world, at, name, name));
    kubernetes.report([
        policy("db", "db", only([app("web")]), None),
        policy("web", "web", only([]), None),
    ]);
    until_cut_off(&other, &db);
    until_cut_off(&other, &web);
    for (family, service) in services().into_iter().enumerate() {
        let rules = service_rules(service, db.addresses[family], true);
        world.nodes[0].nft(&rules.replace("0x4000", "0x8000"));
        assert_eq!(talk(&web, &db, service), web.addresses[family]);
        assert!(!is_answered(&other, &db, service));
    }
}
