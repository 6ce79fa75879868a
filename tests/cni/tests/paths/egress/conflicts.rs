//! Other hosts that answer for an egress claim's address.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::office::{LAN_RANGE, on_lan};
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::SetEgressClaimRequest;
use berth_testkit::process::Signal;

use super::failover::{answering, mac, router_uses};
use super::seen_as;
use crate::faults::is_reported;
use crate::outside::routes::office;
use crate::restore::start_until;

/// The printer's number on the LAN, which is in the vSwitch's range.
const PRINTER: u8 = 130;

fn names_for_each(world: &World, shared: &[IpAddr], words: &[&str]) -> bool {
    shared.iter().all(|address| {
        let address = address.to_string();
        is_reported(world, &[words, &["address conflict", &address]].concat())
    })
}

fn claim_printers_addresses(kubernetes: &Kubernetes, vswitch: &str) {
    let request = SetEgressClaimRequest {
        name: CLAIM.into(),
        vswitches: vec![vswitch.into()],
        addresses: on_lan(PRINTER).map(|address| address.to_string()).into(),
        spec: Some(spec()),
        ..SetEgressClaimRequest::default()
    };
    kubernetes.call(async |client| client.set_egress_claim(request).await);
}

/// Promise: a host that has the address keeps it, also when an agent restarts, and the claim and
/// `check` name that host. The claim starts by itself once the host is gone. A host that takes the
/// address later is named too, but the claim keeps the address, even through a failover.
#[test]
fn a_host_that_has_the_address_keeps_it() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        world.announce_on_link();
        let printer = world.lan_host("printer", PRINTER);
        let printers_mac = mac(&printer, "eth0");
        let shared = on_lan(PRINTER);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        claim_printers_addresses(&kubernetes, "public");
        let is_named = |world: &World| {
            kubernetes.egress().unready.contains(&printers_mac)
                && names_for_each(world, &shared, &[&printers_mac, CLAIM])
        };
        until("the printer is named", || is_named(&world));
        for at in 0..2 {
            world.nodes[at].agent.stop();
            start_until(&mut world, at, "session is open");
        }
        until("the printer is named again", || is_named(&world));
        assert_eq!(answering(&world, &shared), [0; 0]);
        for address in shared {
            talk(world.far(), &printer, (address, PORT));
        }

        ip(&printer, "link set eth0 down");
        kubernetes.wait_for_egress(&[]);
        let pod = kubernetes.run(&world, 0, "billing", SELECTED);
        assert_eq!(seen_as(&world, &pod), shared);
        until("the conflict ends", || !is_reported(&world, &["conflict"]));

        sysctl(&printer, "ipv4/conf/eth0/arp_notify=1");
        ip(&printer, "link set eth0 up");
        until("the printer is named as a newcomer", || {
            is_named(&world) && names_for_each(&world, &shared, &["The claim keeps"])
        });
        let first = answering(&world, &shared)[0];
        world.unplug(first);
        until("the stand-in announces both addresses", || {
            shared
                .iter()
                .all(|address| answering(&world, &[*address]).contains(&(1 - first)))
        });
    });
}

/// Promise: a restarted agent resumes its BGP routes although a host has taken the addresses in the
/// meantime. Control: it still withholds the addresses from a host that had them first.
#[test]
fn a_restart_resumes_only_the_routes_that_were_sent() {
    with_vxlan(|| {
        let mut world = office("vxlan", 1);
        let _router = world.announce_to_bird();
        let [ipv4, ipv6] = LAN_RANGE;
        world.berthctl(&format!(
            "vswitch create lan --zone public --cidr {ipv4} --ipv6-cidr {ipv6} --announce bgp"
        ));
        let printer = world.lan_host("printer", PRINTER);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        claim_printers_addresses(&kubernetes, "lan");
        let wait_for = |words| until(words, || kubernetes.egress().unready.contains(words));
        let withheld = "so Berth does not announce it";
        wait_for(withheld);
        world.nodes[0].agent.stop();
        start_until(&mut world, 0, withheld);

        ip(&printer, "link set eth0 down");
        kubernetes.announcer(&world);
        world.nodes[0].agent.stop();
        ip(&printer, "link set eth0 up");
        start_until(&mut world, 0, "session is open");
        wait_for("The claim keeps");
    });
}

/// Promise: an agent that stops asks a stand-in to take over, and withdraws the address only if
/// another announcer answers. A removed node that still answers is named, the announcer keeps the
/// address, and the printed remedy helps. Control: a listed announcer that has answered for just as
/// long is no conflict.
#[test]
fn a_former_announcer_withdraws_or_is_named() {
    with_vxlan(|| {
        let mut world = office("vxlan", 3);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let first = kubernetes.announcer(&world);
        let names = kubernetes.egress().announcers;
        let [second, third] = [1, 2].map(|rank| {
            let found = (0..3).find(|at| names[rank] == format!("node-{}", at + 1));
            found.expect("a node")
        });
        let pod = kubernetes.run(&world, first, "billing", SELECTED);
        assert_eq!(seen_as(&world, &pod), shared);
        let macs = [0, 1, 2].map(|at| mac(&world.nodes[at].namespace, "eth0"));
        let remedy = |address: &IpAddr| format!("neigh del proxy {address} dev eth0");
        let silence = |world: &World, at: usize| {
            for address in &shared {
                ip(&world.nodes[at].namespace, &remedy(address));
            }
        };
        let wait_for_answers = |world: &World, at: usize| {
            until("the node answers for both addresses", || {
                shared
                    .iter()
                    .all(|address| answering(world, &[*address]).contains(&at))
            });
        };

        // The stand-ins are frozen, so the announcer keeps the address and its requests are queued.
        until("the stand-ins are idle", || {
            answering(&world, &shared) == [first]
        });
        for at in [second, third] {
            world.nodes[at].agent.signal(Signal::STOP);
        }
        world.nodes[first].agent.stop();
        assert_eq!(answering(&world, &shared), [first]);
        world.nodes[second].agent.signal(Signal::CONT);
        until("the router uses the stand-in", || {
            router_uses(&world, &shared, &macs[second])
        });
        world.nodes[second].agent.stop();
        assert_eq!(answering(&world, &shared), [first]);

        // Each stand-in takes over in turn and is killed, so that its kernel goes on answering.
        silence(&world, first);
        world.nodes[third].agent.signal(Signal::CONT);
        wait_for_answers(&world, third);
        world.nodes[third].agent.kill();
        start_until(&mut world, second, "session is open");
        wait_for_answers(&world, second);
        world.nodes[second].agent.kill();
        start_until(&mut world, first, "session is open");
        wait_for_answers(&world, first);

        world.berthctl(&format!("node remove {} --confirmed-dead", names[2]));
        until("the removed node is named", || {
            names_for_each(
                &world,
                &shared,
                &[&macs[third], "is no longer an announcer"],
            )
        });
        assert!(!is_reported(&world, &["conflict", &macs[second]]));
        assert!(kubernetes.egress().announcing.contains(&names[0]));
        silence(&world, second);
        until("the router uses the announcer", || {
            router_uses(&world, &shared, &macs[first])
        });
        for address in &shared {
            assert!(is_reported(&world, &[&remedy(address)]));
        }
        silence(&world, third);
        until("the conflict ends", || !is_reported(&world, &["conflict"]));
    });
}
