//! Other programs' netfilter rules hold for every packet, and cost no more speed than they must.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use berth_cni_tests::admin::{until, until_within};
use berth_cni_tests::berthctl::warnings;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;
use rustix::process::Signal;

use super::life::exchange;
use super::with_v2;

const DRIVER: &str = "the overlay's VXLAN headers";

/// The rules are on the server's node.
struct Site {
    server: Running,
    client: Running,
    world: World,
}

impl Site {
    fn new() -> Self {
        let world = with_v2(World::overlay(2, Underlay::Ipv4, &[]));
        let server = world.nodes[0].run("server");
        let client = world.nodes[1].run("client");
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        Self {
            server,
            client,
            world,
        }
    }

    fn node(&self) -> &Node {
        &self.world.nodes[0]
    }

    fn shell(&self, line: &str) -> String {
        self.node().namespace.inside(|| run("sh", &["-ec", line]))
    }

    fn connect(&self) -> (TcpStream, TcpStream) {
        connect(&self.client, &self.server, (self.server.addresses[0], PORT))
    }

    fn is_fast(&self, client: &TcpStream) -> bool {
        self.node()
            .inspect()
            .contains(&format!("TCP {} ", client.local_addr().expect("bound")))
    }

    fn fast_connection(&self) -> (TcpStream, TcpStream) {
        let mut open = None;
        until("a connection is fast", || {
            self.is_fast(&open.insert(self.connect()).0)
        });
        open.expect("it was waited for")
    }

    fn wait_for_exceptions(&self, expected: &[&str]) {
        // After a slow read the agent pauses for minutes.
        until_within(
            Duration::from_secs(360),
            &format!("only {expected:?} are left to the kernel"),
            || self.node().exceptions() == expected,
        );
    }

    /// The agent publishes it after the handover.
    fn wait_for_warning(&self, words: &str) {
        until(words, || {
            let all = self
                .world
                .outside
                .inside(|| warnings(&self.world.cluster.endpoints()));
            all.iter().any(|text| text.contains(words))
        });
    }

    /// Replaces the last one.
    fn guard(&self, hook: &str, rule: &str) {
        self.node().nft(&format!(
            "add table inet guard; delete table inet guard; table inet guard {{ chain rules {{ type filter hook {hook} priority -5; {rule}; }}; }}"
        ));
    }

    /// `rule` drops the server's answer on an open connection, which lives on afterwards.
    fn stops_an_answer(&self, program: &str, rule: &str, exception: &str) {
        let (mut client, mut server) = self.fast_connection();
        let mut answer = [b'x'; 300];
        client
            .set_read_timeout(Some(berth_cni_tests::admin::PATIENCE))
            .expect("a timeout");
        self.node().agent.signal(Signal::STOP);
        self.shell(&format!("{program} -w -I {rule} -j DROP"));
        server.write_all(&answer).expect("sent");
        client
            .read_exact(&mut answer)
            .expect("the control: the programs alone bypass the rule");
        self.node().agent.signal(Signal::CONT);
        self.wait_for_exceptions(&[exception]);
        until("the connection has left the fast path", || {
            exception == DRIVER || !self.is_fast(&client)
        });
        server.write_all(&answer).expect("sent");
        until(rule, || {
            !self
                .shell(&format!("{program}-save -c | grep -e '-j DROP'"))
                .starts_with("[0:")
        });
        client.set_nonblocking(true).expect("a socket");
        assert!(client.read(&mut answer).is_err(), "{rule}");
        client.set_nonblocking(false).expect("a socket");
        self.shell(&format!("{program} -w -D {rule} -j DROP"));
        client
            .read_exact(&mut answer)
            .expect("the connection lives");
        self.wait_for_exceptions(&[]);
    }
}

/// Promise: a later rule holds for open connections, for answers, by content and for the tunnel, and the speed returns without it.
#[test]
fn later_rules_hold() {
    with_vxlan(|| {
        let site = Site::new();
        let server = site.server.addresses[0];
        let tcp = "TCP packets of 10.88.0.0/22";
        site.stops_an_answer(
            "iptables-nft",
            &format!("FORWARD -p tcp --sport {PORT}"),
            &format!("{tcp} on port {PORT}"),
        );
        site.stops_an_answer(
            "iptables-nft",
            "FORWARD -p tcp -m conntrack --ctdir REPLY -m length --length 300:400",
            tcp,
        );
        site.stops_an_answer("iptables-nft", "OUTPUT -p udp --dport 4789", DRIVER);
        site.stops_an_answer(
            "iptables-legacy",
            &format!("FORWARD -s {server} -p tcp -m string --algo bm --string xxxx"),
            &format!("TCP packets of {server}/32"),
        );
        // It sees only the SYN-ACK.
        site.guard(
            "forward",
            &format!("ip saddr {server} tcp flags syn tcp option maxseg size set 900"),
        );
        site.wait_for_warning(
            "chain rules of the nftables table inet guard may apply `tcp option set`",
        );
        let open = site.connect();
        let sockets = site.client.inside(|| run("ss", &["-ti"]));
        assert!(sockets.contains(" mss:888 "), "{sockets}");
        site.guard("forward", "counter");
        until("the open connection becomes fast", || {
            exchange(&open);
            site.is_fast(&open.0)
        });
    });
}

/// Promise: common programs' rules cost nothing, and other rules only what they name (control).
#[test]
fn ordinary_rules_cost_nothing() {
    with_vxlan(|| {
        let site = Site::new();
        site.shell(
            "ipset create cluster-ips hash:ip; ipset add cluster-ips 10.96.0.1
             ipset create frontends hash:ip,port; ipset add frontends 203.0.113.1,80
             ip6tables-nft -A FORWARD -m rt --rt-type 0 -j DROP",
        );
        for program in ["iptables-nft-restore", "iptables-legacy-restore -w"] {
            site.shell(&format!(
                "{program} <<'END'\n{}END",
                include_str!("ordinary.iptables")
            ));
        }
        site.shell(&format!(
            "nft -f - <<'END'\n{}END",
            include_str!("ordinary.nft")
        ));
        for (hook, rule, exception) in [
            (
                "forward",
                "ip saddr { 10.88.1.0/25, 11.0.0.0/8 } udp dport 9 log",
                "UDP packets of 10.88.1.0/25 on port 9",
            ),
            (
                "forward",
                "meta l4proto . ip daddr vmap { tcp . 10.88.1.1 : drop }",
                "TCP packets of 10.88.1.1/32",
            ),
            (
                "forward",
                "ip daddr . tcp dport { 10.88.2.0/24 . 7 } drop",
                "TCP packets of 10.88.2.0/24 on port 7",
            ),
            (
                "prerouting",
                "ip daddr 10.88.2.0/23 tcp sport > 65534 meta mark set 1",
                "TCP packets of 10.88.2.0/23 on port 65535",
            ),
            (
                "forward",
                "ip protocol tcp ct state new ct count over 9 drop",
                "TCP packets of 10.88.0.0/22",
            ),
            (
                "postrouting",
                "oif vxlan.berth icmp type echo-reply ip ttl set 9",
                "pings of 10.88.0.0/22",
            ),
            ("ingress device eth0", "udp length 999 drop", DRIVER),
        ] {
            site.guard(hook, rule);
            site.wait_for_exceptions(&[exception]);
        }
        site.guard("forward", "counter");
        site.wait_for_exceptions(&[]);
        exchange(&site.fast_connection());
        site.shell("iptables-nft -t nat -A OUTPUT -d 10.79.2.2 -j DNAT --to-destination 10.79.2.3");
        site.wait_for_exceptions(&[DRIVER]);
    });
}
