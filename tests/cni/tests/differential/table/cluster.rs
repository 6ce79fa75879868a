//! One side of the comparison: two overlay nodes with two pods each, and three hosts outside.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use berth_cni_tests::paths::kube_proxy::KubeProxy;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, node_with};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, machine, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::services::SERVICE_PORT;
use berth_cni_tests::paths::{World, addresses, ip};
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::shell::run;
use serde_json::Value;

use super::calls::{Dial, Outcome, Protocol, Sockets};
use super::service::{Endpoint, Kind, NUMBERS, Service};
use crate::objects::key;

/// Each node's zone.
pub const ZONES: [&str; 2] = ["east", "west"];
pub const NODE_HEALTH_PORT: u16 = 10_256;
pub const BACKENDS: [Host; 7] = [
    Host::Pod { node: 0, at: 0 },
    Host::Pod { node: 0, at: 1 },
    Host::Pod { node: 1, at: 0 },
    Host::Pod { node: 1, at: 1 },
    Host::Node(0),
    Host::Node(1),
    Host::Database,
];
pub const CALLERS: [Host; 6] = [
    Host::Pod { node: 0, at: 0 },
    Host::Pod { node: 1, at: 0 },
    Host::Node(0),
    Host::Node(1),
    Host::Outside(0),
    Host::Outside(1),
];
/// Without these limits, every refusal is sent.
const NO_RATE_LIMITS: &str = "ipv4/icmp_ratemask=0 ipv6/icmp/ratemask=\n";
/// Makes a backend forget closed connections at once. A masqueraded call has a random source port,
/// which may match a socket in the state TIME_WAIT. The backend can then ignore the first SYN, and
/// the test would count the call as silent, because it does not wait for a retransmission.
const NO_TIME_WAIT: &str = "ipv4/tcp_max_tw_buckets=0";
/// The Service CIDR and the network of the external addresses, first for IPv4 and then for IPv6.
const SERVICE_NETWORKS: [[&str; 2]; 2] = [
    ["172.16.0.0/16", "198.18.0.0/16"],
    ["fd00:16::/112", "fd00:18::/64"],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Pod {
        node: usize,
        at: usize,
    },
    Node(usize),
    /// A caller whose packets to Services the router sends to the node with this index.
    Outside(usize),
    /// A backend outside the cluster.
    Database,
}

pub struct Cluster {
    pub sockets: Sockets,
    objects: BTreeMap<String, Report>,
    marker: Service,
    translator: Translator,
    hosts: Hosts,
}

enum Translator {
    KubeProxy(Vec<KubeProxy>),
    Table(Box<Kubernetes>),
}

struct Hosts {
    pods: [[Running; 2]; 2],
    outside: [Namespace; 2],
    database: Namespace,
    world: World,
}

impl Host {
    pub fn node(self) -> Option<usize> {
        match self {
            Self::Pod { node, .. } | Self::Node(node) => Some(node),
            Self::Outside(_) | Self::Database => None,
        }
    }
}

impl Cluster {
    /// Both nodes have DataPath V1, so kube-proxy translates every call.
    pub fn with_kube_proxy(mode: &str) -> Self {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        let flags = [
            "--proxy-mode",
            mode,
            "--detect-local-mode=InterfaceNamePrefix",
            "--pod-interface-name-prefix=berth",
            "--iptables-localhost-nodeports=false",
            "--iptables-min-sync-period=10ms",
            "--iptables-sync-period=1h",
        ];
        let proxies = [1, 2].map(|number| {
            let host = machine(&world.outside, number);
            let proxy = KubeProxy::start(&host, &format!("node-{number}"), &flags);
            let options = ["--overlay=vxlan", "--replace-kube-proxy=off"];
            world.join_overlay(host, &options);
            proxy
        });
        Self::new(world, Translator::KubeProxy(proxies.into()))
    }

    /// The first node has DataPath V1, and the second has V2.
    pub fn with_table() -> Self {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        for (number, data_path) in (1..).zip(["--data-path=v1", "--data-path=v2"]) {
            let options = ["--overlay=vxlan", "--replace-kube-proxy=auto", data_path];
            world.join_overlay(machine(&world.outside, number), &options);
        }
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let mut cluster = Self::new(world, Translator::Table(Box::new(kubernetes)));
        cluster.hosts.world.nodes[1].wait_for_fast_path();
        // A node recognises a Service CIDR by a cluster IP in it. The ranges arrive separately from
        // the Services, so the marker does not show that they are there.
        cluster.apply(&[], None);
        for node in &cluster.hosts.world.nodes {
            wait_for("the table has the Service CIDRs", || {
                node.list_table("berth-nat-bypass")
                    .contains(SERVICE_NETWORKS[1][0])
            });
        }
        cluster
    }

    fn new(world: World, translator: Translator) -> Self {
        let hosts = Hosts::start(world);
        for backend in BACKENDS {
            sysctl(hosts.namespace(backend), NO_TIME_WAIT);
        }
        // After these calls, all routes and neighbours are there.
        for from in CALLERS.into_iter().filter(|host| host.node().is_some()) {
            BACKENDS.into_iter().for_each(|to| hosts.talk(from, to));
        }
        for at in [0, 1] {
            hosts.talk(Host::Outside(at), Host::Node(at));
        }
        let all = BACKENDS.into_iter().chain([0, 1].map(Host::Outside));
        Self {
            sockets: Sockets::open(all.map(|host| (host, hosts.namespace(host)))),
            objects: BTreeMap::new(),
            marker: Service {
                number: 2 * NUMBERS,
                families: vec![0, 1],
                exists: true,
                kind: Kind::NodePort,
                ..Service::default()
            },
            translator,
            hosts,
        }
    }

    /// Returns when both nodes translate exactly these Services.
    pub fn apply(&mut self, services: &[Service], deleted_node: Option<usize>) {
        // Old entries would catch new calls, and would slow down each of kube-proxy's syncs.
        for node in &self.hosts.world.nodes {
            node.namespace.inside(|| run("conntrack", &["--flush"]));
        }
        self.report_nodes(deleted_node);
        let sticky = services.iter().filter(|service| service.has_affinity);
        let copies = Vec::from_iter(sticky.map(Service::without_affinity));
        let facts = services
            .iter()
            .chain(&copies)
            .flat_map(|service| self.facts(service));
        let new = facts.map(|fact| (key(&fact), fact)).collect();
        let mut old = std::mem::replace(&mut self.objects, new);
        let changed = self
            .objects
            .iter()
            .filter(|(key, fact)| old.remove(*key).as_ref() != Some(fact));
        let mut changes = Vec::from_iter(changed.map(|(_, fact)| fact.clone()));
        changes.extend(old.into_values().map(gone));
        self.report(changes);
        // Changes arrive in order. So a node that has the first marker has begun to apply all
        // earlier changes, and a node that has the second marker has finished.
        for at in [0, 1] {
            self.move_marker(Host::Pod { node: at, at: 1 });
        }
    }

    /// Returns each node's kube-proxy, or nothing if the cluster has the table.
    pub fn proxies(&self) -> &[KubeProxy] {
        match &self.translator {
            Translator::KubeProxy(proxies) => proxies,
            Translator::Table(_) => &[],
        }
    }

    fn facts(&self, service: &Service) -> Vec<Report> {
        service.facts(|host| self.sockets.addresses(host))
    }

    fn report(&self, facts: Vec<Report>) {
        match &self.translator {
            Translator::KubeProxy(proxies) => proxies.iter().for_each(|proxy| proxy.report(&facts)),
            Translator::Table(kubernetes) => kubernetes.report(facts),
        }
    }

    fn report_nodes(&self, deleted_node: Option<usize>) {
        for at in [0, 1] {
            let own = self.sockets.addresses(Host::Node(at));
            let is_deleted = deleted_node == Some(at);
            let mut fact = node_with(at + 1, &own, ZONES[at]);
            if let Report::Node(node) = &mut fact {
                node.being_deleted = is_deleted;
            }
            self.report(vec![fact]);
            // kube-proxy watches its Node separately, so the markers say nothing about it.
            if matches!(self.translator, Translator::KubeProxy(_)) {
                wait_for("kube-proxy has its Node", || {
                    let answer = self.ask_health((own[0], NODE_HEALTH_PORT).into(), "/healthz");
                    answer.is_some_and(|answer| answer.body["nodeEligible"] == !is_deleted)
                });
            }
        }
    }

    /// Changes the marker Service's node port and its only backend, and waits for both changes on
    /// both nodes. The cluster IP stays, so that a call to it also shows whether eBPF is up to date.
    fn move_marker(&mut self, backend: Host) {
        self.marker.endpoints = vec![Endpoint::ready(backend)];
        let node_port = 32_000 + backend.node().expect("a pod") as u16;
        let mut facts = self.facts(&self.marker);
        if let Report::Service(service) = &mut facts[0] {
            service
                .ports
                .iter_mut()
                .for_each(|port| port.node_port = node_port.into());
        }
        self.report(facts);
        for node in [0, 1] {
            let cluster_ips = self
                .marker
                .cluster_ips()
                .map(|ip| (ip, SERVICE_PORT).into());
            let node_ports = self
                .sockets
                .addresses(Host::Node(node))
                .map(|ip| (ip, node_port).into());
            let dials = Vec::from_iter([cluster_ips, node_ports].concat().into_iter().map(
                |address| Dial {
                    caller: Host::Pod { node, at: 0 },
                    address,
                    protocol: Protocol::Tcp,
                },
            ));
            wait_for(&format!("node {node} has the marker"), || {
                let outcomes = self.sockets.call(&dials).into_iter().flatten();
                let wrong = Vec::from_iter(
                    outcomes.filter(|outcome: &Outcome| outcome.backend() != Some(backend)),
                );
                if wrong.is_empty() { Ok(()) } else { Err(wrong) }
            });
        }
    }

    /// Calls a health port from outside. Returns `None` if the connection is refused.
    pub fn ask_health(&self, address: SocketAddr, path: &str) -> Option<HealthAnswer> {
        let connected = self.hosts.outside[0].inside(|| TcpStream::connect(address));
        let mut stream = connected.ok()?;
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        let (head, body) = text.split_once("\r\n\r\n").expect("HTTP");
        let head = head.to_lowercase();
        let weight = head
            .lines()
            .find_map(|line| line.strip_prefix("x-load-balancing-endpoint-weight: "));
        Some(HealthAnswer {
            status: head.split(' ').nth(1).expect("a status").to_owned(),
            weight: weight.map(str::to_owned),
            body: serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        })
    }
}

#[derive(Debug, PartialEq)]
pub struct HealthAnswer {
    pub status: String,
    weight: Option<String>,
    body: Value,
}

impl Hosts {
    fn start(world: World) -> Self {
        let router = &world.outside;
        // The router must also forward the Services' addresses, and drop what no node translated.
        router.inside(|| run("nft", &["delete table inet router"]));
        sysctl(
            router,
            "ipv4/conf/all/rp_filter=0 ipv4/conf/port1/rp_filter=0 ipv4/conf/port2/rp_filter=0",
        );
        script(
            router,
            "route add blackhole default; -6 route add blackhole default",
        );
        let outside = [8, 9].map(|number| machine(router, number));
        for (node, port) in world.nodes.iter().zip([8, 9]) {
            sysctl(&node.namespace, NO_RATE_LIMITS);
            // The node's installer writes this file in a real cluster.
            let file = node.agent.socket().with_file_name("node-cidrs");
            let cidrs = SERVICE_NETWORKS.map(|[cidr, _]| cidr).join("\n");
            std::fs::write(file, cidrs).expect("written");
            script(
                router,
                &format!(
                    "rule add iif port{port} table {port}; -6 rule add iif port{port} table {port}"
                ),
            );
            for (networks, next_hop) in SERVICE_NETWORKS.iter().zip(addresses(&node.namespace)) {
                for network in networks {
                    ip(
                        router,
                        &format!("route add {network} via {next_hop} table {port}"),
                    );
                }
            }
        }
        Self {
            pods: [0, 1]
                .map(|node| [0, 1].map(|at| world.nodes[node].run(&format!("pod-{node}-{at}")))),
            outside,
            database: machine(router, 7),
            world,
        }
    }

    fn namespace(&self, host: Host) -> &Namespace {
        match host {
            Host::Pod { node, at } => &self.pods[node][at],
            Host::Node(at) => &self.world.nodes[at].namespace,
            Host::Outside(at) => &self.outside[at],
            Host::Database => &self.database,
        }
    }

    fn talk(&self, from: Host, to: Host) {
        let server = self.namespace(to);
        for address in addresses(server) {
            talk(self.namespace(from), server, SocketAddr::new(address, PORT));
        }
    }
}
