use crate::address::{AddressRange, number};
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::ledger::Chunk;
use crate::row::{NetworkRanges, Policy, Reservation, Tag};
use crate::version::{V5, V6};
use crate::{Ledger, invariant};

fn note(note: Note) -> NoteVSwitch {
    let name = name("big", VSwitchName::new);
    NoteVSwitch { name, note }
}

/// Of every second address from 10.1.0.10 on, so that none are merged.
fn reservation(place: u128, comment: &str) -> Reservation {
    let at = number(ip("10.1.0.10")) + 2 * place;
    Reservation {
        range: AddressRange::from_numbers(at, at),
        owner: name("storage", Reason::new),
        comment: name(comment, Reason::new),
        until_wall_ms: None,
    }
}

fn big() -> CreateVSwitch {
    create_vswitch("big", subnet("10.1.0.0/16", None), None)
}

fn import(claimed: &str) -> Command {
    let steps = vec![
        ImportStep::CreateVSwitch(big()),
        ImportStep::Note(note(Note::ReserveAll(vec![reservation(0, "filer")]))),
        ImportStep::CreateClaim(CreateClaim {
            name: claim_name("db-0"),
            vswitch: VSwitchId(0),
            addresses: vec![ip(claimed)],
            policy: Policy::Never,
            security_groups: Vec::new(),
        }),
        ImportStep::DescribeClaim(DescribeClaim {
            name: claim_name("db-0"),
            description: Some(name("orders", Description::new)),
        }),
    ];
    Command::Import(Import { steps })
}

/// Promise: an import whose third step is refused leaves nothing, and the refusal says whose reservation is in the way. With another
/// address all steps take effect (control).
#[test]
fn an_import_is_all_or_nothing() {
    let mut world = World::new();
    let (before, groups) = (world.ledger.clone(), world.groups.len());
    let refused = world.refused(import("10.1.0.10")).to_string();
    assert!(
        refused.contains("reserved for storage (filer)"),
        "{refused}"
    );
    assert_eq!(world.ledger.digest(), before.digest());
    assert_eq!(world.groups.len(), groups);

    world.done(import("10.1.0.11"));
    let claim = world.ledger.claim_named(&claim_name("db-0")).expect("made");
    assert_eq!(claim.description, Some(name("orders", Description::new)));
    let replayed = invariant::replays(&before, &world.groups[groups..], &world.ledger);
    assert_eq!(replayed, Ok(()));
}

/// Promise: a cluster at version 5 takes nothing that its older members would refuse or could not read; at version 6 it does (control).
#[test]
fn older_members_meet_nothing_new() {
    let mut world = World::at(V5);
    world.vswitch(big());
    let tags = |value: &str| {
        let (key, value) = (name("site", TagKey::new), name(value, TagValue::new));
        let (set, remove) = (vec![Tag { key, value }], Vec::new());
        Command::NoteVSwitch(note(Note::Tags { set, remove }))
    };
    let reserve = |place| Command::NoteVSwitch(note(Note::Reserve(reservation(place, ""))));
    world.done(tags("Bonn"));
    (0..128).for_each(|place| drop(world.done(reserve(place))));
    assert!(
        world
            .refused(reserve(128))
            .to_string()
            .contains("version 6")
    );
    let new = [
        tags("Köln"),
        tags("Frankfurt am Main"),
        Command::NoteVSwitch(note(Note::Describe(Some(name("pods", Description::new))))),
        Command::Import(Import { steps: Vec::new() }),
    ];
    world.raise(V6);
    for command in new.into_iter().chain([reserve(128)]) {
        world.done(command);
    }
}

/// Promise: a vSwitch with thousands of reservations comes back from a snapshot, and none of its records is too large for a chunk.
#[test]
fn thousands_of_reservations_fit_a_snapshot() {
    let mut world = World::new();
    let id = world.vswitch(big());
    let long = "x".repeat(Reason::LIMIT);
    let all = (0..4_096).map(|place| reservation(place, if place < 500 { &long } else { "" }));
    world.done(Command::NoteVSwitch(note(Note::ReserveAll(all.collect()))));
    let one_more = Command::NoteVSwitch(note(Note::Reserve(reservation(4_096, ""))));
    assert!(world.refused(one_more).to_string().contains("4096"));
    for record in world.ledger.records() {
        let mut bytes = Vec::new();
        Chunk::append(&mut bytes, &record);
        assert!(bytes.len() < 60 * 1024, "{}", bytes.len());
    }
    let restored = Ledger::from_records(world.ledger.records()).expect("whole");
    assert!(restored.vswitch(id) == world.ledger.vswitch(id));
    assert_eq!(restored.counts(id), world.ledger.counts(id));
}

/// Promise: the oldest ranges of networks make room for new ones. A snapshot
/// keeps all remaining ranges.
#[test]
fn ranges_of_networks_are_bounded_and_restored() {
    let mut world = World::new();
    let id = world.vswitch(big());
    let ranges = |network: &str| {
        Command::NoteVSwitch(note(Note::Ranges(NetworkRanges {
            cluster: name("default", ClusterName::new),
            network: name(network, NetworkName::new),
            ranges: (0..200).map(|place| reservation(place, "").range).collect(),
        })))
    };
    for network in ["a", "b", "c"] {
        world.done(ranges(network));
    }
    let restored = Ledger::from_records(world.ledger.records()).expect("whole");
    assert!(restored.vswitch(id) == world.ledger.vswitch(id));
    let kept = restored.vswitch(id).expect("there").networks().iter();
    assert!(kept.map(|one| one.network.as_str()).eq(["b", "c"]));
}
