//! Nodes in networks of their own, behind a router that forwards only the nodes' addresses.

use std::net::Ipv4Addr;

use berth_testkit::namespace::Namespace;
use berth_testkit::process::Setup;
use berth_testkit::shell::run;
use serde_json::json;

use super::kube_proxy::KubeProxy;
use super::{Ground, POD_CIDRS, World, ZONE, ip};

/// See [`World::join_as_installed`].
pub const DEFAULT_OPTIONS: &[&str] = &["--data-path=auto", "--flows=true"];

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

    /// One more node on the link of [`Self::routed`], with the real kube-proxy and the chart's overlay and NetworkPolicies.
    /// [`DEFAULT_OPTIONS`] complete the chart's defaults.
    pub fn join_as_installed(&mut self, options: &[&str]) -> KubeProxy {
        let number = self.nodes.len() as u8 + 1;
        let host = self.machine_on_link(number);
        let proxy = KubeProxy::with_defaults(&host, &format!("node-{number}"));
        let always = ["--overlay=vxlan", "--network-policy=enforce"];
        self.join_overlay(host, &[&always, options].concat());
        proxy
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
