//! Other hosts that answer for an egress claim's address.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::office::on_lan;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::SetEgressClaimRequest;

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

/// Promise: a host that has the address keeps it, also when an agent restarts, and the claim and
/// `check` name that host. The claim starts by itself once the host is gone. A host that takes the
/// address later is named too, but the claim keeps the address.
#[test]
fn a_host_that_has_the_address_keeps_it() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        world.announce_on_link();
        let printer = world.lan_host("printer", PRINTER);
        let printers_mac = mac(&printer, "eth0");
        let shared = on_lan(PRINTER);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let request = SetEgressClaimRequest {
            name: CLAIM.into(),
            vswitches: vec!["public".into()],
            addresses: shared.map(|address| address.to_string()).into(),
            spec: Some(spec()),
            ..SetEgressClaimRequest::default()
        };
        kubernetes.call(async |client| client.set_egress_claim(request).await);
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

        ip(&printer, "link set eth0 up");
        until("the printer is named as a newcomer", || {
            is_named(&world) && names_for_each(&world, &shared, &["The claim keeps"])
        });
        assert_ne!(answering(&world, &shared), [0; 0]);
    });
}

/// Promise: an agent that stops hands the address to a stand-in, but a lone announcer keeps it. A
/// removed node that still answers is named, the announcer keeps the address, and the printed
/// remedy helps. Control: two announcers that answer at once are no conflict.
#[test]
fn a_former_announcer_withdraws_or_is_named() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let first = kubernetes.announcer(&world);
        let second = 1 - first;
        let pod = kubernetes.run(&world, second, "billing", SELECTED);
        assert_eq!(seen_as(&world, &pod), shared);
        let macs = [0, 1].map(|at| mac(&world.nodes[at].namespace, "eth0"));

        world.nodes[first].agent.stop();
        assert_eq!(answering(&world, &shared), [second]);
        until("the router uses the stand-in", || {
            router_uses(&world, &shared, &macs[second])
        });
        world.nodes[second].agent.stop();
        assert_eq!(answering(&world, &shared), [second]);

        start_until(&mut world, second, "session is open");
        start_until(&mut world, first, "session is open");
        until("both answer", || answering(&world, &shared).len() == 2);
        assert!(!is_reported(&world, &["conflict"]));

        world.nodes[first].agent.kill();
        world.berthctl(&format!("node remove node-{} --confirmed-dead", first + 1));
        let remedy = |address| format!("neigh del proxy {address} dev eth0");
        until("the removed node is named", || {
            names_for_each(
                &world,
                &shared,
                &[&macs[first], "is no longer an announcer"],
            )
        });
        assert_eq!(kubernetes.wait_for_egress(&["billing"]).announcing.len(), 1);
        until("the router uses the announcer", || {
            router_uses(&world, &shared, &macs[second])
        });
        for address in &shared {
            assert!(is_reported(&world, &[&remedy(address)]));
            ip(&world.nodes[first].namespace, &remedy(address));
        }
        until("the conflict ends", || !is_reported(&world, &["conflict"]));
    });
}
