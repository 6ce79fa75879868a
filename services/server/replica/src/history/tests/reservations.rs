//! Tests the events of a vSwitch that has many reservations.

use super::*;
use crate::codec::decode_group;
use berth_domain::address::{AddressRange, number};
use berth_domain::command::{Note, NoteVSwitch, SetClusterVersion};
use berth_domain::row::Reservation;
use berth_domain::version::{ClusterVersion, V11, V12};

/// The number of addresses that the story reserves one by one.
const HOSTS: u8 = 40;

/// The ledger after each step of a story, and each step's events. Step `n` happens at `n` seconds.
struct Story {
    ledgers: Vec<Ledger>,
    entries: Entries,
}

fn host(number: u8) -> std::net::IpAddr {
    [10, 0, 0, 10 + number].into()
}

fn range(first: u8, last: u8) -> AddressRange {
    AddressRange {
        first: host(first),
        last: host(last),
    }
}

fn reserve(range: AddressRange, comment: &str) -> Note {
    Note::Reserve(Reservation {
        range,
        owner: Reason::new("network-team").expect("a text"),
        comment: Reason::new(comment).expect("a text"),
        until_wall_ms: None,
    })
}

/// Reserves many addresses, edits and removes some reservations, and finally deletes the vSwitch.
fn story(version: ClusterVersion) -> Story {
    let name = VSwitchName::new("a").expect("a name");
    let mut notes = Vec::from_iter((0..HOSTS).map(|at| reserve(range(at, at), "a host")));
    notes.extend([
        reserve(range(3, 3), "another comment"),
        Note::Describe(Some(Description::new("the office").expect("a text"))),
        Note::Unreserve(range(3, 3)),
        Note::Unreserve(range(4, 4)),
        reserve(range(3, 4), "a pair"),
    ]);
    let mut steps = vec![
        proposal(Command::SetClusterVersion(SetClusterVersion {
            to: version,
        })),
        create_vswitch("a", "10.0.0.0/24", 1_000),
    ];
    steps.extend(notes.into_iter().map(|note| {
        let name = name.clone();
        proposal(Command::NoteVSwitch(NoteVSwitch { name, note }))
    }));
    let delete = berth_domain::command::DeleteVSwitch { name };
    steps.push(proposal(Command::DeleteVSwitch(delete)));
    let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
    let mut ledgers = Vec::new();
    let mut entries = Vec::new();
    for (index, step) in (1..).zip(steps) {
        let header = Header {
            ledger_time_ms: index * 1_000,
            wall_time_ms: index * 1_000,
        };
        let applied = ledger.apply(&header, vec![step]);
        assert!(applied.answers[0].result.is_ok(), "{applied:?}");
        entries.push((index, applied.groups.into()));
        ledgers.push(ledger.clone());
    }
    Story { ledgers, entries }
}

/// Promise: an event's size does not depend on the vSwitch's other reservations, and replaying the
/// stored events still reproduces the ledger. The control: at cluster version 11 the events grow.
#[test]
fn an_event_stores_only_the_changed_reservations() {
    let growth = |version| {
        let story = story(version);
        let mut replayed = Ledger::new(ClusterId::new("test").expect("a name"));
        let mut sizes = Vec::new();
        for ((_, groups), ledger) in story.entries.iter().zip(&story.ledgers) {
            let stored = encode_group(&groups[0]);
            let group = decode_group(&stored).expect("decoded");
            replayed.replay(&group).expect("replayed");
            assert_eq!(replayed.digest(), ledger.digest(), "{group:?}");
            sizes.push(stored.len());
        }
        let (_deletion, later) = sizes[2..].split_last().expect("events");
        later.iter().max().expect("events") / later[0]
    };
    assert_eq!(growth(V12), 1);
    assert!(growth(V11) >= 10);
}

/// Promise: a vSwitch's past rows, and the changes to one address's reservation, are found both in
/// trimmed events and in the whole rows that earlier releases stored.
#[test]
fn past_reservations_are_known() {
    for version in [V11, V12] {
        let story = story(version);
        let (_directory, path) = store();
        let running = start(&path, None);
        for (index, groups) in &story.entries {
            running.feeder.applied(*index, groups);
        }
        let reader = &running.reader;
        let rows = |ledger: &Ledger| {
            VSwitches::from_iter(ledger.vswitches().map(|row| (row.id, Arc::clone(row))))
        };
        block(async {
            // Look back both from before the vSwitch's deletion and from after it.
            for count in [story.ledgers.len() - 1, story.ledgers.len()] {
                let now = &story.ledgers[count - 1];
                for then in &story.ledgers[..count] {
                    let subnet = number(ip("10.0.0.0"))..=number(ip("10.0.0.255"));
                    let at_ms = then.wall_time_ms();
                    let found = reader.vswitches_at(at_ms, rows(now), now.revision(), subnet);
                    assert_eq!(found.await.expect("read"), rows(then), "at {at_ms}");
                }
            }
            let last = Revision(story.ledgers.len() as u64);
            let mut query = about(Subject::AddressAndReservation(host(3)));
            let all = reader.list(query.clone(), last).await.expect("read");
            assert_eq!(revisions(&all), [6, 43, 45, 47, 48]);
            query.newest_first = true;
            query.after = Revision(47);
            query.limit = 2;
            let page = reader.list(query, last).await.expect("read");
            assert_eq!(revisions(&page), [45, 43]);
            assert!(page.more);
        });
        running.writer.finish();
    }
}
