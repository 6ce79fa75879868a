//! Berth's pods beside an imitated network that has a tunnel and masquerading of its own.

use std::net::{IpAddr, SocketAddr};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kube_proxy::{Frontend, ProxyMode};
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, pod, policy};
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::{Underlay, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::PodAddresses;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use serde_json::json;

use crate::kube_proxy::service;
use crate::policy::is_answered;

/// The network masquerades whatever enters or leaves its ranges. The last three rules are leftovers for Berth's own subnets.
pub const MASQUERADING: &str = "table inet other { chain out { type nat hook postrouting priority 101; \
    ip saddr 10.244.0.0/16 ip daddr != 10.244.0.0/16 masquerade; ip saddr != 10.244.0.0/16 ip daddr 10.244.0.0/16 masquerade; \
    ip6 saddr fd00:244::/32 ip6 daddr != fd00:244::/32 masquerade; ip6 saddr != fd00:244::/32 ip6 daddr fd00:244::/32 masquerade; \
    ip saddr 10.88.0.0/22 masquerade; ip6 saddr fd00:88::/64 masquerade; ip daddr 10.88.0.0/22 masquerade; }; }";
const NODE_PORTS: u16 = 30_000;
const HOST_PORT: u16 = 8001;

fn add_tunnel(world: &World, at: usize) {
    let own = at + 1;
    let peer = 2 - at;
    script(
        &world.nodes[at].namespace,
        &format!(
            "link add other.1 address 06:00:00:00:00:0{own} mtu 1450 up type vxlan id 1 dstport 8472 local 10.79.{own}.2 remote 10.79.{peer}.2; \
             addr add 10.244.0.{own}/24 dev other.1; addr add fd00:244::{own}/64 dev other.1 nodad; \
             route add 10.244.{peer}.0/24 via 10.244.0.{peer}; route add fd00:244:{peer}::/64 via fd00:244::{peer}"
        ),
    );
}

/// Starts the node's one pod of the other network, whose app is its name.
pub fn other_pod(world: &World, kubernetes: &Kubernetes, at: usize, name: &str) -> Namespace {
    let own = at + 1;
    let namespace = Namespace::new(name);
    sysctl(&namespace, "ipv6/conf/default/accept_dad=0");
    script(
        &world.nodes[at].namespace,
        &format!(
            "link add pod0 mtu 1450 up type veth peer name eth0 mtu 1450 netns {}; \
             addr add 10.244.{own}.1/24 dev pod0; addr add fd00:244:{own}::1/64 dev pod0 nodad",
            namespace.name()
        ),
    );
    script(
        &namespace,
        &format!(
            "link set eth0 up; addr add 10.244.{own}.2/24 dev eth0; addr add fd00:244:{own}::2/64 dev eth0 nodad; \
             route add default via 10.244.{own}.1; route add default via fd00:244:{own}::1"
        ),
    );
    let mut report = pod(at, name, &[("app", name)]);
    if let Report::Pod(fact) = &mut report {
        fact.addresses = Some(PodAddresses {
            status: Vec::from_iter(addresses(&namespace).iter().map(IpAddr::to_string)),
            ..PodAddresses::default()
        });
    }
    kubernetes.report([report]);
    namespace
}

/// Gives each pod a cluster IP and a node port by its place in the list. kube-proxy wants to masquerade every caller.
fn expose(node: &Node, pods: &[&Namespace]) {
    let own = addresses(&node.namespace);
    let mut frontends = Vec::new();
    for (pod, number) in pods.iter().zip(0..) {
        for (family, backend) in addresses(pod).into_iter().enumerate() {
            let node_port = SocketAddr::new(own[family], NODE_PORTS + number);
            frontends.extend(
                [service(number, family), node_port].map(|address| Frontend {
                    address,
                    backend,
                    is_masqueraded: true,
                }),
            );
        }
    }
    node.install_kube_proxy(ProxyMode::Nat, &frontends);
}

/// Whether the callee sees the caller's addresses: directly, and through the Service with this number.
fn keeps_source(from: &Namespace, to: &Namespace, number: u16) -> bool {
    let sources = addresses(from);
    addresses(to).into_iter().enumerate().all(|(family, own)| {
        let ways = [SocketAddr::new(own, PORT), service(number, family)];
        ways.iter().all(|at| talk(from, to, *at) == sources[family])
    })
}

fn filter(node: &Node, link: &str) -> String {
    let path = format!("/proc/sys/net/ipv4/conf/{link}/rp_filter");
    let text = node.namespace.inside(|| std::fs::read_to_string(&path));
    text.expect("the link exists").trim().to_owned()
}

/// Promise: pods of both networks see each other's addresses under strict filters, also on a node without Berth's pods, and policies
/// know them. Node ports, host ports and hairpins work, and the filters are restored. Without the setting only Berth's own pods keep
/// their addresses (control).
#[test]
pub fn pods_of_both_networks_keep_their_addresses() {
    with_vxlan(|| {
        let options = [
            "--network-policy=enforce",
            "--beside-cidrs=10.244.0.0/16, FD00:244::/32,",
        ];
        let mut world = World::overlay(2, Underlay::Ipv4, &options);
        world.nodes.iter().for_each(Node::pretend_kube_proxy);
        let kubernetes = Kubernetes::start(&world, vec![pod(0, "db", &[("app", "db")])]);
        let near = other_pod(&world, &kubernetes, 0, "near");
        let far = other_pod(&world, &kubernetes, 1, "far");
        let ports = json!({"runtimeConfig": {"portMappings": [{"hostPort": HOST_PORT, "containerPort": PORT}]}});
        let db = world.nodes[0].run_with(Pod::new("db"), &ports);
        let pods: [&Namespace; 3] = [&db, &near, &far];
        for (at, node) in world.nodes.iter().enumerate() {
            add_tunnel(&world, at);
            node.nft(MASQUERADING);
            expose(node, &pods);
        }
        until("both nodes have the rules", || keeps_source(&far, &db, 0));
        assert!(keeps_source(&near, &db, 0));
        assert!(keeps_source(&db, &near, 1));
        assert!(keeps_source(&db, &far, 2));
        assert!(!keeps_source(&near, &far, 2), "kube-proxy still decides");
        every_port_answers(&world, pods);
        let node = addresses(&world.nodes[0].namespace)[0];
        let seen_through = |port| talk(&world.outside, &db, (node, port));
        let client = talk(&world.outside, &world.nodes[0].namespace, (node, PORT));
        assert_eq!(seen_through(HOST_PORT), client);
        assert_ne!(seen_through(NODE_PORTS), client, "kube-proxy still decides");

        ip(&world.nodes[1].namespace, "link del other.1");
        add_tunnel(&world, 1);
        assert!(keeps_source(&db, &far, 2));
        assert_eq!(filter(&world.nodes[1], "pod0"), "1");

        kubernetes.report([policy("db", "db", only([app("far")]), None)]);
        until("the policy holds", || {
            !is_answered(&near, &db, service(0, 0))
        });
        assert!(keeps_source(&far, &db, 0));

        world.nodes[1].agent.stop();
        world.nodes[1].agent.set_option("--beside-cidrs", "");
        world.nodes[1].restart_agent();
        let web = kubernetes.run(&world, 1, "web", "far");
        assert!(keeps_source(&web, &db, 0));
        assert!(!keeps_source(&web, &far, 2));
        assert_eq!(filter(&world.nodes[1], "other.1"), "1");

        world.nodes[0].stop(&db);
        drop(db);
        the_clean_up_restores_the_filters(&mut world.nodes[0]);
        talk(&near, &far, (addresses(&far)[0], PORT));
    });
}

fn every_port_answers(world: &World, pods: [&Namespace; 3]) {
    let [db, near, far] = pods;
    for node in &world.nodes {
        for own in addresses(&node.namespace) {
            talk(near, db, (own, NODE_PORTS));
            talk(db, near, (own, NODE_PORTS + 1));
            talk(db, far, (own, NODE_PORTS + 2));
        }
    }
    for (family, own) in addresses(&world.nodes[0].namespace).into_iter().enumerate() {
        for (pod, number) in pods.into_iter().zip(0..) {
            talk(pod, db, (own, HOST_PORT));
            talk(pod, pod, service(number, family));
        }
    }
}

fn the_clean_up_restores_the_filters(node: &mut Node) {
    node.agent.stop();
    let links = ["other.1", "eth0"];
    assert_eq!(links.map(|link| filter(node, link)), ["2", "2"]);
    let mut command = node.agent.clean_up(&node.bpf.folder());
    let status = node.namespace.inside(|| command.status());
    assert!(status.expect("it starts").success());
    assert_eq!(links.map(|link| filter(node, link)), ["1", "1"]);
}
