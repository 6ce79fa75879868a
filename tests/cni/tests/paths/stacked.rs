//! Trunk members, ipvlan and IPVS, under Debian's kernel.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::kernel_is_at_least;
use berth_cni_tests::paths::kube_proxy::ProxyMode;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, policy};
use berth_cni_tests::paths::node::{Node, Running, succeeded};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::paths::{World, addresses, demo, ip};
use berth_cni_tests::virtual_machine;
use berth_proto::v1::{IpProtocol, PolicyPort, PolicyRule};
use berth_testkit::shell::run;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, SocketFlags, SocketType, bind, connect, ipproto, listen, socket_with,
};
use serde_json::{Value, json};

use crate::bad_input::assert_nothing_made;
use crate::kube_proxy::{every_path_works, service};
use crate::policy::services_show_the_caller;
use crate::policy::verdicts::agree_with_the_model;
use crate::reach::{
    everybody_answers, host_port_answers, ipv6_only, local_dns_answers, second_interface_answers,
};

/// A kernel without VLAN or ipvlan is named. With them such pods talk to everybody whom their security groups and
/// NetworkPolicies admit, also by SCTP. Under IPVS, pods on every kind of ENI have every path.
pub fn trunk_and_ipvlan(repeats_other_tests: bool) {
    let mut world = World::in_vpc(&demo::POOLS);
    let [trunking, _, accelerated] = &world.nodes[..] else {
        panic!("three nodes")
    };
    for (pod, groups) in [
        ("early", "sg-db"),
        ("db", "sg-db"),
        ("under-ptp", "sg-db"),
        ("member6", "sg-db --security-group sg-built-in"),
    ] {
        world.berthctl(&format!(
            "claim create shop/{pod} --vswitch pods --security-group {groups}"
        ));
    }
    assert_nothing_made(
        &world,
        trunking,
        &Pod::new("early"),
        (Value::Null, 7, "modprobe 8021q"),
    );
    assert_nothing_made(
        &world,
        accelerated,
        &Pod::new("soon"),
        (Value::Null, 7, "modprobe ipvlan"),
    );
    virtual_machine::load_vlan_and_ipvlan();
    for node in &world.nodes {
        // As kube-proxy's mode iptables does.
        sysctl(&node.namespace, "ipv4/conf/all/route_localnet=1");
    }

    let [shared, member, _exclusive, ipvlan] = demo::show(&world);
    everybody_answers(&world, trunking, &member, &[&shared]);
    everybody_answers(&world, accelerated, &ipvlan, &[&member]);
    if repeats_other_tests {
        everybody_answers(
            &world,
            trunking,
            &ipv6_only(trunking, "member6"),
            &[&ipvlan],
        );
        everybody_answers(
            &world,
            accelerated,
            &ipv6_only(accelerated, "ipvlan6"),
            &[&ipvlan],
        );

        second_interface_answers(&world, trunking, &member);
        second_interface_answers(&world, accelerated, &ipvlan);
        host_port_answers(&world, trunking, &member);
        host_port_answers(&world, accelerated, &ipvlan);
        local_dns_answers(trunking, &member);
        local_dns_answers(accelerated, &ipvlan);
    }

    let db = trunking.run("db");
    talk(&member, &db, (db.addresses[0], PORT));
    talk(&trunking.namespace, &db, (db.addresses[0], PORT));
    assert!(
        is_cut_off(&shared, &db, db.addresses[0]),
        "its groups hold on its own node too"
    );
    assert!(is_cut_off(&world.outside, &db, db.addresses[1]));
    member_works_under_ptp(&world, trunking, &db);

    let trunk = ip(&trunking.namespace, "-oneline link");
    assert!(
        trunk.contains(&member.pod.mac()),
        "a member sends from its trunk's MAC"
    );

    for (node, pod, kind) in [
        (trunking, &member, "vlan protocol"),
        (accelerated, &ipvlan, "ipvlan "),
    ] {
        assert!(ip(pod, "-details link show eth0").contains(kind));
        node.stop(pod);
        assert_eq!(
            ip(pod, "-brief link").lines().count(),
            1,
            "only the loopback is left"
        );
    }
    let kubernetes = world.enforce_beside_kube_proxy();
    every_path_works_under_ipvs(&world, &kubernetes);
    policies_hold(&world, &kubernetes, repeats_other_tests);
}

fn every_path_works_under_ipvs(world: &World, kubernetes: &Kubernetes) {
    virtual_machine::load_ipvs();
    world.berthctl("claim create shop/member --vswitch pods --security-group sg-db --security-group sg-built-in");
    let pods = [
        (0, "veth"),
        (0, "member"),
        (1, "own"),
        (2, "ipvlan-1"),
        (2, "ipvlan-2"),
    ];
    let pods = every_path_works(world, kubernetes, ProxyMode::Ipvs, &pods);
    // Only a call that has passed the member's ENI, and so its groups, shows its address. The first backend is on its node.
    let member = &pods[1].pod;
    for to in [&pods[0], &pods[2]] {
        for (family, own) in member.addresses.iter().enumerate() {
            assert_eq!(talk(member, &to.pod, service(to.number, family)), *own);
        }
    }
}

fn policies_hold(world: &World, kubernetes: &Kubernetes, repeats_other_tests: bool) {
    world.berthctl(
        "claim create shop/a --vswitch pods --security-group sg-db --security-group sg-built-in",
    );
    let pods =
        [(0, "a"), (2, "b"), (2, "c")].map(|(at, name)| kubernetes.run(world, at, name, name));
    assert!(ip(&pods[0], "-details link show eth0").contains("vlan protocol"));
    if repeats_other_tests {
        agree_with_the_model(kubernetes, &pods, None, 2);
    }
    // Only from then on does nftables see the frames that leave a link.
    if kernel_is_at_least(5, 16) {
        a_new_pod_has_source_checks(world, kubernetes, &pods[1]);
    }
    if repeats_other_tests {
        services_show_the_caller(world, kubernetes, 2, pods.each_ref());
    }

    virtual_machine::load_sctp();
    let port = PolicyPort {
        protocol: IpProtocol::Sctp.into(),
        number: PORT.into(),
        ..PolicyPort::default()
    };
    let (peers, ports) = (vec![app("b")], vec![port]);
    let [server, admitted, other] = &pods;
    let _listener = server.inside(|| {
        let socket = sctp_socket();
        bind(&socket, &SocketAddr::new(server.addresses[0], PORT)).expect("a free port");
        // Nobody accepts, so every try that comes before the policy keeps its place in this queue.
        listen(&socket, 4_096).expect("a socket");
        socket
    });
    until("SCTP passes", || connects_by_sctp(other, server));
    kubernetes.report([policy(
        "sctp",
        "a",
        Some(vec![PolicyRule { peers, ports }]),
        None,
    )]);
    until("the policy holds", || !connects_by_sctp(other, server));
    until("its peer is admitted", || {
        connects_by_sctp(admitted, server)
    });
    assert!(
        is_cut_off(admitted, server, server.addresses[0]),
        "TCP is not"
    );
}

fn a_new_pod_has_source_checks(world: &World, kubernetes: &Kubernetes, neighbour: &Running) {
    kubernetes.report([policy("late", "late", None, Some(Vec::new()))]);
    // A node that knows of no policy yet starts a pod without waiting for one.
    until("the node knows the policy", || {
        let tables = neighbour.inside(|| run("nft", &["list ruleset"]));
        tables.contains("netdev berth-policy")
    });
    let late = kubernetes.run(world, 2, "late", "late");
    let tables = late.inside(|| run("nft", &["list ruleset"]));
    assert!(
        tables.contains("netdev berth-policy"),
        "a new pod has its source checks: {tables}"
    );
}

fn sctp_socket() -> OwnedFd {
    let sctp = Some(ipproto::SCTP);
    socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        sctp,
    )
    .expect("the module is loaded")
}

fn connects_by_sctp(from: &Running, to: &Running) -> bool {
    let socket = from.inside(sctp_socket);
    set_socket_timeout(&socket, Timeout::Send, Some(Duration::from_secs(2))).expect("a timeout");
    connect(&socket, &SocketAddr::new(to.addresses[0], PORT)).is_ok()
}

/// As an IPAM plugin. The pod and `db` are in the same security group, which admits nobody else.
fn member_works_under_ptp(world: &World, node: &Node, db: &Running) {
    let routes = json!([{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]);
    let ptp = json!({"type": "ptp", "ipam": {"type": "berth-cni", "routes": routes}});
    let pod = node.run_with(Pod::new("under-ptp"), &ptp);
    assert_eq!(pod.addresses.len(), 2);
    for (&own, &other) in pod.addresses.iter().zip(&db.addresses) {
        assert_eq!(talk(&pod, db, (other, PORT)), own);
        talk(db, &pod, (own, PORT));
        // Its source is ptp's gateway address, which IPv6 uses only after duplicate address detection.
        until("the kubelet's probe arrives", || {
            !is_cut_off(&node.namespace, &pod, own)
        });
    }
    assert!(is_cut_off(
        &pod,
        &world.outside,
        addresses(&world.outside)[0]
    ));
    node.cni(&ptp, |network| {
        succeeded(network.check(&pod.pod, &pod.result));
        succeeded(network.del(&pod.pod, &pod.path(), None));
    });
    assert_eq!(ip(&pod, "-brief link").lines().count(), 1);
}
