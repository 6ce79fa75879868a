use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::Phase;
use crate::version::V4;

mod added_family;

fn ranges(texts: &[(&str, &str)]) -> Vec<crate::address::AddressRange> {
    let range = |(first, last): &(&str, &str)| crate::address::AddressRange {
        first: ip(first),
        last: ip(last),
    };
    texts.iter().map(range).collect()
}

/// 10.0.0.0/24, as the world's first vSwitch has it.
fn set(cidr: &str, exclusions: &[(&str, &str)]) -> SetVSwitch {
    SetVSwitch {
        name: name("vsw-a", VSwitchName::new),
        ipv4: subnet(cidr, None),
        ipv6: None,
        exclusions: ranges(exclusions),
        cooling_ms: 1_000,
        lease: false,
        overlay_fencing: false,
        outside: None,
    }
}

fn phase(world: &World, at: &str) -> Phase {
    Phase::of(world.state(at).as_ref())
}

fn free(world: &World) -> u128 {
    let counts = world.ledger.counts(world.vswitch).expect("there");
    counts.ipv4.expect("IPv4").free
}

/// Promise: exclusions come and go on a vSwitch in use; the counts add up, and what is excluded is not given out.
#[test]
fn exclusions_come_and_go() {
    let mut world = World::new();
    let before = free(&world);
    let bind = world.add("a", "10.0.0.9");
    world.bind(bind);
    world.done(Command::SetVSwitch(set(
        "10.0.0.0/24",
        &[("10.0.0.100", "10.0.0.109")],
    )));
    assert_eq!(free(&world), before - 11);
    let excluded = world.add("b", "10.0.0.100");
    world.refused(Command::Bind(excluded));
    world.done(Command::SetVSwitch(set("10.0.0.0/24", &[])));
    assert_eq!(free(&world), before - 1);
    let bind = world.add("b", "10.0.0.100");
    world.bind(bind);
}

/// Promise: an address that somebody has is not taken from him: he is named, and nothing changes.
#[test]
fn what_is_used_stays() {
    let mut world = World::new();
    let bind = world.add("a", "10.0.0.9");
    world.bind(bind);
    let row = world.ledger.vswitch(world.vswitch).expect("there").clone();
    for wrong in [
        set("10.0.0.0/24", &[("10.0.0.9", "10.0.0.9")]),
        set("10.0.0.128/25", &[]),
        set("10.0.0.8/29", &[("10.0.0.9", "10.0.0.9")]),
    ] {
        match world.refused(Command::SetVSwitch(wrong)) {
            Refusal::InUse { by, .. } => {
                assert!(
                    by.contains("1 address(es)") && by.contains("10.0.0.9 (bound)"),
                    "{by}"
                );
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(world.ledger.vswitch(world.vswitch), Some(&row));
}

/// Promise: a CIDR grows and shrinks around what is used; what is cooling outside is forgotten, and the new room is given out.
#[test]
fn a_cidr_grows_and_shrinks() {
    let mut world = World::new();
    let bind = world.add("a", "10.0.0.9");
    world.bind(bind);
    let rests = world.add("b", "10.0.0.200");
    world.bind(rests);
    world.release(world.del("b"));
    assert_eq!(phase(&world, "10.0.0.200"), Phase::Cooling);
    world.done(Command::SetVSwitch(set("10.0.0.0/25", &[])));
    assert_eq!(phase(&world, "10.0.0.200"), Phase::NeverUsed);
    assert_eq!(free(&world), 128 - 2 - 1);
    world.done(Command::SetVSwitch(set("10.0.0.0/22", &[])));
    assert_eq!(free(&world), 1_024 - 2 - 1);
    let bind = world.add("c", "10.0.3.7");
    world.bind(bind);
    // What was the broadcast address is one like the others now.
    let bind = world.add("d", "10.0.0.255");
    world.bind(bind);
}

/// Promise: a vSwitch moves to another CIDR once no pod uses it, and not before (the control).
#[test]
fn an_unused_vswitch_moves() {
    let mut world = World::new();
    let bind = world.add("a", "10.0.0.9");
    world.bind(bind);
    let moved = || Command::SetVSwitch(set("10.9.0.0/24", &[]));
    let said = world.refused(moved()).to_string();
    assert!(said.contains("cordon the nodes"), "{said}");
    world.release(world.del("a"));
    world.done(moved());
    assert_eq!(free(&world), 254);
    let bind = world.add("b", "10.9.0.9");
    world.bind(bind);
}

/// Promise: a change is refused if its CIDR overlaps another vSwitch's, if it leaves no usable
/// address, or if it names an unknown vSwitch.
#[test]
fn what_cannot_be() {
    let mut world = World::new();
    world.vswitch(create_vswitch("vsw-2", subnet("10.0.1.0/24", None), None));
    let unknown = SetVSwitch {
        name: name("vsw-9", VSwitchName::new),
        ..set("10.0.0.0/24", &[])
    };

    for (wrong, words) in [
        (set("10.0.0.0/23", &[]), "vsw-2"),
        (
            set("10.0.0.0/24", &[("10.0.0.0", "10.0.0.255")]),
            "no address left",
        ),
        (unknown, "vSwitch vsw-9 does not exist"),
    ] {
        let said = world.refused(Command::SetVSwitch(wrong)).to_string();
        assert!(said.contains(words), "{said}");
    }
}

/// Promise: what nodes only keep warm stands in nobody's way: a vSwitch shrinks, excludes it and ends all the same. What a node's agent was lent may be
/// a pod's, and stays.
#[test]
fn warm_addresses_give_way() {
    let mut world = World::new();
    let stock = |world: &World, addresses: &[&str]| {
        Command::Stock(Stock {
            vswitch: world.vswitch,
            node: world.nodes[1],
            eni: None,
            addresses: addresses.iter().map(|at| ip(at)).collect(),
        })
    };
    let first = stock(&world, &["10.0.0.100", "10.0.0.200"]);
    world.done(first);
    let smaller = || Command::SetVSwitch(set("10.0.0.0/25", &[("10.0.0.100", "10.0.0.100")]));

    world.done(smaller());
    assert_eq!(phase(&world, "10.0.0.100"), Phase::NeverUsed);
    assert_eq!(free(&world), 128 - 2 - 1);
    let usage = world.ledger.usage(world.nodes[1]).expect("there");
    assert_eq!(usage.family(crate::address::Family::V4).idle, 0);

    let second = stock(&world, &["10.0.0.7"]);
    world.done(second);
    world.lend(&["10.0.0.9"]);
    let smaller = Command::SetVSwitch(set("10.0.0.0/25", &[("10.0.0.7", "10.0.0.9")]));
    let said = world.refused(smaller).to_string();
    assert!(
        said.contains("1 address(es)") && said.contains("10.0.0.9"),
        "{said}"
    );
    let delete = || {
        Command::DeleteVSwitch(DeleteVSwitch {
            name: name("vsw-a", VSwitchName::new),
        })
    };
    world.refused(delete());
    world.done(Command::RemoveNode(RemoveNode {
        node: world.nodes[0],
        confirmed_dead: true,
    }));
    assert_eq!(phase(&world, "10.0.0.7"), Phase::Idle);
    world.done(delete());
    assert_eq!(world.ledger.sizes().addresses, 0);
}

/// Promise: of a VPC's IPv6 vSwitch the first address and the last nine are the cloud's. One that was there before cluster version 5 keeps them
/// back from then on, but for what somebody has; he keeps it, also when the vSwitch is set anew.
#[test]
fn the_cloud_keeps_nine_of_an_ipv6_vswitch() {
    let mut world = World::at(V4);
    let mut create = create_vswitch("vpc", subnet("10.8.0.0/24", None), None);
    create.ipv6 = subnet("fd00:8::/64", None);
    create.kind = crate::address::NetworkKind::Vpc;
    let id = world.vswitch(create.clone());
    let at = |last: &str| format!("fd00:8::ffff:ffff:ffff:{last}");
    let claim = |name: &str, last: &str, ipv4: &str| {
        Command::CreateClaim(CreateClaim {
            name: claim_name(name),
            vswitch: id,
            addresses: vec![ip(ipv4), ip(&at(last))],
            policy: crate::row::Policy::Never,
            security_groups: Vec::new(),
        })
    };
    world.done(claim("early-0", "fff8", "10.8.0.8"));
    world.raise(newest());
    assert_eq!(phase(&world, &at("fff8")), Phase::Held);
    for (name, last) in [("a-0", "fff7"), ("b-0", "fff9"), ("c-0", "ffff")] {
        let refused = world.refused(claim(name, last, "10.8.0.9"));
        assert!(refused.to_string().contains("excluded"), "{refused}");
    }
    world.done(claim("d-0", "fff6", "10.8.0.9"));
    let mut again = set("10.8.0.0/24", &[]);
    (again.name, again.ipv6) = (create.name, create.ipv6);
    again.cooling_ms = 5_000;
    world.done(Command::SetVSwitch(again));
    assert_eq!(phase(&world, &at("fff8")), Phase::Held);
}
