//! The nftables table that translates Services on nodes without kube-proxy. The expected backends
//! and source addresses are kube-proxy's, with `--detect-local-mode=InterfaceNamePrefix`.

pub mod calls;
mod choices;
pub mod enis;
mod health;
pub mod kernels;
mod life;
pub mod policies;
mod sctp;
pub mod udp;

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone};
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::{Underlay, sysctl};
use berth_cni_tests::paths::packets::receive;
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, addresses, ip};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{LoadBalancerFact, ServiceFact};
use berth_testkit::namespace::Namespace;

use crate::services::connected;

const TABLE: &str = "berth-nat-bypass";
/// The networks of cluster IPs, external IPs and load balancers, for each family.
const NETWORKS: [[&str; 3]; 2] = [
    ["172.16.0.0/16", "203.0.113.0/24", "192.0.2.0/24"],
    ["fd00:16::/112", "2001:db8:e::/64", "2001:db8:b::/64"],
];
/// How long a call is watched before it counts as dropped.
const SILENT_FOR: Duration = Duration::from_millis(700);

/// A Service with every kind of address. Its number gives it its name, addresses and node port.
#[derive(Clone, Copy)]
pub struct Exposed(pub u8);

impl Exposed {
    pub fn fact(self) -> ServiceFact {
        let texts = |all: [SocketAddr; 2]| all.map(|at| at.ip().to_string());
        let mut fact = service(&self.name(), self.0.into());
        fact.external_ips = [texts(self.external_ips()), texts(self.balancers())].concat();
        fact.load_balancer = Some(LoadBalancerFact {
            addresses: texts(self.balancers()).into(),
            ..LoadBalancerFact::default()
        });
        for port in &mut fact.ports {
            port.node_port = self.node_port().into();
        }
        fact
    }

    /// Returns the Service after `change`, and a slice in which these backends are ready.
    pub fn with(self, backends: &[&Backend], change: impl FnOnce(&mut ServiceFact)) -> [Report; 2] {
        let mut fact = self.fact();
        change(&mut fact);
        [Report::Service(fact), self.slice(backends)]
    }

    pub fn plain(self, backends: &[&Backend]) -> [Report; 2] {
        self.with(backends, |_| {})
    }

    fn slice(self, backends: &[&Backend]) -> Report {
        endpoints(&self.name(), backends.iter().map(|backend| backend.ready()))
    }

    fn name(self) -> String {
        format!("web-{}", self.0)
    }

    fn node_port(self) -> u16 {
        30_000 + u16::from(self.0)
    }

    pub fn cluster_ips(self) -> [SocketAddr; 2] {
        frontends(self.0.into())
    }

    fn external_ips(self) -> [SocketAddr; 2] {
        self.addresses_in([203, 0, 113], 0xe)
    }

    fn balancers(self) -> [SocketAddr; 2] {
        self.addresses_in([192, 0, 2], 0xb)
    }

    fn addresses_in(self, ipv4: [u8; 3], ipv6: u16) -> [SocketAddr; 2] {
        let ipv4 = IpAddr::from([ipv4[0], ipv4[1], ipv4[2], self.0]);
        let ipv6 = Ipv6Addr::new(0x2001, 0xdb8, ipv6, 0, 0, 0, 0, self.0.into());
        [ipv4, ipv6.into()].map(|address| (address, SERVICE_PORT).into())
    }

    pub fn node_ports(self, node: &Node) -> [SocketAddr; 2] {
        let own = addresses(&node.namespace);
        let ipv6 = own.iter().find(|address| address.is_ipv6());
        [own[0], *ipv6.expect("both families")].map(|address| (address, self.node_port()).into())
    }

    /// Returns the addresses that externalTrafficPolicy applies to.
    fn external(self, node: &Node) -> Vec<SocketAddr> {
        [self.node_ports(node), self.external_ips(), self.balancers()].concat()
    }

    fn everywhere(self, node: &Node) -> Vec<SocketAddr> {
        [self.cluster_ips().into(), self.external(node)].concat()
    }
}

/// Starts an overlay in which the outside host sends all calls of Services to the first node.
fn overlay(nodes: u8, options: &[&str]) -> World {
    let world = World::overlay(nodes, Underlay::Ipv4, options);
    route_to_first_node(&world);
    world.nodes.iter().for_each(lift_icmp_limits);
    world
}

/// Lets every refused datagram get its ICMP error. The kernel limits their rate for each caller, and
/// the redirect that a pod's call to itself causes uses up that pod's allowance.
fn lift_icmp_limits(node: &Node) {
    let unlimited = "ipv4/icmp_ratelimit=0 ipv6/icmp/ratelimit=0";
    sysctl(&node.namespace, unlimited);
}

fn route_to_first_node(world: &World) {
    for (networks, node) in NETWORKS.iter().zip(Exposed(0).node_ports(&world.nodes[0])) {
        for network in networks {
            let route = format!("route add {network} via {}", node.ip());
            ip(&world.outside, &route);
        }
    }
}

pub fn has_table(node: &Node) -> bool {
    !node.table_families(TABLE).is_empty()
}

/// Returns when all nodes have applied the facts, as a Service that is reported after them shows.
pub fn apply(world: &World, kubernetes: &Kubernetes, facts: impl IntoIterator<Item = Report>) {
    let marker = Report::Service(service("marker", 999));
    let address = cluster_ips(999)[0].to_string();
    kubernetes.report(facts);
    for (fact, exists) in [(marker.clone(), true), (gone(marker), false)] {
        kubernetes.report([fact]);
        for node in &world.nodes {
            until("the table has the update", || {
                node.list_table(TABLE).contains(&address) == exists
            });
        }
    }
}

/// Waits until a TCP call is answered. Routes to a new pod reach the other nodes a moment after
/// its ADD.
#[track_caller]
pub fn until_answered(from: &Namespace, at: SocketAddr) {
    until(&format!("{} reaches {at}", from.name()), || {
        ask(from, at).is_ok()
    });
}

/// Calls by TCP and by UDP. Both answers must seem to come from the dialed address.
#[track_caller]
pub fn ask_by_both(from: &Namespace, at: SocketAddr) -> [Answer; 2] {
    let by_tcp = ask(from, at);
    let by_udp = ask_by_udp(&udp_socket(from, at), Some(at));
    [("TCP", by_tcp), ("UDP", by_udp)].map(|(protocol, answer)| {
        let call = format!("{protocol} from {} to {at}", from.name());
        let answer = answer.unwrap_or_else(|error| panic!("{call}: {error}"));
        assert_eq!(answer.peer, at, "{call}");
        answer
    })
}

/// Asserts that these calls get neither an answer nor a refusal, by TCP or UDP.
fn assert_dropped(callers: &[&Namespace], addresses: &[SocketAddr]) {
    let is_silence = |error: &std::io::Error| {
        use std::io::ErrorKind::{PermissionDenied, TimedOut, WouldBlock};
        // A node's own datagram is dropped while `send` still runs, which then fails.
        matches!(error.kind(), TimedOut | WouldBlock | PermissionDenied)
    };
    let watch = |from: &Namespace, at: SocketAddr| {
        let socket = connected(from, at);
        let sent = socket.send(&[1]);
        let by_tcp = from.inside(|| TcpStream::connect_timeout(&at, SILENT_FOR));
        socket.set_nonblocking(true).expect("a socket");
        let by_udp = sent.and_then(|_| receive(&socket, &mut [0]));
        assert!(
            by_tcp.as_ref().is_err_and(is_silence) && by_udp.as_ref().is_err_and(is_silence),
            "{} to {at}: {by_tcp:?}, {by_udp:?}",
            from.name()
        );
    };
    thread::scope(|scope| {
        for from in callers {
            for at in addresses {
                scope.spawn(|| watch(from, *at));
            }
        }
    });
}

/// Returns the addresses that masquerading on this node can give to a call.
fn all_addresses(node: &Node) -> Vec<IpAddr> {
    let shown = ip(&node.namespace, "-brief address");
    let words = shown.split_whitespace();
    Vec::from_iter(words.filter_map(|word| word.split('/').next()?.parse().ok()))
}
