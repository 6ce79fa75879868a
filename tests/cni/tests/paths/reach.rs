//! Who answers a pod, and whom it answers.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::node::{LOCAL_DNS, Node, Running, given, succeeded};
use berth_cni_tests::paths::packets::{PORT, arrives, connect, is_cut_off, talk};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip};
use berth_testkit::namespace::Namespace;
use serde_json::{Value, json};

pub fn like(all: &[IpAddr], address: IpAddr) -> IpAddr {
    *all.iter()
        .find(|other| other.is_ipv6() == address.is_ipv6())
        .expect("both families")
}

/// In each family that the pod has: these pods, all nodes, the host outside, Services and NodePorts.
pub fn everybody_answers(world: &World, node: &Node, pod: &Running, peers: &[&Running]) {
    let hosts = world
        .nodes
        .iter()
        .map(|node| &node.namespace)
        .chain([&world.outside]);
    let others: Vec<(&Namespace, _)> = hosts
        .chain(peers.iter().map(|peer| &peer.pod.namespace))
        .map(|host| (host, addresses(host)))
        .collect();
    for &own in &pod.addresses {
        for (other, addresses) in &others {
            assert_eq!(talk(pod, other, (like(addresses, own), PORT)), own);
            talk(other, pod, (own, PORT));
        }
        let service: SocketAddr = if own.is_ipv6() {
            "[fd00:16::1]:80"
        } else {
            "172.16.0.1:80"
        }
        .parse()
        .expect("an address");
        let node_port = SocketAddr::new(like(&addresses(&node.namespace), own), 30_080);
        for peer in peers {
            for (at, masquerade) in [(service, false), (node_port, true)] {
                node.serve(at, like(&peer.addresses, own), masquerade);
                talk(pod, peer, at);
            }
        }
        // As with externalTrafficPolicy Local.
        node.serve(node_port, own, false);
        talk(&world.outside, pod, node_port);
        node.serve(service, own, true);
        talk(pod, pod, service);
    }
    succeeded(node.check(pod));
}

pub fn ipv6_only(node: &Node, name: &str) -> Running {
    let pod = node.run_with(Pod::new(name), &json!({"ip_stack": "IPv6"}));
    assert!(matches!(addresses(&pod)[..], [IpAddr::V6(_)]));
    pod
}

pub fn host_port_answers(world: &World, node: &Node, pod: &Running) {
    let mappings = json!([{"hostPort": 8000, "containerPort": PORT, "protocol": "tcp"}]);
    let portmap = json!({"type": "portmap", "prevResult": pod.result, "runtimeConfig": {"portMappings": mappings}});
    succeeded(node.cni(&portmap, |network| network.add(&pod.pod)));
    for address in addresses(&node.namespace) {
        talk(&world.outside, pod, (address, 8000));
    }
}

/// Without portmap: from outside, from the node and its loopback, from another pod, and from the pod itself.
pub fn own_host_ports_answer(world: &World, node: &Node, other: &Running) {
    let mappings = json!([
        {"HostPort": 8001, "ContainerPort": PORT, "Protocol": "TCP", "HostIP": ""},
        {"hostPort": 8002, "containerPort": PORT, "hostIP": "127.0.0.1"},
    ]);
    let pod = node.run_with(
        Pod::new("ports"),
        &json!({"runtimeConfig": {"portMappings": mappings}}),
    );
    for address in addresses(&node.namespace) {
        assert_eq!(
            talk(&world.outside, &pod, (address, 8001)).is_ipv6(),
            address.is_ipv6()
        );
        for caller in [&node.namespace, other, &pod] {
            talk(caller, &pod, (address, 8001));
        }
    }
    talk(&node.namespace, &pod, ([127, 0, 0, 1], 8002));
    node.stop(&pod);
    assert!(!node.list_table("berth").contains("8001"));
}

pub fn second_interface_answers(world: &World, node: &Node, pod: &Running) {
    let (storage, rules) = (json!({"name": "storage"}), ip(pod, "rule"));
    let result = node.cni(&storage, |network| {
        network.interface = "net1";
        succeeded(network.add(&pod.pod))
    });
    for address in given(&result).iter().chain(&pod.addresses) {
        talk(&world.outside, pod, (*address, PORT));
    }
    node.cni(&storage, |network| {
        network.interface = "net1";
        succeeded(network.check(&pod.pod, &result));
        succeeded(network.del(&pod.pod, &pod.path(), None));
    });
    assert!(!ip(pod, "link").contains("net1"));
    assert_eq!(ip(pod, "rule"), rules);
    talk(&world.outside, pod, (pod.addresses[0], PORT));
}

pub fn local_dns_answers(node: &Node, pod: &Running) {
    ip(&node.namespace, &format!("addr add {LOCAL_DNS} dev lo"));
    let dns: IpAddr = LOCAL_DNS.parse().expect("an address");
    talk(pod, &node.namespace, (dns, PORT));
}

fn the_path_works(world: &World) {
    let node = &world.nodes[0];
    let (pod, near, far) = (node.run("pod"), node.run("near"), world.nodes[1].run("far"));
    assert_eq!(pod.addresses.len(), 2);
    everybody_answers(world, node, &pod, &[&near, &far]);
    everybody_answers(world, node, &ipv6_only(node, "six"), &[&near, &far]);
    host_port_answers(world, node, &pod);
    own_host_ports_answer(world, node, &near);
    second_interface_answers(world, node, &pod);
    local_dns_answers(node, &pod);
    // A pod on the host's network.
    talk(
        &world.outside,
        &node.namespace,
        (addresses(&node.namespace)[0], PORT),
    );
}

/// Promise: a pod on a shared ENI talks to pods, nodes, Services, host ports, node-local DNS and the outside, in both families or one.
#[test]
pub fn shared() {
    the_path_works(&World::in_vpc(&["--mode shared", "--mode exclusive"]));
}

/// Promise: so does a pod with an ENI of its own.
#[test]
fn exclusive() {
    the_path_works(&World::in_vpc(&["--mode exclusive", "--mode shared"]));
}

/// Promise: so does a routed pod, also to a node that has no pod.
#[test]
pub fn routed() {
    the_path_works(&World::routed(3));
}

/// Promise (negative control): the VPC drops what leaves by the wrong ENI, so the tests above need Berth's rules to pass.
#[test]
fn the_vpc_checks_sources() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let pod = world.nodes[0].run("pod");
    world.nodes[0].agent.kill();
    for ((own, outside), family) in pod
        .addresses
        .iter()
        .zip(addresses(&world.outside))
        .zip(["-4", "-6"])
    {
        until("it arrives", || {
            arrives(&pod, *own, &world.outside, outside)
        });
        for priority in [2047, 2048] {
            ip(
                &world.nodes[0].namespace,
                &format!("{family} rule del priority {priority}"),
            );
        }
        assert!(!arrives(&pod, *own, &world.outside, outside));
    }
}

/// Promise: the chained plugin bandwidth finds the pod's veth and limits it, and pod and ENI get the node's MTU.
#[test]
fn bandwidth_and_mtu() {
    let world = World::in_vpc(&["--mode shared"]);
    let node = &world.nodes[0];
    let _first = node.run("first");
    ip(&node.namespace, "link set eth1 mtu 1400");
    let pod = node.add(Pod::new("pod"), &Value::Null);
    is_limited(&world, &pod);
    assert!(ip(&pod, "link show eth0").contains("mtu 1500"));
    assert!(ip(&node.namespace, "link show eth1").contains("mtu 1500"));
    let routed = World::routed(1);
    is_limited(&routed, &routed.nodes[0].add(Pod::new("pod"), &Value::Null));
}

fn is_limited(world: &World, pod: &Running) {
    let node = &world.nodes[0];
    let limit = json!({"type": "bandwidth", "prevResult": pod.result, "ingressRate": 400_000, "ingressBurst": 40_000});
    succeeded(node.cni(&limit, |network| network.add(&pod.pod)));
    if all_nodes_have_v2() {
        until("the pod is ordinary", || !node.is_fast(pod));
    }
    let (mut client, mut server) = connect(&world.outside, pod, (pod.addresses[0], PORT));
    let begun = Instant::now();
    client.write_all(&[0; 30_000]).expect("sent");
    server.read_exact(&mut [0; 30_000]).expect("received");
    // A floor that the rate sets; a slow machine cannot break it.
    assert!(begun.elapsed() > Duration::from_millis(400));
}

/// Promise: a static pod is reached on its new node, whether routed, on a shared ENI or on its own.
#[test]
pub fn static_pods_move() {
    for world in [
        World::routed(2),
        World::in_vpc(&["--mode shared"; 2]),
        World::in_vpc(&["--mode exclusive"; 2]),
    ] {
        world.berthctl("claim create shop/db-0 --vswitch pods");
        let mut held = None;
        for (node, sandbox) in world.nodes.iter().zip(["first", "second"]) {
            let pod = node.run_with(Pod::of("db-0", sandbox), &Value::Null);
            for address in held.get_or_insert(pod.addresses.clone()) {
                talk(&world.outside, &pod, (*address, PORT));
            }
            node.stop(&pod);
        }
    }
}

/// Promise: with ipMasq a routed pod reaches hosts that have no route to pods, and other pods still see its own address.
#[test]
pub fn masquerade() {
    let world = World::routed(2);
    ip(&world.outside, &format!("route del {}", POD_CIDRS[0]));
    let outside = addresses(&world.outside)[0];
    let plain = world.nodes[1].run("plain");
    assert!(is_cut_off(&plain, &world.outside, outside));
    let pod = world.nodes[0].run_with(Pod::new("pod"), &json!({"ipMasq": true}));
    assert_eq!(
        talk(&pod, &world.outside, (outside, PORT)),
        addresses(&world.nodes[0].namespace)[0]
    );
    assert_eq!(
        talk(&pod, &plain, (plain.addresses[0], PORT)),
        pod.addresses[0]
    );
}
