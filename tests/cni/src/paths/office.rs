//! Overlay nodes on an office's LAN, its router, and a host behind that router.

use std::net::{IpAddr, Ipv4Addr};

use berth_testkit::namespace::Namespace;
use berth_testkit::process::Setup;
use berth_testkit::shell::run;

use super::bpf::OtherBuild;
use super::overlay::{script, sysctl};
use super::{Ground, POD_CIDRS, World, ZONE, ip};
use crate::lan::{self, Lan};

/// The router's number on the LAN.
pub const ROUTER: u8 = 1;
/// A range of the LAN for pods. It holds the hosts 128 to 191.
pub const LAN_RANGE: [&str; 2] = ["192.168.50.128/26", "fd00:50::80/122"];
/// The server's number for [`lan::cut`].
const SERVER: u8 = 9;

/// A host's addresses in 192.168.50.0/24 and fd00:50::/64. The last byte of both is its number.
pub fn on_lan(number: u8) -> [IpAddr; 2] {
    [
        [192, 168, 50, number].into(),
        [0xfd00, 0x50, 0, 0, 0, 0, 0, u16::from(number)].into(),
    ]
}

/// The number on the LAN of `world.nodes[at]`.
pub fn node_number(at: usize) -> u8 {
    11 + at as u8
}

fn plug(lan: &Lan, label: &str, number: u8) -> Namespace {
    let (host, [ipv4, ipv6]) = (lan.plug(label, number), on_lan(number));
    sysctl(
        &host,
        "ipv6/conf/default/accept_dad=0 ipv6/conf/eth0/accept_dad=0 ipv6/conf/eth0/keep_addr_on_down=1",
    );
    script(
        &host,
        &format!(
            "addr add {ipv4}/24 dev eth0; addr add {ipv6}/64 dev eth0 nodad; link set eth0 up"
        ),
    );
    host
}

fn far_host(router: &Namespace) -> Namespace {
    let far = Namespace::new("far");
    sysctl(&far, "ipv6/conf/default/accept_dad=0");
    script(
        router,
        &format!(
            "link add wan up type veth peer name eth0 netns {}; addr add 203.0.113.1/24 dev wan; \
             addr add 2001:db8:113::1/64 dev wan nodad",
            far.name()
        ),
    );
    script(
        &far,
        "addr add 203.0.113.2/24 dev eth0; addr add 2001:db8:113::2/64 dev eth0 nodad; link set eth0 up; \
         route add default via 203.0.113.1; route add default via 2001:db8:113::1",
    );
    far
}

impl World {
    /// `outside` is the router. It has no route to pods, and the server listens on its loopback. The nodes are set up as by the chart,
    /// and their agents get these options beside `--overlay`.
    pub fn office(nodes: u8, options: &[&str]) -> Self {
        Self::office_with(nodes, options, Setup::default(), None)
    }

    /// Like [`Self::office`], with other settings of the server, and possibly another build's agents.
    pub fn office_with(
        nodes: u8,
        options: &[&str],
        setup: Setup,
        other_build: Option<OtherBuild>,
    ) -> Self {
        super::mounts::isolate_test();
        let lan = Lan::new();
        let router = plug(&lan, "router", ROUTER);
        sysctl(&router, "ipv4/ip_forward=1 ipv6/conf/all/forwarding=1");
        // A new namespace inherits these from the machine.
        sysctl(
            &router,
            "ipv4/conf/all/rp_filter=0 ipv4/conf/eth0/rp_filter=0",
        );
        let server = Ipv4Addr::new(10, 78, 0, SERVER);
        ip(&router, &format!("addr add {server}/32 dev lo"));
        let far = far_host(&router);
        let setup = setup.listening_at(server);
        let mut world = Self::start(router, &setup, Ground::Office { lan, far });
        world.other_build = other_build;
        let [ipv4, ipv6] = POD_CIDRS;
        world.berthctl(&format!(
            "vswitch create pods --zone {ZONE} --cidr {ipv4} --ipv6-cidr {ipv6} --cooling 1s"
        ));
        for at in 0..usize::from(nodes) {
            let machine = world.lan_host("node", node_number(at));
            world.join_overlay(machine, &[&["--overlay", "vxlan"], options].concat());
        }
        world
    }

    fn office_parts(&self) -> (&Lan, &Namespace) {
        let Ground::Office { lan, far } = &self.ground else {
            panic!("this world is no office")
        };
        (lan, far)
    }

    /// The host behind the router: 203.0.113.2 and 2001:db8:113::2.
    pub fn far(&self) -> &Namespace {
        self.office_parts().1
    }

    /// The LAN's switch. Host N is on its link "portN".
    pub fn switch(&self) -> &Namespace {
        self.office_parts().0.switch()
    }

    /// One more host on the LAN, with default routes through the router.
    pub fn lan_host(&self, label: &str, number: u8) -> Namespace {
        let host = plug(self.office_parts().0, label, number);
        for router in on_lan(ROUTER) {
            ip(&host, &format!("route add default via {router}"));
        }
        host
    }

    /// The node loses the server, and nothing else.
    pub fn cut_off(&self, at: usize) {
        lan::cut(&self.nodes[at].namespace, SERVER);
    }

    /// Undoes [`Self::cut_off`].
    pub fn reconnect(&self, at: usize) {
        lan::mend(&self.nodes[at].namespace);
    }

    /// From now on the node gets only ARP, ND and packets for its own addresses, so it cannot hide a missing announcement.
    /// The switch drops the others, because the fast path would skip a filter on the node.
    pub fn stop_forwarding(&self, at: usize) {
        let number = node_number(at);
        let [ipv4, ipv6] = on_lan(number);
        let rules = format!(
            "table netdev stop{at} {{ chain out {{ type filter hook egress device port{number} priority 0; \
             icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept; ip daddr != {ipv4} drop; ip6 daddr != {ipv6} drop; }}; }}"
        );
        self.switch().inside(|| run("nft", &[&rules]));
    }

    /// Undoes [`Self::stop_forwarding`].
    pub fn resume_forwarding(&self, at: usize) {
        let rules = format!("delete table netdev stop{at}");
        self.switch().inside(|| run("nft", &[&rules]));
    }
}
