//! Tests how UDP flows are translated. A UDP socket that keeps sending keeps its conntrack entry,
//! and with it its first translation.

use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, endpoint};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, receive};
use berth_cni_tests::paths::services::*;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;

use super::{Exposed, apply, overlay};

/// One socket that calls one address again and again.
struct Stream {
    caller: String,
    socket: UdpSocket,
    at: SocketAddr,
}

/// Promise: a UDP stream reaches a Service that appears after it began, and the Service's first
/// backend. It stays with a backend that serves (control), and leaves one that does not, also if
/// the agent was down meanwhile.
#[test]
pub fn streams_follow_their_service() {
    let mut world = overlay(1, &[]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let client = world.nodes[0].run("client");
    let [old, new] = ["old", "new"].map(|name| Backend::start(&world, 0, name));
    apply(&world, &kubernetes, []);
    let node = &world.nodes[0].namespace;
    for timeout in ["udp_timeout", "udp_timeout_stream"] {
        sysctl(node, &format!("netfilter/nf_conntrack_{timeout}=600"));
    }
    let [web, late] = [1, 2].map(Exposed);
    let [streams, waiting] = [web, late].map(|service| begin(&world, &client, service));
    until("the untranslated streams have entries", || {
        let entries = node.inside(|| run("conntrack", &["-L", "-p", "udp"]));
        entries.contains(&format!("dport={}", late.node_port()))
    });

    let facts = [web.plain(&[&old]), late.plain(&[])];
    apply(&world, &kubernetes, facts.concat());
    until_all_reach(&streams, "old");
    waiting.iter().for_each(|stream| drop(stream.try_ask()));
    apply(&world, &kubernetes, [late.slice(&[&old])]);
    until_all_reach(&waiting, "old");

    let draining = old.with(|endpoint| {
        endpoint.ready = false;
        endpoint.terminating = true;
    });
    for endpoint in [old.ready(), draining] {
        let slice: Report = endpoints(&web.name(), [endpoint, new.ready()]);
        apply(&world, &kubernetes, [slice]);
        assert_all_reach(&streams, "old");
    }
    // The other Service keeps this backend, and so do its streams.
    let slices = [web.slice(&[&new]), late.slice(&[&old, &new])];
    apply(&world, &kubernetes, slices);
    until_all_reach(&streams, "new");
    assert_all_reach(&waiting, "old");

    world.nodes[0].agent.kill();
    kubernetes.report([web.slice(&[&old])]);
    world.nodes[0].restart_agent();
    until_all_reach(&streams, "old");
    assert_all_reach(&waiting, "old");
}

/// Promise: a masqueraded UDP flow never gets the tunnel's port as its source port, because the
/// overlay would drop the pod's answer. A flow from a privileged port still gets a privileged port.
#[test]
fn masquerading_avoids_the_port_of_the_tunnel() {
    const TUNNEL_PORT: u16 = 4789;
    let world = overlay(1, &[]);
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let node = &world.nodes[0];
    let pod = node.run("backend");
    let server = pod.inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, PORT)));
    let server = server.expect("a free port");
    server.set_read_timeout(Some(patience())).expect("a socket");
    let service = Exposed(1);
    let own = pod.addresses.iter().map(|ip| endpoint(0, *ip));
    let slice = endpoints(&service.name(), [own.collect()]);
    let facts = [Report::Service(service.fact()), slice];
    apply(&world, &kubernetes, facts);

    // Each family has its own client ports, because a process that another test is starting may
    // still hold the earlier sockets.
    for (at, offset) in service.node_ports(node).into_iter().zip([0, 200]) {
        let masqueraded_port = |client_port: u16| {
            let client = world
                .outside
                .inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, client_port + offset)));
            let sent = client.expect("a free port").send_to(&[1], at);
            sent.expect("sent");
            receive(&server, &mut [0]).expect("received").1.port()
        };
        // Without a range, one flow in 17 would get a port from 1024 up to the tunnel's port.
        let lowest = (10_000..10_200).map(masqueraded_port).min();
        assert!(lowest > Some(TUNNEL_PORT), "{at}: {lowest:?}");
        assert!(masqueraded_port(700) < 1024, "{at}");
    }
}

/// Sends a first datagram from each kind of caller to each address.
fn begin(world: &World, pod: &Namespace, service: Exposed) -> Vec<Stream> {
    let node = &world.nodes[0];
    let mut streams = Vec::new();
    for from in [pod, &node.namespace, &world.outside] {
        for at in service.everywhere(node) {
            let socket = udp_socket(from, at);
            // This fails for the node's own datagram to an unused cluster IP, which is dropped.
            drop(socket.send_to(&[1], at));
            let caller = from.name().to_owned();
            streams.push(Stream { caller, socket, at });
        }
    }
    streams
}

impl Stream {
    fn ask_within(&self, limit: Duration) -> Option<String> {
        let socket = &self.socket;
        socket.set_read_timeout(Some(limit)).expect("a timeout");
        let answer = ask_by_udp(socket, Some(self.at)).ok()?;
        assert_eq!(answer.peer, self.at);
        Some(answer.backend)
    }

    fn try_ask(&self) -> Option<String> {
        self.ask_within(Duration::from_millis(50))
    }
}

#[track_caller]
fn until_all_reach(streams: &[Stream], backend: &str) {
    for stream in streams {
        let Stream { caller, at, .. } = stream;
        until(&format!("{caller} reaches {backend} at {at}"), || {
            stream.try_ask().is_some_and(|name| name == backend)
        });
    }
}

#[track_caller]
fn assert_all_reach(streams: &[Stream], backend: &str) {
    for stream in streams {
        let Stream { caller, at, .. } = stream;
        let name = stream.ask_within(patience());
        assert_eq!(name.as_deref(), Some(backend), "{caller} to {at}");
    }
}
