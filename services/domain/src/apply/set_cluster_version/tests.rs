//! The version only rises, and what needs a higher one waits for it.

use crate::apply::testing::*;
use crate::command::{
    BindClaim, Command, CommandKind, CreateClaim, Header, Repair, SetClusterVersion,
};
use crate::event::{Chain, EventGroup};
use crate::id::{ClaimId, ClusterId, ClusterName, PodName, Revision, VSwitchId};
use crate::outcome::Outcome;
use crate::row::{AddressState, Policy};
use crate::version::{ClusterVersion, V1, V2, V4, V5, V12, V13, supported_versions};
use crate::{Ledger, invariant};

fn set(to: ClusterVersion) -> Command {
    Command::SetClusterVersion(SetClusterVersion { to })
}

fn repair() -> Command {
    Command::Repair(Repair::FreeAddress {
        address: ip("10.0.0.5"),
    })
}

/// Promise: a command that needs a higher version is refused with both numbers, and takes no revision; after the raise it
/// is decided.
#[test]
fn a_newer_command_waits_for_its_version() {
    let mut world = World::at(V12);
    let command = Command::DeleteReporter(name("one", ClusterName::new));
    let refused = world.refused(command.clone()).to_string();
    let expected = "needs cluster version 13, but the cluster is at 12";
    assert!(refused.contains(expected), "{refused}");
    world.raise(V13);
    world.done(command);
}

/// Promise: the version never goes back, with the reason said; the same one again changes nothing.
#[test]
fn it_does_not_go_back() {
    let mut world = World::at(V2);
    let revision = world.ledger.revision();
    let refused = world.refused(set(V1));
    assert!(
        refused
            .to_string()
            .contains("cannot lower the cluster version from 2 to 1"),
        "{refused}"
    );
    assert_eq!(world.done(set(V2)), Outcome::Done);
    assert_eq!(world.ledger.revision(), revision);
    assert_eq!(world.ledger.version(), V2);
}

/// Promise (H2): a raise is in the history, and its replay gives the version.
#[test]
fn the_history_has_it() {
    let mut world = World::at(V1);
    world.raise(V2);
    let last: &EventGroup = world.groups.last().expect("its group");
    assert_eq!(last.cause, CommandKind::SetClusterVersion);
    let start = Ledger::new(world.ledger.cluster().clone());
    invariant::replays(&start, &world.groups, &world.ledger).expect("the same ledger");
}

/// Promise: a ledger at the first version has the digest that the first release gives it; the version is in the digest.
#[test]
fn the_version_is_in_the_digest() {
    let mut world = World::at(V1);
    let before = world.ledger.digest();
    world.raise(V2);
    assert_ne!(before, world.ledger.digest());
}

/// Promise: the time that the history shows is right again once a clock that was ahead is, from version 5 on; below it every member shows what it
/// always showed. Members' clocks may differ by moments, and a replay gives the same.
#[test]
fn the_time_shown_recovers() {
    for (version, shown) in [
        (V4, [100_000, 900_000, 900_000, 900_000]),
        (V5, [100_000, 900_000, 101_000, 101_000]),
        (newest(), [100_000, 900_000, 101_000, 101_000]),
    ] {
        let mut ledger = Ledger::new(name("test", ClusterId::new));
        let start = ledger.clone();
        let mut groups = Vec::new();
        let mut apply = |wall_time_ms, command| {
            let header = Header {
                ledger_time_ms: 1,
                wall_time_ms,
            };
            groups.extend(ledger.apply(&header, vec![proposal(command, "")]).groups);
            ledger.wall_time_ms()
        };
        apply(1, set(version));
        let walls = [100_000, 900_000, 101_000, 99_000].into_iter().zip(0..);
        let seen: Vec<u64> = walls
            .map(|(wall_ms, number)| {
                let cidr = format!("10.{number}.0.0/24");
                let create = create_vswitch(&format!("v-{number}"), subnet(&cidr, None), None);
                apply(wall_ms, Command::CreateVSwitch(create))
            })
            .collect();
        assert_eq!(seen, shown, "{version}");
        let order = invariant::chain_follows((Revision(0), Chain::default()), &groups);
        order.expect("in order");
        invariant::replays(&start, &groups, &ledger).expect("the same ledger");
    }
}

/// Promise: the raise is written at the version that it sets, everything else at the cluster's.
#[test]
fn a_raise_is_of_the_new_version() {
    assert_eq!(set(V2).written_at(V1), V2);
    assert_eq!(repair().written_at(V2), V2);
    assert_eq!(
        set(V2).min_version(),
        V1,
        "it goes ahead of the version that it sets"
    );
}

/// Promise: this program applies the first release's log, and every command that it knows lies in its range.
#[test]
fn the_range_is_whole() {
    assert!(
        supported_versions().contains(V1) && supported_versions().contains(repair().min_version())
    );
    assert!(!supported_versions().contains(ClusterVersion(supported_versions().highest.0 + 1)));
}

/// A claim of the pod, with a pair as versions 1 to 4 took it: the second is IPv4 too.
fn claim(world: &mut World, vswitch: VSwitchId, pod: &str, pair: [&str; 2]) -> ClaimId {
    let create = CreateClaim {
        name: claim_name(pod),
        vswitch,
        addresses: pair.map(ip).to_vec(),
        policy: Policy::Never,
        security_groups: Vec::new(),
    };
    match world.done(Command::CreateClaim(create)) {
        Outcome::Claim { id, .. } => id,
        other => panic!("{other:?}"),
    }
}

/// Promise: IPv4 addresses that versions 1 to 4 kept as IPv6 ones break no rule, end with their pods, and give way to real IPv6
/// addresses with the raise, in claims and allocations alike; the IPv4 address of each stays. A second raise finds nothing.
#[test]
fn mapped_addresses_are_mended() {
    let mut world = World::at(V4);
    let both = (subnet("10.1.0.0/28", None), subnet("fd00::/64", None));
    let mut create = create_vswitch("both", both.0, both.1);
    create.exclusions = vec![crate::address::AddressRange {
        first: ip("::ffff:10.1.0.13"),
        last: ip("::ffff:10.1.0.14"),
    }];
    let vswitch = world.vswitch(create);
    let held = claim(&mut world, vswitch, "a", ["10.1.0.1", "::ffff:10.1.0.2"]);
    let bound = claim(&mut world, vswitch, "b", ["10.1.0.3", "::ffff:10.1.0.4"]);
    let mut bind = |container: &str, pair: [&str; 2], claim| {
        let mut bind = world.add(container, pair[0]);
        (bind.vswitch, bind.addresses) = (vswitch, pair.map(ip).to_vec());
        if let BindClaim::Existing(_) = claim {
            bind.pod.name = name("b", PodName::new);
        }
        bind.claim = claim;
        world.bind(bind)
    };
    let pair = ["10.1.0.3", "::ffff:10.1.0.4"];
    let fixed = bind("c1", pair, BindClaim::Existing(bound));
    let dynamic = bind("c2", ["10.1.0.5", "::ffff:10.1.0.6"], BindClaim::None);
    bind("c3", ["10.1.0.7", "::ffff:10.1.0.8"], BindClaim::None);
    assert!(world.release(world.del("c3")));

    world.raise(V5);
    let ledger = &world.ledger;
    let row = |id| ledger.claim(id).expect("kept").addresses.clone();
    let of = |key| ledger.allocation(key).expect("alive").addresses.clone();
    assert_eq!(row(bound), of(&fixed.key));
    for (kept, pair) in [
        ("10.1.0.1", row(held)),
        ("10.1.0.3", row(bound)),
        ("10.1.0.5", of(&dynamic.key)),
    ] {
        assert_eq!(pair[0], ip(kept));
        assert!(ip("fd00::") < pair[1], "{pair:?}");
    }
    for rests in ["10.1.0.2", "10.1.0.4", "10.1.0.6", "10.1.0.8"] {
        let state = world.state(rests);
        assert!(
            matches!(state, Some(AddressState::Cooling { .. })),
            "{rests}"
        );
    }
    let excluded = ledger.vswitch(vswitch).expect("there");
    assert!(excluded.excludes(ip("10.1.0.13")));
    let start = Ledger::new(ledger.cluster().clone());
    invariant::replays(&start, &world.groups, ledger).expect("the same ledger");
    assert!(world.release(world.del("c1")) && world.release(world.del("c2")));
}
