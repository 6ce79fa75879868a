use crate::Ledger;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::row::{Announce, LabelSelector, Outside, PodNetworkingSpec, PodSelector};
use crate::version::{V10, V11};

/// Beside the older vsw-a, which is a /24.
fn create(world: &mut World, cidr: &str, outside: Outside) {
    world.vswitch(CreateVSwitch {
        outside,
        ..create_vswitch("office", subnet(cidr, None), None)
    });
}

fn note(vswitch: &str, note: Note) -> Command {
    let name = name(vswitch, VSwitchName::new);
    Command::NoteVSwitch(NoteVSwitch { name, note })
}

fn limit(world: &mut World, vswitch: &str) {
    world.done(note(
        vswitch,
        Note::Namespaces(vec![name("bank", Namespace::new)]),
    ));
}

/// The vSwitches that pods without a choice get, in a copy of the ledger.
fn open(world: &World) -> Vec<String> {
    let ledger = Ledger::from_records(world.ledger.records()).expect("whole");
    let open = ledger
        .vswitches()
        .filter(|row| !row.is_opt_in(ledger.version(), ledger.vswitches()));
    open.map(|row| row.name.to_string()).collect()
}

/// Promise: a range for outside hosts is closed, and a limit on the pod network does not open it. A plain second subnet stays open (control).
#[test]
fn a_special_range_is_closed_for_good() {
    let unmasked = Outside {
        masquerade: Some(false),
        ..Outside::default()
    };
    for (outside, expected) in [
        (announced(Announce::Link), &["vsw-a"][..]),
        (unmasked, &["vsw-a"]),
        (Outside::default(), &["vsw-a", "office"]),
    ] {
        for is_limited_first in [false, true] {
            let mut world = World::new();
            if is_limited_first {
                limit(&mut world, "vsw-a");
            }
            create(&mut world, "10.1.0.0/28", outside.clone());
            limit(&mut world, "vsw-a");
            assert_eq!(open(&world), expected, "{outside:?}");
        }
    }
}

/// Promise: a new vSwitch that a rule gives to some pods takes no other pod's overflow. The only unlimited one stays open (control).
#[test]
fn a_rule_closes_its_new_vswitch() {
    for (is_limited, expected) in [(false, &["vsw-a"][..]), (true, &["vsw-a", "office"])] {
        let mut world = World::new();
        if is_limited {
            limit(&mut world, "vsw-a");
        }
        let office = world.vswitch(create_vswitch("office", subnet("10.1.0.0/28", None), None));
        let spec = PodNetworkingSpec {
            selector: PodSelector {
                pods: LabelSelector::parse("app=sip").ok(),
                ..PodSelector::default()
            },
            vswitches: vec![office],
            ..PodNetworkingSpec::default()
        };
        let name = name("sip", PodNetworkingName::new);
        world.done(Command::SetPodNetworking(SetPodNetworking { name, spec }));
        assert_eq!(open(&world), expected);
    }
}

/// Promise: Berth never changes an `auto_assign` that an administrator has set.
#[test]
fn the_setting_wins() {
    let mut world = World::new();
    create(&mut world, "10.1.0.0/28", announced(Announce::Link));
    world.done(note("office", Note::AutoAssign(true)));
    world.done(note("vsw-a", Note::AutoAssign(false)));
    world.vswitch(create_vswitch("more", subnet("10.2.0.0/16", None), None));
    assert_eq!(open(&world), ["office", "more"]);
}

/// Promise: an upgrade opens and closes nothing that pods use, also where the pod network itself is announced.
#[test]
fn an_upgrade_stores_the_guess() {
    let ways = [Announce::None, Announce::Link, Announce::Bgp];
    for own in ways {
        for other in ways {
            for cidr in ["10.1.0.0/16", "10.1.0.0/24", "10.1.0.0/28"] {
                let mut world = World::at(V10);
                world.announce(own);
                create(&mut world, cidr, announced(other));
                let before = open(&world);
                world.raise(V11);
                assert_eq!(open(&world), before, "{own:?} beside {cidr} {other:?}");
            }
        }
    }
}
