//! What others set on a node's links and routes while a connection is open. The kernel's counters show which way its packets take.

use std::io::{Read, Write};
use std::net::TcpStream;

use berth_cni_tests::admin::{PATIENCE, until};
use berth_cni_tests::paths::bpf::{has_tcx, kernel_is_at_least};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;

use super::with_v2;

/// Of one measurement. The agents' probes pass the driver too, but are fewer.
const ROUNDS: u64 = 20;
const FUNCTIONS: &str = r#"
    filter() { tc qdisc replace dev $1 clsact; tc filter add dev $1 $2 priority $3 protocol ip u32 match u32 0 0 classid 1:1; }
    unfilter() { tc filter delete dev $1 $2 priority $3; }
    shape() { tc qdisc add dev $1 root tbf rate 1gbit burst 1m limit 1m; }
    foreign() { python3 -c "$FOREIGN" "$@"; }
"#;

// Each line: the way that packets must take | a setting | how it is undone.
const IN_OVERLAY: &str = "\
    fast | shape eth0 | tc qdisc delete dev eth0 root
    fast | ip route change default via 10.79.1.1 mtu 1500 | true
    driver | ip route change default via 10.79.1.1 mtu 1400 | ip route change default via 10.79.1.1
    driver | ip route add 10.79.2.2 via 10.79.1.1 hoplimit 9 | ip route delete 10.79.2.2
    driver | filter eth0 ingress 50000 | unfilter eth0 ingress 50000
    driver | filter vxlan.berth egress 98 | unfilter vxlan.berth egress 98
    driver | shape vxlan.berth | tc qdisc delete dev vxlan.berth root
    driver | ip link set vxlan.berth type vxlan ttl 9 | ip link set vxlan.berth type vxlan ttl auto
    driver | ip link set vxlan.berth type vxlan tos inherit | ip link set vxlan.berth type vxlan tos 0
    driver | ip link set vxlan.berth type vxlan df set | ip link set vxlan.berth type vxlan df unset
    driver | ip link set vxlan.berth gso_max_segs 1 | ip link set vxlan.berth gso_max_segs 65535
    driver | sysctl net.ipv4.ip_default_ttl=9; ip rule add lookup 9 | sysctl net.ipv4.ip_default_ttl=64; ip rule delete lookup 9
    stack | filter vxlan.berth ingress 200 | unfilter vxlan.berth ingress 200
    stack | filter $VETH ingress 200 | unfilter $VETH ingress 200
    stack | filter $VETH egress 1 | unfilter $VETH egress 1
    stack | shape $VETH | tc qdisc delete dev $VETH root";
/// No notification tells of tcx programs, so these lines touch the link to save the wait for the upkeep.
const WITH_TCX: &str = "\
    fast | tc qdisc add dev eth0 ingress; tc qdisc add dev vxlan.berth clsact | tc qdisc delete dev eth0 ingress
    fast | foreign eth0 tcx-out on; filter eth0 egress 1 | foreign eth0 tcx-out off; unfilter eth0 egress 1
    driver | foreign eth0 tcx-in on; ip link set eth0 alias a | foreign eth0 tcx-in off; ip link set eth0 alias b
    driver | foreign vxlan.berth xdpgeneric on | foreign vxlan.berth xdpgeneric off
    driver | foreign vxlan.berth checksums off | foreign vxlan.berth checksums on
    stack | nsenter --net=$POD python3 -c \"$FOREIGN\" eth0 xdp on | nsenter --net=$POD ip link set eth0 xdp off";

/// Before Linux 5.13 no way is faster.
fn through_driver() -> &'static str {
    if kernel_is_at_least(5, 13) {
        "driver"
    } else {
        "fast"
    }
}

struct Site {
    open: (TcpStream, TcpStream),
    pod: Running,
    far: Running,
    world: World,
}

impl Site {
    fn new(world: World) -> Self {
        let world = with_v2(world);
        let [pod, far] = [(0, "pod"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        let open = connect(&pod, &far, (far.addresses[0], PORT));
        Self {
            open,
            pod,
            far,
            world,
        }
    }

    /// On the first node.
    fn shell(&self, line: &str) {
        let node = &self.world.nodes[0];
        let route = ip(
            &node.namespace,
            &format!("route get {}", self.pod.addresses[0]),
        );
        let veth = route.split(' ').nth(2).expect("a link");
        let words: [&str; _] = [
            &format!("VETH={veth}"),
            &format!("FAR={}", self.far.addresses[0]),
            &format!("POD=/run/netns/{}", self.pod.name()),
            &format!("PINS={}", node.bpf.folder().display()),
            concat!("FOREIGN=", include_str!("foreign.py")),
            "sh",
            "-ec",
            &format!("{FUNCTIONS}{line}"),
        ];
        node.namespace.inside(|| run("env", &words));
    }

    /// The packets that the first node's stack has forwarded, and those that its VXLAN driver has sent.
    fn counters(&self) -> [u64; 2] {
        let count = |file: &str, start: &str, column| {
            let text = std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).ok()?;
            let line = text.lines().rfind(|line| line.starts_with(start))?;
            line.split_whitespace().nth(column)?.parse().ok()
        };
        let both = || [count("snmp", "Ip:", 6), count("dev", "vxlan.berth:", 10)];
        self.world.nodes[0]
            .namespace
            .inside(both)
            .map(Option::unwrap_or_default)
    }

    fn way(&self) -> &'static str {
        let [forwarded, wrapped] = self.counters();
        let (client, server) = &self.open;
        for _ in 0..ROUNDS {
            for (mut sender, mut receiver) in [(client, server), (server, client)] {
                receiver
                    .set_read_timeout(Some(PATIENCE))
                    .expect("a timeout");
                sender.write_all(&[7; 1_000]).expect("sent");
                receiver
                    .read_exact(&mut [0; 1_000])
                    .expect("the connection lives");
            }
        }
        let after = self.counters();
        match (after[0] - forwarded, after[1] - wrapped) {
            (ROUNDS.., _) => "stack",
            (0, ROUNDS..) => through_driver(),
            (0, 0) => "fast",
            _ => "changing",
        }
    }

    /// Sooner done than the wait for the upkeep, which takes the old connection back.
    fn reopen(&mut self) {
        until("a new connection is fast", || {
            self.open = connect(&self.pod, &self.far, (self.far.addresses[0], PORT));
            self.way() == "fast"
        });
    }

    fn obeys(&mut self, table: &str) {
        self.reopen();
        for line in table.lines() {
            let [mut way, set, undo] = Vec::from_iter(line.trim().split(" | "))[..] else {
                panic!("{line}");
            };
            if !has_tcx() && set.contains("vxlan.berth egress") {
                way = "stack";
            }
            self.shell(set);
            if way == "fast" {
                // So the agent has looked at the node since.
                self.obeys("stack | shape $VETH | tc qdisc delete dev $VETH root");
            } else if way == "driver" {
                way = through_driver();
            }
            until(line, || self.way() == way);
            self.shell(undo);
            if way == "stack" {
                self.reopen();
            }
            until(undo, || self.way() == "fast");
        }
    }

    /// Until the open connection's large packets have brought the pod an ICMP error with this MTU.
    fn learns_mtu(&self, mtu: u32) {
        let mut client = &self.open.0;
        let mut server = &self.open.1;
        let far = client.peer_addr().expect("connected").ip();
        until("the pod has learned the MTU", || {
            client.write_all(&[7; 4_000]).expect("sent");
            server.read_exact(&mut [0; 4_000]).expect("received");
            ip(&self.pod, &format!("route get {far}")).contains(&format!("mtu {mtu}"))
        });
    }
}

/// Promise: an open connection passes as much of the kernel as a new setting needs, and the speed returns without it (control).
#[test]
fn the_overlay_leaves_to_the_kernel_what_a_setting_needs() {
    with_vxlan(|| {
        let mut site = Site::new(World::overlay(2, Underlay::Ipv4, &[]));
        if has_tcx() {
            site.obeys(WITH_TCX);
        }
        site.obeys(IN_OVERLAY);
        site.shell("ip route add $FAR via 10.79.2.2 dev vxlan.berth onlink mtu 1300 table 97000");
        site.learns_mtu(1_300);
        // The kernel tells only IPv6 senders of the MTU on the way to a node.
        site.open = connect(&site.pod, &site.far, (site.far.addresses[1], PORT));
        until("it is fast", || {
            site.world.nodes[0].carries_fast(&site.open)
        });
        site.shell("ip route change default via 10.79.1.1 mtu 1400");
        site.learns_mtu(1_350);
    });
}

/// Promise: the same holds without a tunnel, where a smaller MTU of a link or a route costs no speed.
#[test]
fn routed_pods_obey_filters_and_mtus() {
    let mut site = Site::new(World::routed(2));
    site.obeys("stack | filter eth0 ingress 200 | unfilter eth0 ingress 200");
    let other = addresses(&site.world.nodes[1].namespace)[0];
    site.obeys(&format!(
        "stack | ip route add $FAR via {other} | ip route delete $FAR"
    ));
    site.shell("shape $VETH");
    until("it is shaped", || site.way() == "stack");
    site.shell("tc qdisc delete dev $VETH root");
    until("the same connection is fast again", || site.way() == "fast");
    site.shell("ip link set eth0 mtu 1400");
    site.learns_mtu(1_400);
    site.shell("ip route add $FAR dev eth0 mtu 1300");
    site.learns_mtu(1_300);
    until("it is fast", || site.way() == "fast");
}
