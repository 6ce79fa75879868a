//! Nodes in networks of their own, behind a router that forwards only the nodes' addresses.

use std::net::{IpAddr, Ipv4Addr};

use berth_testkit::namespace::Namespace;
use berth_testkit::process::Setup;
use berth_testkit::shell::run;
use serde_json::json;

use super::node::service_rules;
use super::{Ground, POD_CIDRS, World, ZONE, ip};

/// The family of the tunnel's own packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Underlay {
    /// The agents find their addresses by themselves.
    Ipv4,
    /// The agents are told them, IPv6 first.
    Ipv6,
}

impl World {
    /// Node N is 10.79.N.2 and fd00:79:N::2, and keeps addresses warm. The agents get these options beside `--overlay`.
    pub fn overlay(nodes: u8, underlay: Underlay, options: &[&str]) -> Self {
        Self::overlay_with(nodes, underlay, options, Setup::default())
    }

    /// The same with other settings of the server.
    pub fn overlay_with(nodes: u8, underlay: Underlay, options: &[&str], setup: Setup) -> Self {
        super::mounts::isolate_test();
        let router = Namespace::new("router");
        sysctl(
            &router,
            "ipv4/ip_forward=1 ipv6/conf/all/forwarding=1 ipv6/conf/default/accept_dad=0",
        );
        script(
            &router,
            "link add eth0 up type veth; addr add 10.78.0.9/32 dev eth0; addr add fd00:78::9/128 dev eth0; link set veth0 up",
        );
        let only_nodes = "table inet router { chain forward { type filter hook forward priority 0; policy drop; \
            ip saddr 10.79.0.0/16 ip daddr 10.79.0.0/16 accept; ip6 saddr fd00:79::/32 ip6 daddr fd00:79::/32 accept; }; }";
        router.inside(|| run("nft", &[only_nodes]));
        let setup = setup.listening_at(Ipv4Addr::new(10, 78, 0, 9));
        let mut world = Self::start(router, &setup, Ground::Router);
        let [ipv4, ipv6] = POD_CIDRS;
        world.berthctl(&format!(
            "vswitch create pods --zone {ZONE} --cidr {ipv4} --ipv6-cidr {ipv6} --cooling 1s"
        ));
        for number in 1..=nodes {
            let own = format!("fd00:79:{number}::2,10.79.{number}.2");
            let mut all = [&["--overlay", "vxlan"], options].concat();
            if underlay == Underlay::Ipv6 {
                all.extend(["--node-ip", &own]);
            }
            world.join_with_keys(machine(&world.outside, number), "--warm-target 4", &all);
        }
        world
    }

    /// One more node, whose pods use the overlay and masquerade.
    pub fn join_overlay(&mut self, machine: Namespace, options: &[&str]) {
        self.join_with_keys(machine, "", options);
    }

    fn join_with_keys(&mut self, machine: Namespace, flags: &str, options: &[&str]) {
        self.join(machine, flags, options);
        let node = self.nodes.last_mut().expect("it has joined");
        node.keys = json!({"mode": "overlay", "ipMasq": true});
    }
}

/// A machine on a link of its own to the router, whose end is "portN".
pub fn machine(router: &Namespace, number: u8) -> Namespace {
    let (host, port) = (Namespace::new("node"), format!("port{number}"));
    sysctl(&host, "ipv6/conf/default/accept_dad=0");
    ip(
        router,
        &format!(
            "link add {port} type veth peer name eth0 netns {}",
            host.name()
        ),
    );
    for (side, link, last) in [(router, port.as_str(), 1), (&host, "eth0", 2)] {
        script(
            side,
            &format!(
                "addr add 10.79.{number}.{last}/24 dev {link}; addr add fd00:79:{number}::{last}/64 dev {link}; link set {link} up"
            ),
        );
    }
    script(
        &host,
        &format!(
            "route add default via 10.79.{number}.1; route add default via fd00:79:{number}::1"
        ),
    );
    host
}

/// Lines for `ip`, with semicolons between them.
pub fn script(host: &Namespace, lines: &str) {
    lines.split(';').for_each(|line| drop(ip(host, line)));
}

/// Words like "ipv4/ip_forward=1", below /proc/sys/net.
pub fn sysctl(host: &Namespace, settings: &str) {
    host.inside(|| {
        for (path, value) in settings.split(' ').filter_map(|word| word.split_once('=')) {
            std::fs::write(format!("/proc/sys/net/{path}"), value).expect("root may set it");
        }
    });
}

/// Machines `first` and the next, joined by hand: a VXLAN device, one route for the other's subnet, a Service, and the strict reverse-path
/// filter of Berth's nodes. `as_flannel` adds Flannel's bridge and its rules. Returns each node, its pod, and the pod's address.
pub fn plain_vxlan(
    router: &Namespace,
    first: u8,
    as_flannel: bool,
) -> [(Namespace, Namespace, IpAddr); 2] {
    [(first, first + 1), (first + 1, first)].map(|(own, other)| {
        let (node, pod) = (machine(router, own), Namespace::new("pod"));
        sysctl(&node, "ipv4/ip_forward=1 ipv4/conf/all/rp_filter=1");
        script(&node, &format!(
            "link add tunnel address 02:00:00:00:00:0{own} mtu 1450 up type vxlan id 1 local 10.79.{own}.2 dstport 8472 nolearning; \
             neigh add 10.244.{other}.0 lladdr 02:00:00:00:00:0{other} dev tunnel; addr add 10.244.{own}.0/32 dev tunnel; \
             route add 10.244.{other}.0/24 via 10.244.{other}.0 dev tunnel onlink; \
             link add pod mtu 1450 up type veth peer name eth0 mtu 1450 netns {}", pod.name()
        ));
        let fdb = format!("fdb add 02:00:00:00:00:0{other} dev tunnel dst 10.79.{other}.2");
        node.inside(|| run("bridge", &Vec::from_iter(fdb.split(' '))));
        let mut rules = service_rules(([172, 16, 0, 1], 80).into(), [10, 78, 0, 9].into(), false);
        if as_flannel {
            script(&node, "link add cni0 up type bridge; link set pod master cni0");
            rules += "; table ip flannel { chain forward { type filter hook forward priority 0; ip saddr 10.244.0.0/16 accept; \
                ip daddr 10.244.0.0/16 accept; }; chain source { type nat hook postrouting priority 100; \
                ip saddr 10.244.0.0/16 ip daddr != 10.244.0.0/16 masquerade; }; }";
        }
        node.inside(|| run("nft", &[&rules]));
        ip(&node, &format!("addr add 10.244.{own}.1/24 dev {}", if as_flannel { "cni0" } else { "pod" }));
        script(&pod, &format!("addr add 10.244.{own}.2/24 dev eth0; link set eth0 up; route add default via 10.244.{own}.1"));
        (node, pod, [10, 244, own, 2].into())
    })
}
