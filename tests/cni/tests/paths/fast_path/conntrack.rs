//! The fast path beside the node's conntrack: shared ports, and connections that change their path.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::paths::kubernetes::{app, only, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, connect, listen, receive};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_testkit::shell::run;
use berth_testkit::socket::retry_if_interrupted;
use rustix::net::sockopt::{Timeout, set_socket_reuseaddr, set_socket_timeout};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

use super::life::{exchange, tc};
use super::{bound, close_stack, is_answered, talks_and_pings};

/// As kube-proxy would, for TCP and UDP.
pub fn translate(node: &Node, service: SocketAddr, backend: SocketAddr) {
    let family = if backend.is_ipv6() { "ip6" } else { "ip" };
    node.nft(&format!(
        "table inet proxy {{ chain in {{ type nat hook prerouting priority -100; \
         {family} daddr {} meta l4proto {{ tcp, udp }} th dport {} dnat {family} to {backend}; }}; }}",
        service.ip(),
        service.port()
    ));
}

pub fn dial(pod: &Running, from: SocketAddr, to: SocketAddr) -> TcpStream {
    try_dial(pod, from, to).unwrap_or_else(|error| panic!("{from} -> {to}: {error}"))
}

pub fn try_dial(pod: &Running, from: SocketAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let family = if to.is_ipv6() {
        AddressFamily::INET6
    } else {
        AddressFamily::INET
    };
    let socket = pod.inside(|| socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None));
    let socket = socket.expect("a socket");
    set_socket_reuseaddr(&socket, true).expect("an option");
    set_socket_timeout(&socket, Timeout::Send, Some(PATIENCE)).expect("a timeout");
    bind(&socket, &from).expect("a shared port");
    retry_if_interrupted(|| rustix::net::connect(&socket, &to))?;
    Ok(socket.into())
}

/// Calls both addresses of the backend from one port. As without V2, the second call arrives from another port.
fn shares_a_port(pod: &Running, backend: &Running, port: u16, targets: [SocketAddr; 2]) {
    let family = usize::from(targets[0].is_ipv6());
    let (own, listener) = (
        SocketAddr::new(pod.addresses[family], port),
        backend.inside(listen),
    );
    let calls = targets.map(|to| (dial(pod, own, to), listener.accept().expect("a call").0));
    calls.iter().for_each(exchange);
    let [first, second] = calls
        .each_ref()
        .map(|(_, server)| server.peer_addr().expect("a peer").port());
    assert!(
        first == port && second != port,
        "{targets:?}: {first}, {second}"
    );

    let (client, server) = (bound(pod, family, port), bound(backend, family, PORT));
    let callers = targets.map(|to| {
        assert!(is_answered(&client, &server, to, 1), "{targets:?}");
        client.send_to(&[1], to).expect("sent");
        receive(&server, &mut [0]).expect("received").1
    });
    for (caller, dialed) in callers.into_iter().zip(targets) {
        server.send_to(&[1], caller).expect("sent");
        assert_eq!(receive(&client, &mut [0]).expect("received").1, dialed);
    }
}

/// Promise: a direct and a translated connection from one port to one backend both work: in either order, by TCP and UDP, whether
/// the caller's or the backend's node translates.
pub fn one_port_reaches_a_pod_and_its_service(world: &World, [pod, near, far]: &[Running; 3]) {
    talks_and_pings(pod, near);
    talks_and_pings(pod, far);
    let [ipv4, ipv6] =
        ["172.16.0.10", "fd00:16::10"].map(|ip| ip.parse::<IpAddr>().expect("an address"));
    let node_address = addresses(&world.nodes[1].namespace)[0];
    let cases = [
        (0, ipv4, near),
        (0, ipv4, far),
        (0, ipv6, far),
        (1, node_address, far),
    ];
    for ((at, address, backend), port) in cases.into_iter().zip(20_000..) {
        let service = SocketAddr::new(address, port);
        let direct = SocketAddr::new(backend.addresses[usize::from(address.is_ipv6())], PORT);
        translate(&world.nodes[at], service, direct);
        shares_a_port(pod, backend, port, [direct, service]);
        shares_a_port(pod, backend, port + 100, [service, direct]);
    }
}

/// A TCP connection and a UDP flow on which only the server speaks.
struct Subscription {
    stream: (TcpStream, TcpStream),
    client: UdpSocket,
    server: UdpSocket,
}

impl Subscription {
    fn open(subscriber: &Running, broker: &Running, family: usize) -> Self {
        let stream = connect(subscriber, broker, (broker.addresses[family], PORT));
        stream
            .0
            .set_read_timeout(Some(PATIENCE))
            .expect("a timeout");
        let (client, server) = (bound(subscriber, family, 0), bound(broker, family, 0));
        assert!(is_answered(
            &client,
            &server,
            server.local_addr().expect("bound"),
            1
        ));
        Self {
            stream,
            client,
            server,
        }
    }

    fn hears_tcp(&self) -> bool {
        (&self.stream.1).write_all(&[7]).expect("sent");
        (&self.stream.0).read_exact(&mut [0]).is_ok()
    }

    fn hears(&self) -> bool {
        self.server
            .send_to(&[7], self.client.local_addr().expect("bound"))
            .expect("sent");
        receive(&self.client, &mut [0]).is_ok() && self.hears_tcp()
    }

    fn is_fast(&self, node: &Node) -> bool {
        node.inspect().contains(&format!(
            "TCP {} ",
            self.stream.0.local_addr().expect("bound")
        ))
    }
}

/// Promise: a subscriber that admits nobody keeps hearing its broker when V2 is switched on, when its pod leaves the fast path and
/// returns, and when V2 is switched off. Its older connection becomes fast. Without conntrack's entries it hears nothing (control).
#[test]
fn the_server_may_speak_first_after_every_switch() {
    let mut world = World::routed(2);
    let kubernetes = world.enforce();
    kubernetes.report([
        policy("web", "web", only([]), None),
        policy("db", "db", only([app("web")]), only([])),
    ]);
    let [web, db] =
        [(0, "web"), (1, "db")].map(|(at, name)| kubernetes.run(&world, at, name, name));
    for node in &world.nodes {
        node.nft("table inet proxy { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }");
        // A slow machine must not let the flows expire.
        sysctl(
            &node.namespace,
            "netfilter/nf_conntrack_udp_timeout=900 netfilter/nf_conntrack_udp_timeout_stream=900",
        );
    }
    let mut all = Vec::from([0, 1].map(|family| Subscription::open(&web, &db, family)));
    let are_fast = |all: &[Subscription], node: &Node| {
        until("they are fast", || {
            all.iter().for_each(|one| exchange(&one.stream));
            all.iter().all(|one| one.is_fast(node))
        })
    };
    world.switch_data_path("v2");
    assert!(all.iter().all(Subscription::hears), "during the switch");
    for node in &world.nodes {
        are_fast(&all, node);
        close_stack(node, "meta l4proto udp accept;");
    }
    all.push(Subscription::open(&web, &db, 0));
    assert!(
        all.iter().all(Subscription::hears),
        "after the switch to V2"
    );
    for node in &world.nodes {
        node.nft("delete table inet berth-closed");
    }

    let interfaces = web.result["interfaces"].as_array().expect("a list").iter();
    let veth = interfaces
        .filter_map(|one| one["name"].as_str())
        .find(|name| name.starts_with("berth"));
    let (node, veth) = (&world.nodes[0], veth.expect("a veth"));
    tc(node, &format!("qdisc add dev {veth} root pfifo"));
    until("the pod is ordinary", || {
        !all.iter().any(|one| one.is_fast(node))
    });
    assert!(all.iter().all(Subscription::hears), "with a qdisc");
    tc(node, &format!("qdisc del dev {veth} root"));
    are_fast(&all, node);

    let forgotten = Subscription::open(&web, &db, 0);
    world.switch_data_path("v1");
    assert!(
        all.iter().all(Subscription::hears),
        "after the switch to V1"
    );
    world.nodes[0]
        .namespace
        .inside(|| run("conntrack", &["--flush"]));
    forgotten
        .stream
        .0
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("a timeout");
    assert!(!forgotten.hears_tcp(), "the control");
}

/// Redirects busy UDP flows from `pod` to `old` in the usual way, with a DNAT rule and `conntrack -D`. Waits until each flow has a
/// translated entry, which never happens if a sample of the server's datagrams creates the entry.
fn redirect_busy_flows(node: &Node, pod: &Running, old: &Running, new: &Running) {
    const FLOWS: usize = 10;
    let servers = [0, 1].map(|family| bound(old, family, PORT + 1));
    let address = |socket: &UdpSocket| socket.local_addr().expect("bound");
    let clients = Vec::from_iter((0..FLOWS).map(|at| bound(pod, at % 2, 0)));
    let exchange_datagrams = |answered_count| {
        for (at, client) in clients.iter().enumerate() {
            let server = &servers[at % 2];
            client.send_to(&[1], address(server)).expect("sent");
            if at < answered_count {
                server.send_to(&[1], address(client)).expect("sent");
            }
        }
    };
    // The server begins to answer one more flow every 100 ms. So whenever the entries are deleted, the next sample of some flow is
    // one of the server's.
    for round in 0..5 * (FLOWS + 2) {
        exchange_datagrams(round / 5);
        std::thread::sleep(Duration::from_millis(20));
    }
    for (server, to) in servers.iter().zip(&new.addresses) {
        translate(node, address(server), (*to, PORT).into());
    }
    let conntrack = |command: &str| {
        let count = |family| {
            let line = format!("{command} -f {family} -p udp --dport {}", PORT + 1);
            let words = Vec::from_iter(line.split(' '));
            node.namespace
                .inside(|| run("conntrack", &words))
                .lines()
                .count()
        };
        count("ipv4") + count("ipv6")
    };
    conntrack("--delete");
    until("all flows are translated", || {
        exchange_datagrams(FLOWS);
        conntrack("--dump --dst-nat") >= FLOWS
    });
}

/// Promise: of a stream of datagrams each arrives once. The nodes' stacks see only samples, and yet a firewall ends the stream, and
/// streams follow a new NAT rule after `conntrack -D`.
pub fn conntrack_follows_udp_by_samples(world: &World, [pod, near, far]: &[Running; 3]) {
    talks_and_pings(pod, far);
    redirect_busy_flows(&world.nodes[0], pod, far, near);
    let (client, server) = (bound(pod, 0, 0), bound(far, 0, PORT));
    client
        .connect(server.local_addr().expect("bound"))
        .expect("a route");
    for node in &world.nodes {
        node.nft("table inet seen { chain forward { type filter hook forward priority 0; meta l4proto udp counter; }; }");
    }
    let seen = |node: &Node| -> u32 {
        let listed = node.nft("list table inet seen");
        let mut words = listed.split(' ').skip_while(|word| *word != "packets");
        words
            .nth(1)
            .and_then(|count| count.parse().ok())
            .expect("a counter")
    };
    let mut sent = 0_u32;
    until("the stacks have seen few of the datagrams", || {
        // This takes longer than the time between two samples.
        for _ in 0..300 {
            let mut received = [0; 4];
            sent += 1;
            client.send(&sent.to_ne_bytes()).expect("sent");
            receive(&server, &mut received).expect("received");
            assert_eq!(received, sent.to_ne_bytes());
            std::thread::sleep(Duration::from_millis(5));
        }
        world.nodes.iter().all(|node| seen(node) < sent / 2)
    });
    close_stack(&world.nodes[1], "");
    server
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("a timeout");
    until("the stream ends", || {
        client.send(&[1]).is_ok() && receive(&server, &mut [0]).is_err()
    });
}

/// Promise: in mode `routed`, a connection to an address that nobody has gets "No route to host", as without V2.
pub fn an_unused_address_is_unreachable(world: &World, [pod, _, far]: &[Running; 3]) {
    world.nodes[1].stop(far);
    let unused = SocketAddr::new(far.addresses[0], PORT);
    // The gone pod's announcement may have made an entry.
    ip(
        &world.nodes[0].namespace,
        &format!("neigh flush to {}", unused.ip()),
    );
    let outcome = pod.inside(|| TcpStream::connect_timeout(&unused, PATIENCE));
    assert_eq!(
        outcome.expect_err("nobody is there").kind(),
        ErrorKind::HostUnreachable
    );
}

/// Promise: kube-proxy gets the calls to a Service's address in the pods' own subnet.
pub fn a_load_balancer_in_the_subnet_is_translated(
    world: &World,
    [pod, backend, balancer]: &[Running; 3],
) {
    let dialed = SocketAddr::new(balancer.addresses[0], PORT);
    translate(&world.nodes[0], dialed, (backend.addresses[0], PORT).into());
    exchange(&connect(pod, backend, dialed));
}
