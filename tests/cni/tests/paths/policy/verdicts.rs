//! Random policies: packets fare as the model says.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use berth_cni_tests::admin::PATIENCE;
use berth_cni_tests::paths::kubernetes::{Kubernetes, PORT_NAME, app, gone, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::PORT;
use berth_cni_tests::paths::{World, addresses};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{IpProtocol, PolicyPeer, PolicyPort, PolicyRule};
use berth_testkit::namespace::Namespace;
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with};

const APPS: [&str; 3] = ["a", "b", "c"];
const PORTS: [(IpProtocol, u16); 3] = [
    (IpProtocol::Tcp, PORT),
    (IpProtocol::Tcp, PORT + 1),
    (IpProtocol::Udp, PORT),
];
/// How long a probe waits for its answer. A round that misses one is repeated.
const PROBE: Duration = Duration::from_millis(50);

/// A pod, or a host outside, that listens on all of [`PORTS`].
struct Host<'a> {
    namespace: &'a Namespace,
    addresses: Vec<IpAddr>,
    listeners: [TcpListener; 2],
    udp: UdpSocket,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    from: usize,
    source: IpAddr,
    to: IpAddr,
    port: (IpProtocol, u16),
}

enum Sent {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

struct Generator(Random);

fn seeds() -> u64 {
    repetitions(2, 16)
}

/// Promise: packets between routed pods, and of a host outside, get the model's verdicts.
#[test]
fn routed_pods() {
    let mut world = World::routed(2);
    let kubernetes = world.enforce();
    let pods = four_pods(&world, &kubernetes);
    agree_with_the_model(&kubernetes, &pods, Some(&world.outside), seeds());
}

/// Promise: the same through the overlay.
#[test]
pub fn overlay_pods() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce();
        agree_with_the_model(&kubernetes, &four_pods(&world, &kubernetes), None, seeds());
    });
}

/// Promise: the same for pods on shared and on exclusive ENIs.
#[test]
pub fn pods_on_enis() {
    let mut world = World::in_vpc(&["--mode shared", "--mode exclusive"]);
    let kubernetes = world.enforce();
    let pods = four_pods(&world, &kubernetes);
    agree_with_the_model(&kubernetes, &pods, Some(&world.outside), seeds());
}

fn four_pods(world: &World, kubernetes: &Kubernetes) -> [Running; 4] {
    [0, 1, 2, 3].map(|at| kubernetes.run(world, at / 2, &format!("pod-{at}"), APPS[at % 3]))
}

/// The pods have apps of [`APPS`]. First without a policy, where everything must pass; that is the control. No policy is left.
pub fn agree_with_the_model(
    kubernetes: &Kubernetes,
    pods: &[Running],
    outside: Option<&Namespace>,
    seeds: u64,
) {
    let pods = pods.iter().map(|pod| Host::new(pod, pod.addresses.clone()));
    let outside = outside.map(|host| {
        let mut own = addresses(host);
        own.dedup_by_key(|address| address.is_ipv6());
        Host::new(host, own)
    });
    let hosts = Vec::from_iter(pods.chain(outside));
    let probes = probes(&hosts);
    until_verdicts(&hosts, &probes, &vec![true; probes.len()], &[]);
    let (mut denied, mut policies) = (0, Vec::new());
    for seed in 1..=seeds {
        let mut random = Generator(Random::new(seed));
        policies = Vec::from_iter((0..3).map(|at| random.policy(at, &hosts)));
        kubernetes.report(policies.clone());
        let allows =
            |probe: &Probe| kubernetes.allows(probe.source, probe.to, probe.port.0, probe.port.1);
        let expected = Vec::from_iter(probes.iter().map(allows));
        until_verdicts(&hosts, &probes, &expected, &policies);
        denied += expected.iter().filter(|is_allowed| !**is_allowed).count();
    }
    assert!(
        (1..probes.len() * seeds as usize).contains(&denied),
        "both verdicts occur"
    );
    kubernetes.report(policies.into_iter().map(gone));
    until_verdicts(&hosts, &probes, &vec![true; probes.len()], &[]);
}

fn probes(hosts: &[Host<'_>]) -> Vec<Probe> {
    let mut all = Vec::new();
    for (from, sender) in hosts.iter().enumerate() {
        for receiver in hosts
            .iter()
            .filter(|other| other.addresses != sender.addresses)
        {
            for (&source, &to) in sender.addresses.iter().zip(&receiver.addresses) {
                all.extend(PORTS.map(|port| Probe {
                    from,
                    source,
                    to,
                    port,
                }));
            }
        }
    }
    all
}

fn until_verdicts(hosts: &[Host<'_>], probes: &[Probe], expected: &[bool], policies: &[Report]) {
    let give_up = Instant::now() + 2 * PATIENCE;
    loop {
        let all = probes.iter().zip(expected).zip(send(hosts, probes));
        let wrong = Vec::from_iter(all.filter(|((_, expected), seen)| *seen != [**expected; 2]));
        if wrong.is_empty() {
            return;
        }
        assert!(
            Instant::now() < give_up,
            "(probe, allowed), [arrived, answered]: {wrong:?} under {policies:?}"
        );
    }
}

/// Whether each has arrived, and whether its answer has.
fn send(hosts: &[Host<'_>], probes: &[Probe]) -> Vec<[bool; 2]> {
    let mut sent = Vec::new();
    for of_one in probes.chunk_by(|probe, next| probe.from == next.from) {
        let all = || Vec::from_iter(of_one.iter().map(Probe::send));
        sent.extend(hosts[of_one[0].from].namespace.inside(all));
    }
    sleep(PROBE);
    let arrived = Vec::from_iter(hosts.iter().flat_map(Host::answer));
    sleep(PROBE);
    let outcome = |sent: &Sent| match sent {
        Sent::Tcp(stream) => [stream.peer_addr().is_ok(); 2],
        Sent::Udp(socket) => {
            let own = socket.local_addr().expect("bound");
            [arrived.contains(&own), socket.recv(&mut [0]).is_ok()]
        }
    };
    sent.iter().map(outcome).collect()
}

impl Probe {
    /// A filter inside the pod fails the call itself; the probe then stays unanswered.
    fn send(&self) -> Sent {
        let to = SocketAddr::new(self.to, self.port.1);
        if self.port.0 == IpProtocol::Udp {
            let socket = UdpSocket::bind((self.source, 0)).expect("its address");
            socket.set_nonblocking(true).expect("a socket");
            drop(socket.send_to(&[1], to));
            return Sent::Udp(socket);
        }
        let family = if to.is_ipv6() {
            AddressFamily::INET6
        } else {
            AddressFamily::INET
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = socket_with(family, SocketType::STREAM, flags, None).expect("a socket");
        let _ = connect(&socket, &to);
        Sent::Tcp(socket.into())
    }
}

impl<'a> Host<'a> {
    fn new(namespace: &'a Namespace, addresses: Vec<IpAddr>) -> Self {
        namespace.inside(|| {
            let listen =
                |port| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).expect("a free port");
            let listeners = [PORT, PORT + 1].map(listen);
            let udp = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, PORT)).expect("a free port");
            for listener in &listeners {
                listener.set_nonblocking(true).expect("a socket");
            }
            udp.set_nonblocking(true).expect("a socket");
            Self {
                namespace,
                addresses,
                listeners,
                udp,
            }
        })
    }

    /// Returns the senders of the datagrams that have arrived.
    fn answer(&self) -> Vec<SocketAddr> {
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
        let mut senders = Vec::new();
        while let Ok((_, sender)) = self.udp.recv_from(&mut [0]) {
            drop(self.udp.send_to(&[1], sender));
            senders.push(SocketAddr::new(sender.ip().to_canonical(), sender.port()));
        }
        senders
    }
}

impl Generator {
    fn below(&mut self, count: usize) -> usize {
        self.0.below(count as u64) as usize
    }

    fn some<T>(&mut self, at_most: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(at_most + 1)).map(|_| make(self)).collect()
    }

    fn policy(&mut self, number: usize, hosts: &[Host<'_>]) -> Report {
        let rule = |random: &mut Self| PolicyRule {
            peers: random.some(3, |random| random.peer(hosts)),
            ports: random.some(2, Self::port),
        };
        let directions = self.below(3);
        let [ingress, egress] =
            [0, 1].map(|lacking| (directions != lacking).then(|| self.some(3, rule)));
        policy(
            &format!("policy-{number}"),
            APPS[self.below(3)],
            ingress,
            egress,
        )
    }

    fn peer(&mut self, hosts: &[Host<'_>]) -> PolicyPeer {
        let address = hosts[self.below(hosts.len())].addresses[self.below(2)];
        let (all, text) = if address.is_ipv6() {
            ("::/0", format!("{address}/128"))
        } else {
            ("0.0.0.0/0", format!("{address}/32"))
        };
        let (cidr, except) = match self.below(5) {
            0 => (text, Vec::new()),
            1 => (all.to_owned(), vec![text]),
            _ => return app(APPS[self.below(3)]),
        };
        PolicyPeer {
            cidr,
            except,
            ..PolicyPeer::default()
        }
    }

    fn port(&mut self) -> PolicyPort {
        let (protocol, number) = PORTS[self.below(3)];
        let (number, end, name) = match self.below(5) {
            0 => (0, 0, PORT_NAME),
            1 => (0, 0, ""),
            2 => (number - 80, number, ""),
            _ => (number, 0, ""),
        };
        PolicyPort {
            protocol: protocol.into(),
            number: number.into(),
            end: end.into(),
            name: name.into(),
        }
    }
}
