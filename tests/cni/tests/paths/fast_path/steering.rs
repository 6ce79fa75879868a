//! Nodes that lead packets into a tunnel. Here the tunnel leads nowhere, so whatever arrives was sent in clear.

use std::io::Write;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::berthctl::warnings;
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, script};
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::socket::retry_if_interrupted;
use rustix::process::Signal;

use super::life::exchange;
use super::with_v2;

/// Tailscale's rules, and IPsec to another site. Neither touches packets between pods, so the fast path must resume beside them.
const HARMLESS: &str = "rule add priority 5210 fwmark 0x80000/0xff0000 lookup main; rule add priority 5250 fwmark 0x80000/0xff0000 unreachable; \
    rule add priority 5270 lookup 52; route add 192.0.2.9 dev tunnel0 table 52; \
    xfrm policy add src 192.0.2.0/24 dst 198.51.100.0/24 dir out tmpl proto esp";

struct Site {
    pod: Running,
    far: Running,
    world: World,
}

impl Site {
    /// The first node's table 180 leads into the tunnel.
    fn new(world: World) -> Self {
        let world = with_v2(world);
        let host = &world.nodes[0].namespace;
        script(
            host,
            "link add tunnel0 up type veth peer name tunnel1; link set tunnel1 arp off up; route add default dev tunnel0 table 180",
        );
        script(host, HARMLESS);
        let [pod, far] = [(0, "pod"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
        world.nodes.iter().for_each(Node::wait_for_fast_path);
        Self { pod, far, world }
    }

    /// `command`: for `ip`. `cause`: what `berthctl check` must warn of. What fails the check is not among its warnings.
    fn obeys(&self, command: &str, cause: &str) {
        let (Self { pod, far, world }, node) = (self, &self.world.nodes[0]);
        let mut open = None;
        until("a connection is fast", || {
            let (client, _) = open.insert(connect(far, pod, (pod.addresses[0], PORT)));
            let shown = node.inspect();
            shown.contains(&format!("TCP {} ", client.local_addr().expect("bound")))
        });
        let open = open.expect("it was waited for");
        exchange(&open);
        node.agent.signal(Signal::STOP);
        ip(&node.namespace, command);
        // The control: the programs alone bypass the tunnel.
        exchange(&open);
        node.agent.signal(Signal::CONT);
        let is_reported = || {
            let all = world
                .outside
                .inside(|| warnings(&world.cluster.endpoints()));
            let words = ["node-1", "DataPathPaused", cause];
            all.iter()
                .any(|text| words.iter().all(|word| text.contains(word)))
        };
        until(cause, is_reported);
        let ends = [&open.0, &open.1];
        for mut end in ends {
            end.set_read_timeout(Some(Duration::from_millis(200)))
                .expect("a timeout");
            end.write_all(&[7]).expect("sent");
        }
        assert!(
            ends.iter()
                .any(|end| retry_if_interrupted(|| end.peek(&mut [0])).is_err()),
            "{command}"
        );
        ip(
            &node.namespace,
            &command
                .replace(" add ", " delete ")
                .replace("tmpl proto esp", ""),
        );
        until("the fast path resumes", || !is_reported());
        exchange(&open);
    }
}

/// Promise: the overlay sends nothing past a tunnel that appears later, by Talos' marks, a rule for its port, IPsec or a rule for the
/// pods. The node says why it is slower, and resumes afterwards with its connections.
#[test]
fn the_overlay_obeys() {
    with_vxlan(|| {
        let site = Site::new(World::overlay(2, Underlay::Ipv4, &[]));
        // The agent reads no table of this name, so only the routing rule tells it of the mark.
        site.world.nodes[0].nft(
            "table inet berth-talos { chain outgoing { type route hook output priority 0; meta mark & 0x60 == 0x20 accept; \
             ip daddr 10.79.2.2 meta mark set meta mark & 0xffffff9f | 0x40; }; }",
        );
        site.obeys(
            "rule add priority 32500 fwmark 0x40/0x60 lookup 180",
            "mark 0x40",
        );
        site.obeys(
            "rule add priority 9000 ipproto udp dport 4789 lookup 180",
            "mark 0x0",
        );
        site.obeys("xfrm policy add src 10.79.1.2 dst 10.79.2.2 proto udp dport 4789 dir out tmpl proto esp", "IPsec");
        site.obeys(
            "xfrm policy add src 10.79.2.2 dst 10.79.1.2 dir in tmpl proto esp",
            "IPsec",
        );
        site.obeys(
            "rule add priority 101 iif vxlan.berth blackhole",
            "rule 101",
        );
        site.obeys(
            &format!(
                "rule add priority 100 to {} lookup 180",
                site.far.addresses[0]
            ),
            "rule 100",
        );
    });
}

/// Promise: the same holds for routed pods and a route, and for shared pods and a rule or IPsec.
#[test]
fn pods_without_vxlan_obey() {
    let site = Site::new(World::routed(2));
    site.obeys(
        &format!("route add {} dev tunnel0", site.far.addresses[0]),
        "through tunnel0",
    );
    let site = Site::new(World::in_vpc(&["--mode shared"; 2]));
    let (pod, far) = (site.pod.addresses[0], site.far.addresses[0]);
    site.obeys(
        &format!("rule add priority 100 from {pod} lookup 180"),
        "rule 100",
    );
    site.obeys(
        &format!("xfrm policy add src {far} dst {pod} dir fwd tmpl proto esp"),
        "IPsec",
    );
    site.obeys(
        &format!("xfrm policy add src 0.0.0.0/0 dst {far} dir out tmpl proto esp"),
        "IPsec",
    );
}
