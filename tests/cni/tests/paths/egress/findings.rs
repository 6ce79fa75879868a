//! What Berth says when an egress claim cannot serve its pods.

use std::net::UdpSocket;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, ports_of, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, pod};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::EgressSpec;
use berth_proto::v1::facts_report::Report;
use berth_testkit::berthctl::call;
use berth_testkit::shell::run;

use super::{keep_silent_udp_flows, seen_as};
use crate::outside::routes::office;

/// The leader keeps 8,064 of an address's 64,512 ports for new nodes. If the first node gets this
/// many ports, 4,032 are left for the second node.
const FIRST_NODES_PORTS: u32 = 52_416;
const NO_MORE_PORTS: &str = "has granted it no more";

fn check(world: &World) -> String {
    let endpoints = world.cluster.endpoints();
    world.outside.inside(|| call(&endpoints, &["check"]).stdout)
}

pub(super) fn with_ports(ports_per_node: u32) -> EgressSpec {
    EgressSpec {
        ports_per_node,
        ..spec()
    }
}

/// Promise: `check` names too few ports, two claims for one pod, a pod that Berth does not serve, and a router that drops the address. A
/// sound claim has no finding (control).
#[test]
fn shortages_and_mistakes_are_reported() {
    with_vxlan(|| {
        let mut world = office("vxlan", 2);
        keep_silent_udp_flows(&world);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, with_ports(FIRST_NODES_PORTS));
        let _first = kubernetes.run(&world, 0, "first", SELECTED);
        let second = kubernetes.run(&world, 1, "second", SELECTED);
        kubernetes.wait_for_egress(&["first", "second"]);
        let sound = check(&world);
        assert!(!sound.contains("egress claim"), "{sound}");

        let rival = kubernetes.set_egress("default/shop/egress=rival", spec());
        let Report::Pod(mut on_host) = pod(0, "on-host", &[("app", SELECTED)]) else {
            panic!("no pod")
        };
        on_host.host_network = true;
        on_host.no_address = true;
        kubernetes.report([Report::Pod(on_host)]);
        let source_guard = format!(
            "table ip guard {{ chain in {{ type filter hook prerouting priority 0; ip saddr {} drop; }}; }}",
            rival[0]
        );
        world.outside.inside(|| run("nft", &[&source_guard]));
        for words in [
            "both select the pod",
            "remove hostNetwork",
            &format!("but not its pings from {}", rival[0]),
        ] {
            until(words, || check(&world).contains(words));
        }
        let accepted = format!("but not its pings from {}", shared[0]);
        assert!(!check(&world).contains(&accepted));
        assert_eq!(seen_as(&world, &second), shared, "the older claim wins");

        // Without its agent, the first node cannot give ports back, so the second gets no more.
        world.nodes[0].agent.kill();
        assert_eq!(ports_of(&kubernetes.egress().blocks, 1).len(), 4_032);
        assert!(!check(&world).contains(NO_MORE_PORTS));
        let partner = world.partner()[0];
        second.inside(|| {
            for port in (1_024..).take(4_032) {
                let socket = UdpSocket::bind((second.addresses[0], port)).expect("a free port");
                socket.send_to(&[], partner).expect("sent");
            }
        });
        until(NO_MORE_PORTS, || check(&world).contains(NO_MORE_PORTS));
    });
}
