//! Services with addresses of an announced range.

use super::decisions::ip;
use super::world::{World, node, pod};
use berth_conventions::reason::Reason;
use berth_domain::row::Announce;
use berthd_facts::audit::Object;
use std::sync::Arc;

fn world(announce: Announce) -> World {
    let mut world = World::new("10.1.0.0/24", 1);
    world.create_announced("public", "10.0.0.0/28", announce);
    world.bind("sip", 1, ip(1));
    world
}

fn report(world: &mut World, addresses: impl IntoIterator<Item = u8>) {
    let service = (
        ("lab".into(), "web".into()),
        addresses.into_iter().map(ip).collect(),
    );
    world
        .audit
        .report_services([(pod("sip").cluster, Arc::new([service].into()))].into());
    world.round();
}

/// Promise: a Service with a pod's announced address is a conflict, and a free address is withheld, both until the Service gives
/// them back. The pod's tenant does not learn its name. Controls: another address, and a vSwitch that is not announced.
#[test]
fn a_service_in_an_announced_range_is_found() {
    for announce in [Announce::Link, Announce::Bgp] {
        let mut world = world(announce);
        report(&mut world, [1, 2]);
        assert_eq!(
            world.reasons(),
            [Reason::AddressConflict, Reason::ServiceInRange]
        );
        for one in world.audit.findings(&world.ledger) {
            assert_eq!(
                one.message.contains("lab/web"),
                one.object != Object::Pod(pod("sip"))
            );
        }
        assert!(world.is_withheld(ip(2)) && world.ledger.holder(ip(1)).is_some());
        assert!(
            !world
                .audit
                .allow_pod(ip(2), &pod("new"), Some(&node(1)), world.now_ms)
        );
        assert_eq!(world.round(), 0);
        report(&mut world, [99]);
        assert!(world.reasons().is_empty() && !world.is_withheld(ip(2)));
    }
    let mut world = world(Announce::None);
    report(&mut world, [1, 2]);
    assert!(world.reasons().is_empty() && !world.is_withheld(ip(2)));
}

/// Promise: a tenant's externalIPs cannot use a range up.
#[test]
fn services_withhold_at_most_half() {
    let mut world = world(Announce::Link);
    report(&mut world, 0..16);
    assert_eq!(world.run(5, &[]), 0);
    assert_eq!(
        (0..16).filter(|last| world.is_withheld(ip(*last))).count(),
        6
    );
}
