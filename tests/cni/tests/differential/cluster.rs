//! One side of the comparison: two nodes on the overlay, each with kube-proxy and three pods.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, Ipv6Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use berth_cni_tests::paths::kube_proxy::KubeProxy;
use berth_cni_tests::paths::kubernetes::{Kubernetes, endpoint, gone, policy, service};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, machine, sysctl};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::services::cluster_ips;
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip};
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::wait_for;
use berth_testkit::shell::run;
use rustix::process::Signal;

use crate::objects::{allow, key, slice};
use crate::ports;
use crate::sequence::{Event, HOSTS, Host, Peers};

/// The first of two Services, one for each node, that only kube-proxy knows.
const PROXY_MARKERS: u16 = 1;
/// The same for Berth. Only eBPF can translate these.
const BERTH_MARKERS: u16 = 3;
/// Without rate limits, pacing, loss probes, TIME_WAIT and expiring path MTUs, what a call does is independent of when it is made.
const NO_TIMERS: &str = "ipv4/icmp_ratemask=0 ipv6/icmp/ratemask=\n ipv4/tcp_invalid_ratelimit=0 \
    ipv4/tcp_congestion_control=reno ipv4/tcp_no_metrics_save=1 ipv4/tcp_max_tw_buckets=0 ipv4/tcp_early_retrans=0 \
    ipv4/route/mtu_expires=86400 ipv6/route/mtu_expires=86400";
/// A node's large datagram to a node port teaches it the pods' MTU as the path MTU of that node. That would shrink the tunnel for all
/// sequences.
const FIXED_PATH_MTU: &str = "ipv4/route/min_pmtu=1500";
const CONNTRACK_TIMEOUTS: [&str; 5] = [
    "udp_timeout",
    "udp_timeout_stream",
    "tcp_timeout_close",
    "tcp_timeout_last_ack",
    "tcp_timeout_syn_recv",
];

pub struct Cluster {
    pub has_v2: bool,
    event: Event,
    objects: BTreeMap<String, Report>,
    marker_port: u16,
    addresses: Vec<(Host, [IpAddr; 2])>,
    /// Each host's `ipv4/route/flush`.
    route_flushes: Vec<File>,
    proxies: [KubeProxy; 2],
    open: [Running; 2],
    isolated: [Running; 2],
    markers: [Running; 2],
    pub kubernetes: Kubernetes,
    world: World,
}

/// kube-proxy starts before the agent. Its chains and Berth's share priorities, so their order of creation decides, for example,
/// whether a forbidden call of a Service without endpoints is refused or dropped.
fn add_node(world: &mut World, number: u8, data_path: &str) -> KubeProxy {
    let host = machine(&world.outside, number);
    // kube-proxy sets it at some point, and it changes the source address that a pod sees from its node.
    sysctl(&host, "ipv4/conf/all/route_localnet=1");
    host.inside(ports::reserve_client_ports);
    let mode = std::env::var("BERTH_PROXY_MODE").unwrap_or("iptables".into());
    let flags = [
        "--proxy-mode",
        &mode,
        "--cluster-cidr",
        &POD_CIDRS.join(","),
        "--iptables-min-sync-period=10ms",
        "--iptables-sync-period=1h",
    ];
    let proxy = KubeProxy::start(&host, &format!("node-{number}"), &flags);
    ports::confine_masquerading(&host);
    let option = format!("--data-path={data_path}");
    world.join_overlay(
        host,
        &["--overlay=vxlan", "--network-policy=enforce", &option],
    );
    proxy
}

impl Cluster {
    pub fn start(data_path: &str) -> Self {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        let proxies = [1, 2].map(|number| add_node(&mut world, number, data_path));
        let kubernetes = Kubernetes::start(
            &world,
            vec![policy("marker", "marker", Some(Vec::new()), None)],
        );
        let pod = |at, app: &str| kubernetes.run(&world, at, &format!("{app}-on-{at}"), app);
        let mut cluster = Self {
            has_v2: data_path == "v2",
            event: Event::Nothing,
            objects: BTreeMap::new(),
            marker_port: 0,
            addresses: Vec::new(),
            route_flushes: Vec::new(),
            proxies,
            open: [0, 1].map(|at| pod(at, "open")),
            isolated: [0, 1].map(|at| pod(at, &format!("isolated-{at}"))),
            markers: [0, 1].map(|at| pod(at, "marker")),
            kubernetes,
            world,
        };
        cluster.prepare_hosts();
        cluster
    }

    fn prepare_hosts(&mut self) {
        for host in HOSTS {
            let both = addresses(self.namespace(host))
                .try_into()
                .expect("one of each family");
            self.addresses.push((host, both));
            let open = || File::create("/proc/sys/net/ipv4/route/flush").expect("root may open it");
            self.route_flushes.push(self.namespace(host).inside(open));
            sysctl(self.namespace(host), NO_TIMERS);
            if !matches!(host, Host::Node(_)) {
                self.namespace(host).inside(ports::use_other_ports);
            }
        }
        sysctl(&self.world.outside, NO_TIMERS);
        // IPv4's "network unreachable" has another rate limit, which no namespace can switch off.
        ip(&self.world.outside, "route add blackhole default");
        for node in &self.world.nodes {
            sysctl(&node.namespace, FIXED_PATH_MTU);
            for name in CONNTRACK_TIMEOUTS {
                sysctl(
                    &node.namespace,
                    &format!("netfilter/nf_conntrack_{name}=3600"),
                );
            }
            if self.has_v2 {
                node.wait_for_fast_path();
            }
        }
        // After this, all routes and neighbours are there.
        for from in HOSTS {
            for (to, both) in &self.addresses {
                for ip in both {
                    talk(self.namespace(from), self.namespace(*to), (*ip, PORT));
                }
            }
        }
        // A busy kernel drops idle neighbours, and IPv6 forgets a path MTU with its router. That must not happen in one cluster alone.
        for (node, number) in self.world.nodes.iter().zip(1..) {
            let pin = format!("neigh change fd00:79:{number}::1 dev eth0 router nud permanent");
            ip(&node.namespace, &pin);
        }
        // A stall must not let one cluster alone send lost data again. Linux has this setting from 6.11 on.
        if Path::new("/proc/sys/net/ipv4/tcp_rto_min_us").exists() {
            for host in HOSTS {
                sysctl(self.namespace(host), "ipv4/tcp_rto_min_us=30000000");
            }
        }
    }

    pub fn namespace(&self, host: Host) -> &Namespace {
        match host {
            Host::Open(at) => &self.open[at],
            Host::Isolated(at) => &self.isolated[at],
            Host::Node(at) => &self.world.nodes[at].namespace,
        }
    }

    /// IPv4 first.
    pub fn addresses(&self, host: Host) -> [IpAddr; 2] {
        self.addresses
            .iter()
            .find(|(item, _)| *item == host)
            .expect("a host")
            .1
    }

    /// The two clusters may give a pod different addresses.
    pub fn name(&self, ip: IpAddr) -> String {
        let owner = self
            .addresses
            .iter()
            .find(|(_, both)| both.contains(&ip.to_canonical()));
        owner.map_or_else(|| ip.to_string(), |(host, _)| format!("{host:?}"))
    }

    /// Returns when both nodes' kernels have exactly these objects, and the event has happened.
    pub fn begin_round(&mut self, objects: Vec<Report>, event: Event) {
        self.proxies.iter().for_each(KubeProxy::resume);
        // A paused sync may still delete conntrack entries by the old endpoints. This one makes sure that both clusters do.
        self.sync_kube_proxy();
        self.replace_objects(objects);
        match std::mem::replace(&mut self.event, event) {
            Event::Crash(at) => self.world.nodes[at].restart_agent(),
            Event::V2Off(at) => self.restart(at),
            _ => {}
        }
        if let Event::Restart(at) | Event::V2Off(at) = event {
            self.restart(at);
        }
        self.settle();
        if let Event::Crash(at) = event {
            self.world.nodes[at].agent.kill();
        }
    }

    fn replace_objects(&mut self, objects: Vec<Report>) {
        let new = objects.into_iter().map(|fact| (key(&fact), fact)).collect();
        let mut old = std::mem::replace(&mut self.objects, new);
        let changed = self
            .objects
            .iter()
            .filter(|(key, fact)| old.remove(*key).as_ref() != Some(*fact));
        let mut changes = Vec::from_iter(changed.map(|(_, fact)| fact.clone()));
        changes.extend(old.into_values().map(gone));
        self.proxies.iter().for_each(|proxy| proxy.report(&changes));
        self.kubernetes.report(changes);
    }

    fn uses_v2(&self, at: usize) -> bool {
        self.has_v2 && self.event != Event::V2Off(at)
    }

    fn restart(&mut self, at: usize) {
        let uses_v2 = self.uses_v2(at);
        let node = &mut self.world.nodes[at];
        node.agent.stop();
        node.agent
            .set_option("--data-path", if uses_v2 { "v2" } else { "v1" });
        node.restart_agent();
        if uses_v2 {
            node.wait_for_fast_path();
        }
    }

    /// Moves the markers to a new port, and waits until that answers. Changes arrive in order, so a node that has a marker has begun
    /// to apply all before it, and a node that has the next one has finished.
    pub fn settle(&mut self) {
        self.proxies.iter().for_each(KubeProxy::resume);
        for _ in 0..2 {
            let port = self.next_marker_port();
            let mut facts = self.marker_services(BERTH_MARKERS);
            facts.push(policy(
                "marker",
                "marker",
                Some(allow(Peers::All, port, port)),
                None,
            ));
            self.kubernetes.report(facts);
            self.wait_for_kube_proxy();
            for at in [0, 1] {
                self.wait_for(
                    "the policies",
                    Host::Open(at),
                    self.markers[at].addresses[0],
                );
                if self.uses_v2(at) {
                    self.wait_for(
                        "the Services in eBPF",
                        Host::Open(at),
                        cluster_ips(BERTH_MARKERS + at as u16)[0],
                    );
                }
            }
        }
        self.proxies.iter().for_each(KubeProxy::pause);
    }

    fn sync_kube_proxy(&mut self) {
        self.next_marker_port();
        self.wait_for_kube_proxy();
    }

    fn next_marker_port(&mut self) -> u16 {
        self.marker_port = 2_000 + (self.marker_port + 1) % 2_000;
        self.marker_port
    }

    /// The node calls, because no policy stops it.
    fn wait_for_kube_proxy(&self) {
        let facts = self.marker_services(PROXY_MARKERS);
        self.proxies.iter().for_each(|proxy| proxy.report(&facts));
        for at in [0, 1] {
            for ip in cluster_ips(PROXY_MARKERS + at as u16) {
                self.wait_for("kube-proxy's rules", Host::Node(at), ip);
            }
        }
    }

    fn marker_services(&self, first: u16) -> Vec<Report> {
        let of_node = |at: usize| {
            let (name, port) = (format!("marker-{at}"), self.marker_port);
            let endpoints = self.markers[at]
                .addresses
                .iter()
                .map(|ip| endpoint(at, *ip));
            [
                Report::Service(service(&name, &cluster_ips(first + at as u16), port)),
                slice(&name, endpoints.collect(), port),
            ]
        };
        [0, 1].map(of_node).concat()
    }

    fn wait_for(&self, what: &str, from: Host, ip: IpAddr) {
        let (at, port) = (from.node(), self.marker_port);
        let listen = || TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).ok();
        let mut listener = None;
        self.namespace(from).inside(|| {
            wait_for(&format!("node {at} has {what}"), || {
                // A process that is just being started may hold the last listener.
                listener = listener.take().or_else(|| self.markers[at].inside(listen));
                TcpStream::connect_timeout(&(ip, port).into(), Duration::from_millis(5)).is_ok()
            });
        });
    }

    /// Each of kube-proxy's syncs reads all entries, so old ones would slow it down.
    pub fn flush_conntrack(&self) {
        for node in &self.world.nodes {
            node.namespace.inside(|| run("conntrack", &["--flush"]));
        }
    }

    /// How many packets eBPF has delivered to pods, and how many it has sent through the tunnel.
    pub fn fast_packets(&self) -> [u64; 2] {
        let nodes = &self.world.nodes;
        ["fast path: delivered", "fast path: sent"]
            .map(|verdict| nodes.iter().map(|node| node.counted(verdict)).sum())
    }

    /// The lines of /proc/net/dev for both nodes' VXLAN devices.
    pub fn vxlan_counters(&self) -> [String; 2] {
        [0, 1].map(|at| {
            let read = || std::fs::read_to_string("/proc/thread-self/net/dev").expect("/proc");
            let all = self.namespace(Host::Node(at)).inside(read);
            let line = all.lines().find(|line| line.contains("vxlan.berth"));
            line.expect("the node has it").to_owned()
        })
    }

    /// Runs a command of a [`crate::settings::Setting`].
    pub fn configure(&self, at: usize, command: &str) {
        let [pod, far_pod, peer] = [Host::Open(at), Host::Open(1 - at), Host::Node(1 - at)]
            .map(|host| self.addresses(host)[0]);
        let interfaces = self.open[at].result["interfaces"]
            .as_array()
            .expect("a list");
        let veth = interfaces
            .iter()
            .filter_map(|value| value["name"].as_str())
            .find(|name| name.starts_with("berth"));
        let script = format!(
            "POD={pod} FAR_POD={far_pod} PEER={peer} VETH={}; {command}",
            veth.expect("the node's end")
        );
        self.namespace(Host::Node(at))
            .inside(|| run("sh", &["-ec", &script]));
    }

    pub fn forget_path_mtus(&self) {
        for flush in &self.route_flushes {
            flush.write_all_at(b"1", 0).expect("root may write it");
        }
    }

    /// Until the agents have finished the changes of the kernel that they have begun. A CHECK queues behind them.
    pub fn wait_for_agents(&self) {
        for (node, pod) in self.world.nodes.iter().zip(&self.markers) {
            node.check(pod);
        }
    }

    pub fn signal_agent(&self, at: usize, signal: Signal) {
        self.world.nodes[at].agent.signal(signal);
    }
}
