//! Other hosts and Services that want an announced address, and what only looks like them.

use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::ip;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::services::service;
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use berth_testkit::socket::retry_if_interrupted;
use berth_testkit_core::repetitions;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{MsgFlags, recv, sendto};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketType, eth, socket};

use super::link::{assert_talks, from, mac, office, start};
use crate::bad_input::assert_refused;
use crate::faults::is_reported;

const LAPTOP: &str = "02:00:00:00:00:77";

/// Broadcasts an ARP request for the pod's address: an announcement, or else a probe. Returns whether a probe's answer came.
fn arping(host: &Namespace, pod: &Running, claims: bool) -> bool {
    let IpAddr::V4(address) = pod.addresses[0] else {
        panic!("IPv4 comes first")
    };
    let target = address.octets();
    let sender = if claims { target } else { [0; 4] };
    host.inside(|| {
        let link = getifaddrs()
            .expect("the links")
            .filter(|found| found.interface_name == "eth0")
            .find_map(|found| found.address?.as_link_addr().copied())
            .expect("eth0");
        let own = link.addr().expect("a MAC");
        let request = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
        let mut frame = [
            &[0xff; 6][..],
            &own,
            &request,
            &own,
            &sender,
            &[0; 6],
            &target,
        ]
        .concat();
        let socket =
            socket(AddressFamily::PACKET, SocketType::RAW, Some(eth::ARP)).expect("a socket");
        set_socket_timeout(&socket, Timeout::Recv, Some(Duration::from_millis(500)))
            .expect("a timeout");
        sendto(socket.as_raw_fd(), &frame, &link, MsgFlags::empty()).expect("sent");
        while !claims
            && retry_if_interrupted(|| recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()))
                .is_ok()
        {
            if frame[..6] == own && frame[28..32] == target {
                return true;
            }
        }
        false
    })
}

/// From now on. A defence is an announcement without the gratuitous reply that follows each regular one.
fn count_defences<'a>(
    host: &'a Namespace,
    pod: &Running,
    node: &str,
) -> impl Fn() -> i64 + use<'a> {
    let own = format!(
        "arp saddr ether {node} arp saddr ip {0} arp daddr ip {0} arp operation",
        pod.addresses[0]
    );
    let rules = format!(
        "table arp t {{ chain c {{ type filter hook input priority 0; {own} request counter; {own} reply counter; }}; }}"
    );
    host.inside(|| run("nft", &[&rules]));
    move || {
        let shown = host.inside(|| run("nft", &["list table arp t"]));
        let counts = shown
            .split("packets ")
            .filter_map(|rest| rest.split(' ').next()?.parse().ok());
        let counts: Vec<i64> = counts.collect();
        counts[0] - counts[1]
    }
}

fn change_addresses(host: &Namespace, verb: &str, pod: &Running) {
    for address in &pod.addresses {
        ip(host, &format!("addr {verb} {address} dev eth0"));
    }
}

/// Promise: a newcomer's probes are answered. A host that takes the address silently is found, fought and named until it has gone.
/// Controls: another node and a router with proxy ARP are not named, and a node that is cut off answers no probe.
#[test]
fn an_address_is_defended() {
    with_vxlan(|| {
        let (world, pod) = office("");
        let node = &world.nodes[0];
        let newcomer = world.lan_host("newcomer", 20);
        until("its ARP probe is answered", || {
            arping(&newcomer, &pod, false)
        });
        sysctl(&newcomer, "ipv6/conf/eth0/accept_dad=1");
        ip(
            &newcomer,
            &format!("addr add {} dev eth0", pod.addresses[1]),
        );
        until("its DAD fails", || {
            ip(&newcomer, "addr").contains("dadfailed")
        });

        // Linux's own proxy ARP ignores probes. This host answers all of them, as other routers do.
        let proxy = world.lan_host("proxy", 21);
        let rules = "table arp t { chain c { type filter hook input priority 0; arp saddr ip != 0.0.0.0 drop; }; }";
        proxy.inside(|| run("nft", &[rules]));
        ip(&proxy, "route add local 192.168.50.0/24 dev lo");
        // The first host that counts would stay named.
        arping(&world.nodes[1].namespace, &pod, true);
        arping(&proxy, &pod, true);

        let laptop = world.lan_host("laptop", 22);
        ip(&laptop, &format!("link set eth0 address {LAPTOP}"));
        let defences = count_defences(&newcomer, &pod, &mac(node));
        change_addresses(&laptop, "add", &pod);
        for address in &pod.addresses {
            let words = format!("{LAPTOP} also uses {address}");
            until("the node finds it", || node.agent.log().contains(&words));
            until("it is reported", || {
                is_reported(&world, &["conflict", &words, "shop/db-0"])
            });
        }
        let log = node.agent.log();
        assert!(
            log.lines()
                .all(|line| !line.contains("also uses") || line.contains(LAPTOP)),
            "{log}"
        );
        until("the node defends it", || defences() > 0);
        change_addresses(&laptop, "del", &pod);
        assert_talks(world.far(), &pod);

        if repetitions(false, true) {
            until("the conflict ends", || !is_reported(&world, &["conflict"]));
            ip(&proxy, "link set eth0 down");
            world.cut_off(0);
            until("it falls silent", || !arping(&newcomer, &pod, false));
        }
    });
}

/// Promise: a switch that answers with a node's MAC holds no static pod back, whether or not the agent saw the address on that node.
/// Controls: another MAC does, and a Service that takes the address is reported while it exists.
#[test]
fn a_nodes_trace_is_no_conflict() {
    with_vxlan(|| {
        let (world, mut pod) = office("");
        let switch = world.switch();
        let shown = ip(switch, "-brief link show type bridge");
        let bridge = shown.split_whitespace().next().expect("a bridge");
        let address = pod.addresses[0];
        let answer_with = |mac: &str| {
            ip(
                switch,
                &format!("neigh replace {address} dev {bridge} lladdr {mac} nud permanent"),
            );
        };
        let laptop = world.lan_host("laptop", 22);
        ip(&laptop, &format!("link set eth0 address {LAPTOP}"));
        for port in [11, 22] {
            ip(
                switch,
                &format!("link set port{port} type bridge_slave proxy_arp_wifi on"),
            );
        }
        world.nodes[0].stop(&pod);
        answer_with(&mac(&world.nodes[0]));
        until("the switch answers", || arping(&laptop, &pod, false));
        let node = &world.nodes[1];
        pod = start(node, "second");
        node.stop(&pod);

        answer_with(LAPTOP);
        let answer = node.cni(&from("office"), |network| {
            network.add(&Pod::of("db-0", "third"))
        });
        assert_refused(answer, 104, &[LAPTOP, "keeps this static address"]);
        answer_with(&mac(&world.nodes[0]));
        assert_eq!(start(node, "fourth").addresses, pod.addresses);

        let mut balancer = service("web", 1);
        balancer.external_ips = vec![address.to_string()];
        let balancer = Report::Service(balancer);
        let kubernetes = Kubernetes::start(&world, vec![balancer.clone()]);
        until("it is reported", || {
            is_reported(&world, &["conflict", "Service shop/web", "shop/db-0"])
        });
        kubernetes.report([gone(balancer)]);
        until("the conflict ends", || !is_reported(&world, &["conflict"]));
    });
}
