//! Pods keep their addresses beside other programs' NAT, and Berth leaves others' packets alone.

use std::net::{SocketAddr, UdpSocket};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::kube_proxy::{Frontend, ProxyMode};
use berth_cni_tests::paths::office::{LAN_RANGE, node_number, on_lan};
use berth_cni_tests::paths::overlay::{script, sysctl};
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{POD_CIDRS, addresses, variants};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::repetitions;
use berth_testkit::shell::run;
use serde_json::json;

use super::routes::{
    UDP, create_vswitch, join, office, route_through, run_in, socket, wait_for_source,
    wait_until_seen,
};
use crate::fast_path::close_stack;
use crate::faults::is_reported;
use crate::policy::services;

fn modes() -> &'static [&'static str] {
    repetitions(&["vxlan"], &["vxlan", "direct", "routed"])
}

fn masquerade_with(program: &str, host: &Namespace) {
    let rule = Vec::from_iter("-w -t nat -A POSTROUTING -o eth0 -j MASQUERADE".split(' '));
    host.inside(|| run(program, &rule));
}

fn site_table(kind: &str, priority: i32, rules: &str) -> String {
    format!(
        "add table inet site; delete table inet site; \
         table inet site {{ chain out {{ type {kind} hook postrouting priority {priority}; {rules}; }}; }}"
    )
}

/// Promise: an announced pod keeps its address through a Service and beside others' masquerading, while hairpins, host ports and node
/// ports work. With `masquerade: false` only kube-proxy is overruled (control), until the destination is exempt. V2 stays fast.
#[test]
pub fn the_outside_sees_the_pod_whatever_masquerades() {
    with_vxlan(|| {
        for mode in modes() {
            let world = office(mode, 1);
            create_vswitch(&world, LAN_RANGE, "--announce link");
            world.berthctl("vswitch set pods --masquerade false");
            route_through(&world, POD_CIDRS, 0);
            let node = &world.nodes[0];
            let far = world.far();
            let own = addresses(&node.namespace);
            let keys = json!({"ipam": {"vswitch": "office"}, "runtimeConfig": {"portMappings": [{"hostPort": 8001, "containerPort": PORT}]}});
            let sip = node.run_with(Pod::new("sip"), &keys);
            let web = run_in(node, "pods", "web");
            let service = |family: usize, port| SocketAddr::new(services()[family].ip(), port);
            let frontends = [0, 1].into_iter().flat_map(|family| {
                [
                    (service(family, 1), addresses(far)[family]),
                    (service(family, 2), sip.addresses[family]),
                    ((own[family], 30_001).into(), sip.addresses[family]),
                ]
            });
            let frontends = frontends.map(|(address, backend)| Frontend {
                address,
                backend,
                is_masqueraded: true,
            });
            node.install_kube_proxy(ProxyMode::Nat, &Vec::from_iter(frontends));
            for family in [0, 1] {
                assert_eq!(talk(&web, far, service(family, 1)), web.addresses[family]);
            }

            node.nft(&site_table("nat", -150, "oifname eth0 masquerade"));
            masquerade_with("iptables-nft", &node.namespace);
            masquerade_with("ip6tables-nft", &node.namespace);
            wait_until_seen(&sip, far, &sip);
            for family in [0, 1] {
                assert_eq!(talk(&sip, far, service(family, 1)), sip.addresses[family]);
                talk(&sip, &sip, service(family, 2));
                for port in [8001, 30_001] {
                    talk(&sip, &sip, (own[family], port));
                    talk(far, &sip, (own[family], port));
                }
            }
            let [sender, receiver] = [&web, far].map(|host| socket(host, 0, UDP));
            wait_for_source(&sender, &receiver, 1, own[0]);
            world.berthctl("vswitch set pods --masquerade-exempt 203.0.113.0/24");
            wait_for_source(&sender, &receiver, 1, web.addresses[0]);
            if all_nodes_have_v2() {
                node.wait_for_fast_path();
                close_stack(node, "");
                talk(&sip, &web, (web.addresses[0], PORT));
            }
        }
    });
}

/// Promise: `check` and `explain` name a rule that changes a pod's source, until it is gone. They name none that Berth overrules, or that
/// concerns other packets (control).
#[test]
fn a_rule_that_hides_the_pod_is_named() {
    let world = office("routed", 1);
    create_vswitch(&world, LAN_RANGE, "--announce link");
    world.berthctl("vswitch set pods --masquerade false");
    let node = &world.nodes[0];
    let far = world.far();
    let sip = run_in(node, "office", "sip");
    let web = run_in(node, "pods", "web");
    let explains = |pod: &str, words: &str| {
        world
            .berthctl(&format!("explain shop/{pod}"))
            .to_string()
            .contains(words)
    };
    let is_fault = |words: &[&str]| is_reported(&world, &[&["SourceTranslated:"], words].concat());

    masquerade_with("iptables-nft", &node.namespace);
    let others =
        "ip saddr 172.17.0.0/16 masquerade; meta mark 0x40000 masquerade; oifname tun9 masquerade";
    node.nft(&site_table("nat", -199, others));
    wait_until_seen(&sip, far, &sip);
    until("the rule for the private subnet is named", || {
        talk(&web, far, (addresses(far)[0], PORT));
        explains("web", "chain POSTROUTING of the nftables table ip nat")
    });
    assert!(!is_fault(&[]));
    assert!(explains("sip", "see the pod's own address"));

    // Only a packet shows that the first rule applies, and no packet is sent for the second.
    node.nft(&site_table("nat", -199, "ip6 hoplimit > 1 masquerade"));
    node.nft(&format!(
        "add chain inet site raw {{ type filter hook prerouting priority -300; }}; \
         add rule inet site raw ip saddr {} notrack ip saddr set 192.168.50.99",
        sip.addresses[0]
    ));
    until("both rules are named", || {
        talk(&sip, far, (addresses(far)[1], PORT));
        is_fault(&[
            LAN_RANGE[0],
            "handle 4 in chain raw of the nftables table inet site",
        ]) && is_fault(&[LAN_RANGE[1], "to 2001:db8:113::2", "handle 2 in chain out"])
    });
    assert!(!explains("sip", "see the pod's own address"));

    node.nft(&site_table(
        "nat",
        -199,
        "ip daddr 198.18.0.0/24 masquerade comment \"berth-allow\"",
    ));
    until("only a note is left", || {
        !is_fault(&[]) && explains("sip", "Its comment allows that")
    });
}

/// Makes the host's `eth0` a bridge with `br_netfilter`, and returns a guest on it.
fn bridged_guest(host: &Namespace, number: u8) -> Namespace {
    let guest = Namespace::new("guest");
    sysctl(&guest, "ipv6/conf/default/accept_dad=0");
    script(
        host,
        &format!(
            "addr flush dev eth0; link set eth0 down; link set eth0 name port; \
         link add eth0 address 02:00:00:00:50:{number:02x} type bridge mcast_snooping 0 nf_call_iptables 1 nf_call_ip6tables 1; \
         link set port master eth0 up; link add tap master eth0 up type veth peer name eth0 netns {}",
            guest.name()
        ),
    );
    for (machine, [ipv4, ipv6]) in [(host, on_lan(number)), (&guest, on_lan(72))] {
        script(
            machine,
            &format!(
                "addr add {ipv4}/24 dev eth0; addr add {ipv6}/64 dev eth0 nodad; link set eth0 up; \
             route add default via 192.168.50.1; route add default via fd00:50::1"
            ),
        );
    }
    guest
}

/// Promise: a guest on a node's bridge keeps its address towards pods, its connections stay tracked, and it reaches other hosts in a pods'
/// range and on the tunnel's port. The node's own pod is masqueraded (control).
#[test]
fn a_bridged_guest_is_left_alone() {
    with_vxlan(|| {
        for mode in variants(["vxlan", "routed"]) {
            let mut world = office(mode, 1);
            create_vswitch(&world, LAN_RANGE, "--announce link");
            world.berthctl("vswitch create remote --zone cn-hangzhou-i --cidr 203.0.113.0/28 --exclude 203.0.113.2 --announce link");
            let host = world.lan_host("node", node_number(1));
            let guest = bridged_guest(&host, node_number(1));
            join(&mut world, mode, host);
            let node = &world.nodes[1];
            for program in ["iptables", "ip6tables"] {
                node.namespace
                    .inside(|| run(program, &["-P", "FORWARD", "ACCEPT"]));
            }
            node.nft("add rule inet proxy forward iifname eth0 oifname eth0 meta l4proto { tcp, udp } ct state untracked drop");
            route_through(&world, POD_CIDRS, 0);
            let sip = run_in(&world.nodes[0], "office", "sip");
            let db = run_in(&world.nodes[0], "pods", "db");
            let web = run_in(node, "pods", "web");
            wait_until_seen(&web, &sip, &web);
            wait_until_seen(&web, &guest, &node.namespace);
            for other in [&sip, &db, world.far()] {
                wait_until_seen(&guest, other, &guest);
            }
            wait_until_seen(&sip, &guest, &sip);
            for (family, address) in addresses(world.far()).into_iter().enumerate() {
                let tunnel = world
                    .far()
                    .inside(|| UdpSocket::bind((address, 4789)))
                    .expect("a port");
                tunnel.set_nonblocking(true).expect("a socket");
                let sender = socket(&guest, family, UDP);
                until("the guest's VXLAN passes", || {
                    sender
                        .send_to(&[8, 0, 0, 0, 0, 0, 98, 0], (address, 4789))
                        .expect("sent");
                    tunnel.recv(&mut [0; 8]).is_ok()
                });
            }
        }
    });
}
