use crate::address::{AddressRange, NetworkKind};
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::row::{Announce, NodeEndpoint, Outside};
use crate::version::V10;
use crate::{Ledger, lending};

fn office(outside: Outside) -> CreateVSwitch {
    CreateVSwitch {
        outside,
        ..create_vswitch("office", subnet("192.168.50.128/29", None), None)
    }
}

fn set_endpoint(world: &mut World, address: &str) {
    let endpoint = NodeEndpoint {
        addresses: vec![ip(address)],
        vxlan_port: 0,
        networks: Vec::new(),
        macs: Vec::new(),
        tunnel_epoch: None,
    };
    world.done(Command::SetNodeEndpoint(SetNodeEndpoint {
        node: world.nodes[0],
        endpoint,
    }));
}

/// Promise: a vSwitch and its settings are created in one revision. The settings outlive
/// other changes and a snapshot.
#[test]
fn settings_are_stored() {
    let mut world = World::new();
    let outside = Outside {
        masquerade: Some(true),
        ..announced(Announce::Link)
    };
    let id = world.vswitch(office(outside.clone()));
    assert_eq!(world.ledger.revision().0, id.0);
    world.announce(Announce::Bgp);
    world.done(Command::SetVSwitch(SetVSwitch {
        cooling_ms: 1,
        ..set_vswitch(None)
    }));
    let copy = Ledger::from_records(world.ledger.compact_records()).expect("whole");
    let stored: Vec<_> = copy.vswitches().map(|row| row.outside.clone()).collect();
    assert_eq!(stored, [announced(Announce::Bgp), outside]);
}

/// Promise: a setting that would do nothing is refused by its name.
#[test]
fn useless_settings_are_refused() {
    let mut world = World::new();
    let (none, interface) = (Outside::default, InterfaceName::new("eth1").ok());
    let exempt = |cidr: &str| Outside {
        exempt: vec![cidr.parse().expect("a CIDR")],
        ..none()
    };
    for (kind, outside, expected) in [
        (
            NetworkKind::Vpc,
            announced(Announce::Bgp),
            "announce: is only for routed",
        ),
        (
            NetworkKind::Vpc,
            Outside {
                masquerade: Some(false),
                ..none()
            },
            "masquerade: is only for routed",
        ),
        (
            NetworkKind::Vpc,
            exempt("10.0.0.0/8"),
            "masquerade_exempt: is only for routed",
        ),
        (NetworkKind::Routed, exempt("10.0.0.1/8"), "use 10.0.0.0/8"),
        (
            NetworkKind::Routed,
            Outside {
                interface,
                ..none()
            },
            "set announce to link",
        ),
    ] {
        let refusal = world.refused(Command::CreateVSwitch(CreateVSwitch {
            kind,
            ..office(outside)
        }));
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
    assert_eq!(" BGP ".parse(), Ok(Announce::Bgp));
    assert!("arp".parse::<Announce>().is_err());
}

/// Promise: an announced range must exclude the nodes and BGP peers in it, but a node that comes later blocks no other change.
#[test]
fn hosts_must_be_excluded() {
    let mut world = World::new();
    let mut create = office(announced(Announce::Link));
    set_endpoint(&mut world, "192.168.50.130");
    world.done(set_peer(bgp_peer("tor", "192.168.50.129")));
    for (address, host) in [
        ("192.168.50.130", "node worker-1"),
        ("192.168.50.129", "BGP peer tor"),
    ] {
        let refusal = world
            .refused(Command::CreateVSwitch(create.clone()))
            .to_string();
        assert!(
            refusal.contains(address) && refusal.contains(host),
            "{refusal}"
        );
        create.exclusions.push(AddressRange {
            first: ip(address),
            last: ip(address),
        });
    }
    world.vswitch(create);
    world.refused(set_peer(bgp_peer("tor", "192.168.50.131")));

    world.announce(Announce::Link);
    set_endpoint(&mut world, "10.0.0.9");
    world.announce(Announce::Bgp);
    world.announce(Announce::None);
    world.refused(Command::SetVSwitch(set_vswitch(Some(announced(
        Announce::Link,
    )))));
}

/// Promise: before cluster version 11, only pods that name an announced vSwitch get its addresses,
/// unless that vSwitch is the pod network itself. Its lent addresses are taken back.
#[test]
fn announced_ranges_are_opt_in() {
    // Beside the older vsw-a, which is a /24.
    for (own, cidr, other, expected) in [
        (Announce::None, "10.1.0.0/16", Announce::Bgp, [false, true]),
        (Announce::Bgp, "10.1.0.0/24", Announce::Link, [false, true]),
        (Announce::Bgp, "10.1.0.0/25", Announce::None, [false, false]),
        (Announce::Bgp, "10.1.0.0/24", Announce::None, [false, false]),
        (Announce::Bgp, "10.1.0.0/24", Announce::Bgp, [false, false]),
        (Announce::Bgp, "10.1.0.0/16", Announce::None, [true, false]),
        (Announce::Link, "10.1.0.0/16", Announce::Bgp, [true, false]),
    ] {
        let mut world = World::at(V10);
        world.warm_target(1);
        world.lend(&["10.0.0.5"]);
        world.announce(own);
        let is_recalled = |world: &World| {
            lending::lent_sets_of_node(&world.ledger, world.nodes[0])[0].is_wanted_back
        };
        assert_eq!(is_recalled(&world), own == Announce::Link);
        world.vswitch(CreateVSwitch {
            ipv4: subnet(cidr, None),
            ..office(announced(other))
        });
        let all = || world.ledger.vswitches();
        assert!(
            all().map(|row| row.is_opt_in(V10, all())).eq(expected),
            "{own:?} beside {cidr} {other:?}"
        );
        assert_eq!(is_recalled(&world), expected[0]);
    }
}

/// Promise: an announced range does not draw nodes out of the zone "default". An unannounced subnet may (control).
#[test]
fn an_announced_range_begins_no_zone() {
    let mut world = World::new();
    world.node(RegisterNode {
        zone: name("default", Zone::new),
        joined: true,
        ..register_node("joined", "i-joined")
    });
    let first = |outside| CreateVSwitch {
        zone: name("new", Zone::new),
        ..office(outside)
    };
    let refusal = world.refused(Command::CreateVSwitch(first(announced(Announce::Link))));
    assert!(refusal.to_string().contains("zone default"), "{refusal}");
    world.vswitch(first(Outside::default()));
}

fn with_routers(announce: Announce, routers: &str) -> Command {
    Command::CreateVSwitch(office(Outside {
        routers: routers.split(' ').map(ip).collect(),
        ..announced(announce)
    }))
}

/// Promise: a router that nodes could not use, or that a pod could get, is refused.
#[test]
fn unusable_routers_are_refused() {
    let mut world = World::new();
    for (announce, routers, expected) in [
        (Announce::None, "192.168.50.1", "set announce"),
        (Announce::Link, "0.0.0.0", "cannot be a router"),
        (Announce::Link, "fd00::1", "the vSwitch lacks"),
        (Announce::Bgp, "192.168.50.1 192.168.50.2", "name one"),
        (Announce::Link, "192.168.50.130", "exclude it"),
    ] {
        let refusal = world.refused(with_routers(announce, routers));
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
}
