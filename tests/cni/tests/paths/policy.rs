//! NetworkPolicies, by real packets.

pub mod cluster_cidr;
pub mod flush;
pub mod life;
mod outage;
pub mod reports;
pub mod verdicts;

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, gone, only, pod, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, sysctl};
use berth_cni_tests::paths::packets::{PORT, arrives, connect, is_cut_off, listen, receive, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket};
use serde_json::json;

const SILENT_FOR: Duration = Duration::from_secs(1);

/// Waits until a policy has reached the node.
pub fn until_cut_off(from: &Namespace, to: &Running) {
    until("the policy holds", || is_cut_off(from, to, to.addresses[0]));
}

fn reaches(from: &Namespace, to: &Running) {
    for &address in &to.addresses {
        talk(from, to, (address, PORT));
    }
}

/// Whether a datagram arrives at `PORT` of the pod.
pub fn is_delivered(to: &Running, send: impl FnOnce()) -> bool {
    let mut receiver = None;
    // A process that another thread is just starting may still hold the last socket.
    until("the port is free", || {
        receiver = to.inside(|| UdpSocket::bind((to.addresses[0], PORT))).ok();
        receiver.is_some()
    });
    let receiver = receiver.expect("it was waited for");
    receiver
        .set_read_timeout(Some(SILENT_FOR))
        .expect("a timeout");
    send();
    receive(&receiver, &mut [0]).is_ok()
}

pub fn is_answered(from: &Namespace, to: &Namespace, at: SocketAddr) -> bool {
    let _listener = to.inside(listen);
    from.inside(|| std::net::TcpStream::connect_timeout(&at, SILENT_FOR))
        .is_ok()
}

/// Promise: a Service, a host port and the overlay change no verdict. The own node's probes, a pod's call to itself and ICMP errors pass;
/// another node and the pod's egress to its own node do not.
#[test]
pub fn verdicts_hold_on_every_way() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce_beside_kube_proxy();
        let [web, other] = ["web", "other"].map(|name| kubernetes.run(&world, 0, name, name));
        let neighbour = kubernetes.run(&world, 1, "neighbour", "other");
        kubernetes.report([pod(1, "db", &[("app", "db")])]);
        let ports =
            json!({"runtimeConfig": {"portMappings": [{"hostPort": 8001, "containerPort": PORT}]}});
        let db = world.nodes[1].run_with(Pod::new("db"), &ports);
        let [near, far] = [0, 1].map(|at| &world.nodes[at]);
        let service = SocketAddr::from(([172, 16, 0, 1], 80));
        let host_port = SocketAddr::new(addresses(&far.namespace)[0], 8001);
        near.serve(service, db.addresses[0], false);
        let forbidden: [(&Namespace, &Namespace, SocketAddr); 6] = [
            (&other, &db, service),
            (&neighbour, &db, host_port),
            (&world.outside, &db, host_port),
            (&near.namespace, &db, (db.addresses[1], PORT).into()),
            (&db, &far.namespace, (host_port.ip(), PORT).into()),
            (&db, &web, (web.addresses[0], PORT).into()),
        ];
        for (from, to, at) in forbidden {
            talk(from, to, at);
        }

        kubernetes.report([
            policy("db", "db", only([app("web")]), only([])),
            policy("web", "web", None, only([app("db")])),
        ]);
        until_cut_off(&other, &db);
        until_cut_off(&web, &other);
        for (from, to, at) in forbidden {
            assert!(!is_answered(from, to, at), "{} reaches {at}", from.name());
        }
        talk(&web, &db, service);
        talk(&db, &db, host_port);
        reaches(&web, &db);
        reaches(&far.namespace, &db);
        assert_refused_by_icmp(&web, db.addresses[0]);
        assert_refused_by_icmp(&web, db.addresses[1]);
        assert!(
            far.nft("list ruleset").contains("berth-policy"),
            "nft can list it"
        );
    });
}

/// Promise: a backend's rules see the pod that calls a Service, also if that pod's own packets bypass the node. Without a policy the
/// backend sees the node (control), and a connection from that time survives.
#[test]
fn a_service_keeps_the_address_of_a_pod_on_its_own_eni() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode shared"]);
    let kubernetes = world.enforce_beside_kube_proxy();
    let [db, web, other] = [(1, "db"), (0, "web"), (0, "other")]
        .map(|(at, name)| kubernetes.run(&world, at, name, name));
    let (node, service) = (&world.nodes[0], services()[0]);
    node.serve(service, db.addresses[0], false);
    assert_eq!(talk(&web, &db, service), addresses(&node.namespace)[0]);
    let (mut early, mut backend) = connect(&web, &db, service);
    services_show_the_caller(&world, &kubernetes, 0, [&db, &web, &other]);
    early.write_all(&[7]).expect("sent");
    backend.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    backend.read_exact(&mut [0]).expect("it survives");
}

pub fn services() -> [SocketAddr; 2] {
    ["172.16.0.1:80", "[fd00:16::1]:80"].map(|text| text.parse().expect("an address"))
}

/// `web` and `other` are on the node `at`, and each pod's app is its name. `db` will admit only `web`, which may call only `db`.
pub fn services_show_the_caller(
    world: &World,
    kubernetes: &Kubernetes,
    at: usize,
    [db, web, other]: [&Running; 3],
) {
    let (node, [db_app, web_app]) = (
        &world.nodes[at],
        [db, web].map(|running| running.pod.name.as_str()),
    );
    let policies = [
        policy("db", db_app, only([app(web_app)]), None),
        policy("web", web_app, only([]), only([app(db_app)])),
    ];
    kubernetes.report(policies.clone());
    until_cut_off(other, db);
    until_cut_off(web, other);
    for (family, service) in services().into_iter().enumerate() {
        node.serve(service, db.addresses[family], false);
        // The node's table may change later than the one inside the pod.
        until("the backend sees the pod", || {
            talk(web, db, service) == web.addresses[family]
        });
        assert!(!is_answered(other, db, service));
        node.serve(service, other.addresses[family], false);
        assert!(!is_answered(web, other, service));
        node.serve(service, web.addresses[family], true);
        talk(web, web, service);
    }
    kubernetes.report(policies.map(gone));
}

fn assert_refused_by_icmp(from: &Running, to: IpAddr) {
    let own = crate::reach::like(&from.addresses, to);
    let socket = from
        .inside(|| UdpSocket::bind((own, 0)))
        .expect("its address");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    socket.connect((to, 9)).expect("a route");
    socket.send(&[1]).expect("sent");
    let error = receive(&socket, &mut [0]).expect_err("nobody listens");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
}

/// Promise: a connection that stays allowed survives changes, also one from before the first policy. One that becomes forbidden stops in
/// both directions.
#[test]
pub fn only_forbidden_connections_end() {
    for mut world in [World::routed(2), World::in_vpc(&["--mode exclusive"; 2])] {
        let kubernetes = world.enforce();
        let db = kubernetes.run(&world, 1, "db", "db");
        let [web, old] = ["web", "old"].map(|name| kubernetes.run(&world, 0, name, name));
        let to_db = (db.addresses[0], PORT);
        let (kept, ended) = (connect(&web, &db, to_db), connect(&old, &db, to_db));
        let outgoing = connect(&db, &old, (old.addresses[0], PORT));
        kubernetes.report([policy("db", "db", only([app("web")]), None)]);
        until_cut_off(&old, &db);
        for ((client, server), patience) in
            [(kept, PATIENCE), (outgoing, PATIENCE), (ended, SILENT_FOR)]
        {
            // The server first: it would open a connection that the node had not tracked.
            for (mut sender, mut receiver) in [(&server, &client), (&client, &server)] {
                receiver
                    .set_read_timeout(Some(patience))
                    .expect("a timeout");
                sender.write_all(&[7]).expect("sent");
                assert_eq!(receiver.read_exact(&mut [0]).is_ok(), patience == PATIENCE);
            }
        }
    }
}

/// Promise: a pod gets no other pod's rights by its address. Another host's address passes only while there is no policy (control).
#[test]
pub fn a_pod_cannot_borrow_an_address() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [db, web, thief] = ["db", "web", "thief"].map(|name| kubernetes.run(&world, 0, name, name));
    sysctl(&world.nodes[0].namespace, "ipv4/conf/all/rp_filter=2");
    reaches(&thief, &db);
    let attempts = || {
        [0, 1].map(|family| {
            let source = web.addresses[family];
            // Even on lo, a new IPv6 address cannot be bound until a kernel worker has run.
            let flag = if source.is_ipv6() { "nodad" } else { "" };
            ip(&thief, &format!("addr add {source} dev lo {flag}"));
            let has_arrived = arrives(&thief, source, &db, db.addresses[family]);
            ip(&thief, &format!("addr flush dev lo to {source}"));
            has_arrived
        })
    };
    let host = [172, 31, 0, 9].into();
    ip(&thief, &format!("addr add {host} dev lo"));
    assert_eq!(attempts(), [false; 2]);
    assert!(arrives(&thief, host, &web, web.addresses[0]));
    kubernetes.report([policy("db", "db", only([app("web")]), None)]);
    until_cut_off(&thief, &db);
    assert_eq!(attempts(), [false; 2]);
    assert!(!arrives(&thief, host, &web, web.addresses[0]));
    reaches(&web, &db);
}

/// Promise: a filter inside the pod holds against a packet socket, which needs only NET_RAW. Without the policy its frames arrive (control).
#[test]
fn a_packet_socket_does_not_pass_the_pods_filter() {
    let mut world = World::in_vpc(&["--mode exclusive"; 2]);
    let kubernetes = world.enforce();
    let (raw, db) = (
        kubernetes.run(&world, 0, "raw", "raw"),
        kubernetes.run(&world, 1, "db", "db"),
    );
    reaches(&raw, &db);
    let send = || send_frame(&raw, raw.addresses[0], db.addresses[0]);
    let frame_arrives = || is_delivered(&db, send);
    assert!(frame_arrives());
    let closed = policy("raw", "raw", None, only([]));
    kubernetes.report([closed.clone()]);
    until_cut_off(&raw, &db);
    assert!(!frame_arrives());
    assert!(
        raw.inside(|| run("nft", &["list ruleset"]))
            .contains("netdev berth-policy")
    );
    kubernetes.report([gone(closed)]);
    until("the policy is gone", frame_arrives);
}

/// One empty datagram to `PORT`, built by hand.
pub fn send_frame(from: &Running, source: IpAddr, to: IpAddr) {
    let octets = |address: IpAddr| {
        address
            .to_string()
            .parse::<Ipv4Addr>()
            .expect("IPv4")
            .octets()
    };
    let mac = |text: &str| {
        Vec::from_iter(
            text.split(':')
                .map(|part| u8::from_str_radix(part, 16).expect("a MAC")),
        )
    };
    let neighbours = ip(from, "-4 neigh show dev eth0");
    let gateway = neighbours.split_whitespace().nth(2).expect("it has talked");
    let mut header = [
        &[0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0][..],
        &octets(source),
        &octets(to),
    ]
    .concat();
    let sum: u32 = header
        .chunks(2)
        .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]))
        .sum();
    header[10..12].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    let udp = [9, PORT, 8, 0].map(u16::to_be_bytes).concat();
    let frame = [mac(gateway), mac(&from.pod.mac()), vec![8, 0], header, udp].concat();
    from.inside(|| {
        let links = nix::ifaddrs::getifaddrs().expect("links");
        let mut links = links.filter(|link| link.interface_name == "eth0");
        let link = links.find_map(|link| link.address?.as_link_addr().copied());
        let packets = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            None,
        );
        let packets = packets.expect("root has NET_RAW");
        // A dropped frame is an error here.
        let _ = sendto(
            packets.as_raw_fd(),
            &frame,
            &link.expect("eth0"),
            MsgFlags::empty(),
        );
    });
}

/// `db` on the last node admits only `web`; `other` beside `web` is cut off.
fn guarded(world: &World, kubernetes: &Kubernetes) -> [Running; 3] {
    let [db, web, other] = start_guarded(world, kubernetes);
    // An ADD waits only a second for its rules. Until they come, the pod is open or closed to all.
    until_cut_off(&other, &db);
    reaches(&web, &db);
    [db, web, other]
}

/// Starts the pods of [`guarded`], and sends no packet.
pub fn start_guarded(world: &World, kubernetes: &Kubernetes) -> [Running; 3] {
    kubernetes.report([policy("db", "db", only([app("web")]), None)]);
    let last = world.nodes.len() - 1;
    // `db` starts last: its ADD waits for the node's rules, which then have the address of `web`.
    let [web, other, db] = [(0, "web"), (0, "other"), (last, "db")]
        .map(|(at, name)| kubernetes.run(world, at, name, name));
    [db, web, other]
}
