//! A virtual machine migrates while it talks to a host behind the router.

use std::io::{Read, Write};

use berth_cni_tests::admin::patience;
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::office::LAN_RANGE;
use berth_cni_tests::paths::overlay::script;
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, talk};
use berth_cni_tests::paths::router::{Daemon, Peering};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::WorkloadFact;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use serde_json::json;

use super::Site;
use crate::migration::{GATEWAY, instance, launch, object, plug};

fn keeps_its_connections(world: &World) {
    let kubernetes = Kubernetes::start(world, vec![instance(None)]);
    let ((source, mac), guest) = (launch(world, &kubernetes, 0), Namespace::new("guest"));
    let (own, far) = (source.addresses[0], world.far());
    script(
        &guest,
        &format!(
            "link add eth0 address {mac} mtu 1400 up type veth peer name tap0; addr add {own}/32 dev eth0; \
             route add default via {GATEWAY} dev eth0 onlink"
        ),
    );
    plug(&guest, &source);
    world.stop_forwarding(1);
    let connections = [
        connect(far, &guest, (own, PORT)),
        connect(&guest, far, (addresses(far)[0], PORT)),
    ];
    let all_carry_data = || {
        let directions = connections
            .iter()
            .flat_map(|(tcp_stream, other)| [(tcp_stream, other), (other, tcp_stream)]);
        for (mut sender, mut receiver) in directions {
            receiver
                .set_read_timeout(Some(patience()))
                .expect("a timeout");
            sender.write_all(&[7; 4_000]).expect("sent");
            receiver
                .read_exact(&mut [0; 4_000])
                .expect("the connection lives");
        }
        assert_eq!(talk(&guest, far, (addresses(far)[0], PORT)), own);
    };

    kubernetes.report([Report::Workload(WorkloadFact {
        migrates: "db".into(),
        ..object("VirtualMachineInstanceMigration")
    })]);
    let (target, _) = launch(world, &kubernetes, 1);
    kubernetes.report([instance(Some((false, false)))]);
    all_carry_data();

    plug(&source, &target);
    world.resume_forwarding(1);
    world.stop_forwarding(0);
    assert!(
        is_cut_off(far, &guest, own),
        "control: the target has not announced it yet"
    );
    kubernetes.report([instance(Some((true, false)))]);
    all_carry_data();
    world.nodes[0].stop(&source);
    all_carry_data();
}

/// Promise: connections that either side opened outlive the migration, and the target announces only once the guest has arrived.
#[test]
fn by_bgp() {
    with_vxlan(|| {
        let site = Site::peered(Daemon::Bird, Peering::EXTERNAL, "");
        // Only the host route counts.
        ip(
            &site.world.outside,
            &format!("route add blackhole {} metric 1", POD_CIDRS[0]),
        );
        keeps_its_connections(&site.world);
    });
}

/// Promise: the same with an address of the office's LAN, without BGP.
#[test]
fn on_the_link() {
    with_vxlan(|| {
        let mut world = World::office(2, &[]);
        world.berthctl(&format!(
            "vswitch create lan --zone cn-hangzhou-i --cidr {} --announce link",
            LAN_RANGE[0]
        ));
        for node in &mut world.nodes {
            node.keys["ipam"] = json!({"vswitch": "lan"});
        }
        keeps_its_connections(&world);
    });
}
