//! Old rules for what log entries, events and snapshots store.

use super::*;
use crate::address::AddressRange;
use crate::ledger::{Record, STATE_VERSION};

fn with_reservations(version: ClusterVersion, count: u8) -> World {
    let mut world = World::at(version);
    for host in 1..=count {
        let first = ip(&format!("10.0.0.{}", 2 * host));
        let reservation = Reservation {
            range: AddressRange { first, last: first },
            owner: name("storage", Reason::new),
            comment: name("", Reason::new),
            until_wall_ms: None,
        };
        world.done(Command::NoteVSwitch(NoteVSwitch {
            name: name("vsw-a", VSwitchName::new),
            note: Note::Reserve(reservation),
        }));
    }
    world
}

/// Promise: from version 2 on, a log entry states its cluster version.
#[test]
fn an_entry_states_its_version() {
    // The ID of the leader takes 18 bytes, and the version two more.
    changed_in(V2, [18, 20], |version| {
        let entry = Entry {
            version,
            header: Header {
                ledger_time_ms: 0,
                wall_time_ms: 0,
            },
            leader_boot: Default::default(),
            batch: 0,
            proposals: Vec::new(),
        };
        encode_entry(&entry).len()
    });
}

/// Promise: a snapshot has a format that every server of its cluster version can read.
#[test]
fn a_snapshot_has_the_format_of_its_version() {
    let formats = [V1, V2, V3, V4, V5, V6, newest()].map(|version| {
        match World::at(version).ledger.records().next() {
            Some(Record::Header(header)) => header.state_version,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(formats, [1, 2, 3, 4, 5, 6, STATE_VERSION]);
}

/// Promise: from version 2 on, a snapshot has a record with the cluster version.
#[test]
fn a_snapshot_states_its_version() {
    changed_in(V2, [false, true], |version| {
        let world = World::at(version);
        let mut records = world.ledger.records();
        records.any(|record| matches!(record, Record::Cluster(_)))
    });
}

/// Promise: from version 6 on, a snapshot splits a vSwitch that has many reservations.
#[test]
fn a_large_vswitch_is_split() {
    changed_in(V6, [false, true], |version| {
        let world = with_reservations(version, 33);
        let is_part = |record: &Record| matches!(record, Record::VSwitch(_));
        world.ledger.records().filter(is_part).count() > 1
    });
}

/// Promise: from version 12 on, an event leaves out the reservations that it does not change.
#[test]
fn an_event_leaves_out_unchanged_reservations() {
    changed_in(V12, [false, true], |version| {
        let world = with_reservations(version, 2);
        world.groups.last().expect("the second one").is_trimmed
    });
}
