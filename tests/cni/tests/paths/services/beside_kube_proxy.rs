//! Which calls are translated on a node with kube-proxy. Its rules lead to the pod "proxy" and Berth's facts to the pod "berth", so
//! each answer shows who had the call.

use std::io::read_to_string;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use berth_cni_tests::admin::{patience, until, until_within};
use berth_cni_tests::paths::bpf::kernel_is_at_least;
use berth_cni_tests::paths::kubernetes::{Kubernetes, pod};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::packets::PORT;
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, addresses};
use berth_proto::v1::ServiceFact;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use rustix::net::{self, AddressFamily, SocketType, sockopt};

use super::{NODE_PORT, WEB, answerers, apply, connected, in_every_form, wait_for_fast_path, web};

/// Every Service and node port leads to this backend.
pub fn proxy_to(node: &Node, backend: &Backend) {
    for (ip, address) in ["ip", "ip6"].into_iter().zip(&backend.pod.addresses) {
        let to = SocketAddr::new(*address, PORT);
        let rule = format!(
            "meta l4proto {{ tcp, udp }} th dport {{ {SERVICE_PORT}, {NODE_PORT} }} dnat to {to}"
        );
        node.nft(&format!(
            "table {ip} kube-proxy {{ chain passing {{ type nat hook prerouting priority -100; {rule}; }}; \
             chain own {{ type nat hook output priority -100; {ip} daddr {} {rule}; }}; }}",
            cluster_ips(WEB)[usize::from(address.is_ipv6())]
        ));
    }
}

/// Like [`World::translate`], but a stall of the machine does not hand the Services to kube-proxy.
pub fn translate_patiently(world: &mut World) -> Kubernetes {
    for node in &mut world.nodes {
        node.agent.run_through(&["env", "BERTH_TEST_PATIENT=1"]);
    }
    world.translate()
}

pub fn is_answered_by(name: &str, from: &Namespace, at: SocketAddr) -> bool {
    ask(from, at).is_ok_and(|answer| answer.backend == name)
}

/// One node, with the backends "berth" and "proxy".
pub fn cluster() -> (World, Kubernetes, [Backend; 2]) {
    let mut world = World::routed(1);
    world.nodes[0].pretend_kube_proxy();
    let kubernetes = translate_patiently(&mut world);
    let backends = ["berth", "proxy"].map(|name| Backend::start(&world, 0, name));
    proxy_to(&world.nodes[0], &backends[1]);
    let slice = endpoints("web", [backends[0].ready()]);
    apply(
        &world,
        &kubernetes,
        [Report::Service(web()), slice, pod(0, "berth", &[])],
    );
    (world, kubernetes, backends)
}

pub fn translated_pod(world: &World, kubernetes: &Kubernetes, name: &str) -> Running {
    kubernetes.report([pod(0, name, &[])]);
    let client = world.nodes[0].run(name);
    until("it is translated", || {
        is_answered_by("berth", &client, frontends(WEB)[0])
    });
    client
}

fn shell(host: &Namespace, line: &str) {
    host.inside(|| run("sh", &["-ec", line]));
}

/// Who answers a TCP socket that was prepared so.
fn answerer(from: &Namespace, prepare: fn(&OwnedFd) -> rustix::io::Result<()>) -> String {
    let socket = from
        .inside(|| net::socket(AddressFamily::INET, SocketType::STREAM, None))
        .expect("a socket");
    prepare(&socket).expect("it is new");
    net::connect(&socket, &frontends(WEB)[0]).expect("it has a backend");
    let answer = read_to_string(TcpStream::from(socket)).expect("an answer");
    answer.split(' ').take(1).collect()
}

/// Promise: a pod's plain TCP call of a cluster IP is translated (control). Every call whose result could differ is kube-proxy's.
#[test]
fn only_plain_calls_are_translated() {
    let (world, kubernetes, [berth, proxy]) = cluster();
    let (node, client) = (
        &world.nodes[0].namespace,
        translated_pod(&world, &kubernetes, "client"),
    );
    wait_for_fast_path(&world, &[&client, &berth.pod, &proxy.pod]);
    for at in in_every_form(frontends(WEB)) {
        assert_eq!(
            [answerers(&client, at), answerers(node, at)],
            ["berth", "proxy"]
        );
        assert_eq!(ask(&client, at).expect("an answer").peer, at);
        for answer in [
            ask_by_udp(&connected(&client, at), None),
            ask_by_udp(&udp_socket(&client, at), Some(at)),
        ] {
            assert_eq!(answer.expect("an answer").backend, "proxy");
        }
    }
    let answers = [
        answerer(&client, |_| Ok(())),
        answerer(&client, |one| {
            net::bind(one, &SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))
        }),
        answerer(&client, |one| sockopt::set_socket_reuseaddr(one, true)),
        answerer(&client, |one| sockopt::set_socket_reuseport(one, true)),
    ];
    // Older kernels do not show these options to a program.
    let known = if kernel_is_at_least(6, 1) { 4 } else { 2 };
    assert_eq!(
        answers[..known],
        ["berth", "proxy", "proxy", "proxy"][..known]
    );

    let (other, external) = (Backend::start(&world, 0, "other"), frontends(4)[0]);
    let mut exposed = ServiceFact {
        external_ips: vec![external.ip().to_string()],
        ..web()
    };
    exposed.ports[0].node_port = NODE_PORT.into();
    let sticky = ServiceFact {
        affinity_seconds: 600,
        ..service("sticky", 3)
    };
    let mut outside = berth.ready();
    outside.iter_mut().for_each(|one| one.node.clear());
    let services =
        [exposed, sticky, service("other", 5), service("outside", 6)].map(Report::Service);
    let slices = [
        endpoints("web", [berth.ready(), other.ready()]),
        endpoints("sticky", [berth.ready()]),
        endpoints("other", [other.ready()]),
        endpoints("outside", [outside]),
    ];
    apply(&world, &kubernetes, [services, slices].concat());
    let (empty, node_port) = (frontends(1)[0], (addresses(node)[0], NODE_PORT).into());
    for at in [empty, frontends(3)[0], frontends(6)[0], external, node_port] {
        assert_eq!(answerers(&client, at), "proxy", "{at}");
    }
    for family in [0, 1] {
        until("a backend is translated too", || {
            is_answered_by("other", &berth.pod, frontends(5)[family])
        });
        assert_eq!(
            answerers(&berth.pod, frontends(WEB)[family]),
            "proxy",
            "but not for its own Service"
        );
    }
}

/// Promise: a pod that gets rules, routes or addresses of its own is left to kube-proxy, also after a restart. Its neighbour is not.
#[test]
fn a_pod_with_its_own_rules_is_left_alone() {
    let (mut world, kubernetes, _backends) = cluster();
    let (at, plain) = (
        frontends(WEB)[0],
        translated_pod(&world, &kubernetes, "plain"),
    );
    let changes = [
        "iptables-legacy -w -t nat -A OUTPUT -p tcp --dport 81 -j REDIRECT",
        "ip6tables-nft -t nat -A OUTPUT -p tcp --dport 81 -j REDIRECT",
        "nft add table inet mesh",
        "ip rule add fwmark 1 lookup 100",
        "ip route add blackhole 198.51.100.0/24",
        "ip address add 198.51.100.1/32 dev lo",
    ];
    let changed = Vec::from_iter(changes.into_iter().enumerate().map(|(number, change)| {
        let client = translated_pod(&world, &kubernetes, &format!("client-{number}"));
        shell(&client, change);
        // The kernel itself notices iptables-legacy.
        assert!(number > 0 || answerers(&client, at) == "proxy");
        until(change, || is_answered_by("proxy", &client, at));
        client
    }));
    let unwatched = translated_pod(&world, &kubernetes, "unwatched");
    world.nodes[0].agent.kill();
    shell(&unwatched, changes[2]);
    world.nodes[0].restart_agent();
    until("the next agent sees it", || {
        is_answered_by("proxy", &unwatched, at)
    });
    until("the neighbour is translated", || {
        is_answered_by("berth", &plain, at)
    });
    assert!(
        changed
            .iter()
            .chain([&unwatched])
            .all(|client| answerers(client, at) == "proxy")
    );
}

/// Promise: an address that is local to the node, or that another program's rule takes, is not translated while that lasts. IPVS's
/// addresses and the rules for host ports do not count.
#[test]
fn the_node_keeps_the_addresses_that_it_takes() {
    let (world, kubernetes, [berth, proxy]) = cluster();
    let (node, client) = (
        &world.nodes[0],
        translated_pod(&world, &kubernetes, "client"),
    );
    for number in [3, 4, 9, 10, 11, 256, 512] {
        let name = format!("web-{number}");
        kubernetes.report([
            Report::Service(service(&name, number)),
            endpoints(&name, [berth.ready()]),
        ]);
    }
    let taken = [3, 4, 9, 10, 11, 256, 512].map(frontends).concat();
    let all_reach = |name| {
        for at in &taken {
            // The agent pauses for up to a minute after a slow run of iptables-legacy.
            until_within(
                Duration::from_secs(60) + patience(),
                &format!("{name} answers {at}"),
                || is_answered_by(name, &client, *at),
            );
        }
    };
    all_reach("berth");
    let to = SocketAddr::new(proxy.pod.addresses[0], PORT);
    let script = format!(
        "ip link add kube-ipvs0 type bridge; ip address add 172.16.0.{WEB}/32 dev kube-ipvs0
         iptables-nft -t nat -A PREROUTING -m addrtype --dst-type LOCAL -p udplite -j REDIRECT
         nft 'table inet cache {{ chain inner {{ ip6 daddr fd00:16::4 tcp dport 80 counter; }}; \
             chain early {{ type nat hook prerouting priority -110; fib daddr type local meta l4proto udplite redirect; \
             tcp dport 81 redirect; jump inner; }}; }}'
         ip address add 172.16.0.3/32 dev lo; ip address add fd00:16::3/128 dev lo
         iptables-nft -t nat -A PREROUTING -d 172.16.0.4/30 -p tcp -j DNAT --to-destination {to}
         iptables-legacy -w -t nat -A PREROUTING -d 172.16.1.0/24 -p tcp -j DNAT --to-destination {to}
         nft 'table ip raw {{ chain pre {{ type filter hook prerouting priority -300; ip daddr 172.16.0.9 counter; }}; }}'
         nft 'table ip6 raw {{ chain web {{ ip6 daddr fd00:16::9 counter; }}; \
             chain pre {{ type filter hook prerouting priority -300; tcp dport vmap {{ 80 : jump web, 81 : accept }}; }}; }}'
         iptables-nft -A FORWARD -m conntrack --ctorigdst 172.16.0.10 --ctorigdstport 80
         ip6tables-nft -A FORWARD -m conntrack --ctorigdst fd00:16::a/127
         iptables-legacy -w -A FORWARD -m conntrack --ctorigdst 172.16.0.11
         iptables-nft -t raw -A PREROUTING -p tcp --dport 81 -j DROP
         iptables-nft -t raw -A PREROUTING -p udp -m multiport --dports 80,81 -j DROP
         nft 'table inet late {{ chain post {{ type filter hook postrouting priority 0; ip daddr 172.16.0.{WEB} counter; \
             ct original ip daddr 172.16.2.0/24 counter; ct original ip6 daddr fd00:16::200 counter; }}; }}'
         ip6tables-nft -t mangle -A PREROUTING -d fd00:16::100/120 -j ACCEPT"
    );
    shell(&node.namespace, &script);
    all_reach("proxy");
    assert_eq!(
        frontends(WEB).map(|at| answerers(&client, at)),
        ["berth"; 2]
    );
    let shown = node.inspect();
    assert!(
        shown.contains(
            "172.16.0.4:80 is left to the node, which has an address or a rule for 172.16.0.4/30"
        ),
        "{shown}"
    );
    shell(&node.namespace, "ip address delete 172.16.0.3/32 dev lo");
    until("it is translated again", || {
        is_answered_by("berth", &client, taken[0])
    });
    node.nft("add rule ip raw pre ip daddr { 172.16.0.3, 172.16.7.7 } counter");
    until("a set counts too", || {
        is_answered_by("proxy", &client, taken[0])
    });
}

/// Promise: a running kube-proxy keeps its calls while it has no rules, as after a flush. They are translated once it has ended.
#[test]
fn kube_proxy_counts_without_its_rules() {
    let mut world = World::routed(1);
    let _kubernetes = world.translate();
    let node = &world.nodes[0].namespace;
    let metrics = node
        .inside(|| TcpListener::bind("127.0.0.1:10249"))
        .expect("a free port");
    until("kube-proxy is found", || !is_translated(node));
    drop(metrics);
    until("kube-proxy is gone", || is_translated(node));
}
