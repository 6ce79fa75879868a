//! Pods on ENIs beside the real kube-proxy in mode IPVS, as on ACK. The long run's stage `ipvs` goes by this module's name.

use std::net::{SocketAddr, UdpSocket};

use berth_cni_tests::admin::patience;
use berth_cni_tests::paths::kube_proxy::KubeProxy;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{PORT, receive, talk};
use berth_cni_tests::paths::services::udp_socket;
use berth_cni_tests::paths::{World, demo, ip};
use berth_cni_tests::virtual_machine;

use crate::kube_proxy::{Paths, service, wait_until_agents_notice_ipvs};
use crate::reach::local_dns_answers;

/// Each with its node's index.
const PODS: [(usize, &str); 5] = [
    (0, "shared"),
    (0, "member"),
    (0, "neighbour"),
    (1, "exclusive"),
    (2, "ipvlan"),
];

/// Promise: under the real kube-proxy in mode IPVS, pods on every kind of ENI have every path, and policies hold through Services.
#[test]
#[ignore = "needs kube-proxy and some minutes: cargo xtask test --long --only ipvs"]
fn every_path_works() {
    if !virtual_machine::is_inside() {
        return virtual_machine::run_test_again();
    }
    virtual_machine::load_vlan_and_ipvlan();
    virtual_machine::load_ipvs();
    virtual_machine::load_ipsets();
    try_cluster("v1", "--masquerade-all=false");
    try_cluster("v1", "--masquerade-all=true");
    try_cluster("v2", "--masquerade-all=false");
}

fn try_cluster(data_path: &str, masquerading: &str) {
    println!("DataPath {data_path} beside kube-proxy {masquerading}");
    let mut world = World::in_vpc(&demo::POOLS);
    let mut proxies = Vec::new();
    for (node, number) in world.nodes.iter_mut().zip(1..) {
        let flags = ["--proxy-mode=ipvs", masquerading];
        proxies.push(KubeProxy::start(
            &node.namespace,
            &format!("node-{number}"),
            &flags,
        ));
        node.agent.set_option("--data-path", data_path);
    }
    let kubernetes = world.enforce();
    world.berthctl("claim create shop/member --vswitch pods --security-group sg-db --security-group sg-built-in");
    let paths = Paths::start(&world, &kubernetes, &PODS);
    let [shared, member, _, exclusive, ipvlan] = &paths.pods[..] else {
        panic!("five pods")
    };
    assert!(ip(&member.pod, "-details link show eth0").contains("vlan protocol"));
    for proxy in &proxies {
        proxy.report(&paths.services());
    }
    kubernetes.report(paths.services());
    wait_until_agents_notice_ipvs(&world);

    println!("TCP");
    paths.everybody_is_reached();
    println!("UDP, and the callers' addresses");
    for family in [0, 1] {
        for to in &paths.pods {
            for from in &paths.pods {
                answers_by_udp(&from.pod, &to.pod, service(to.number, family));
            }
        }
        let seen = talk(
            &shared.pod,
            &exclusive.pod,
            service(exclusive.number, family),
        );
        assert_eq!(seen, shared.pod.addresses[family]);
    }
    for backend in [member, exclusive, ipvlan] {
        local_dns_answers(&world.nodes[backend.node], &backend.pod);
    }
    println!("NetworkPolicies");
    paths.policies_hold(&kubernetes);
}

/// A resolver accepts an answer only from the address that it has asked.
fn answers_by_udp(from: &Running, to: &Running, at: SocketAddr) {
    let what = format!("{} asks {} at {at}", from.name(), to.name());
    let own = to.addresses[usize::from(at.is_ipv6())];
    let server = to
        .inside(|| UdpSocket::bind((own, PORT)))
        .expect("a free port");
    server
        .set_read_timeout(Some(patience()))
        .expect("a timeout");
    let client = udp_socket(from, at);
    client.send_to(&[1], at).expect(&what);
    let (_, caller) = receive(&server, &mut [0]).expect(&what);
    server.send_to(&[1], caller).expect(&what);
    assert_eq!(receive(&client, &mut [0]).expect(&what).1, at);
}
