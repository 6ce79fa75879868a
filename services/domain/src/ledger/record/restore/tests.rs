use crate::Ledger;
use crate::apply::testing::*;
use crate::command::{Command, Stock};
use crate::id::*;
use crate::invariant;
use crate::ledger::{Error, Record, STATE_VERSION};
use crate::row::{Change, Policy};
use crate::version::{V4, V5};

/// Every kind of record.
fn world() -> World {
    let mut world = World::new();
    world.bind(world.add("a", "10.0.0.5"));
    world.claim("10.0.0.9", Policy::Ttl { ttl_ms: 5 });
    world.bind(world.add_static("b", "10.0.0.9"));
    world.now_ms += 1;
    world.release(world.del("b"));
    world.release(world.del("unknown"));
    world.now_ms += 1;
    world.bind(world.add("b", "10.0.0.6"));
    let stock = Stock {
        vswitch: world.vswitch,
        node: world.nodes[1],
        eni: Some(name("eni-1", EniId::new)),
        addresses: vec![ip("10.0.0.7")],
    };
    let answer = world.propose(proposal(Command::Stock(stock), "request-1"));
    assert!(answer.result.is_ok());
    world
}

/// Promise: the records of a ledger make the same ledger, with the same header, indexes and rules.
#[test]
fn there_and_back() {
    let world = world();
    let restored = Ledger::from_records(world.ledger.records()).expect("its own records");
    assert!(restored.records().eq(world.ledger.records()));
    assert_eq!(restored.digest(), world.ledger.digest());
    assert_eq!(restored.sizes(), world.ledger.sizes());
    assert_eq!(restored.ledger_time_ms(), world.now_ms);
    assert_eq!(restored.next_due_ms(), world.ledger.next_due_ms());
    assert_eq!(invariant::check_all(&restored), []);
    assert!(restored.tombstone(&key("b")).is_some() && restored.allocation(&key("b")).is_some());
}

/// Promise: compact records make the same ledger, also one that needs a repair; an older cluster gets none of them.
#[test]
fn compact_records_make_the_same_ledger() {
    let World {
        mut ledger,
        vswitch,
        ..
    } = world();
    let saved = |ledger: &Ledger| {
        let restored = Ledger::from_records(ledger.compact_records()).expect("its own records");
        assert!(restored.records().eq(ledger.records()));
        ledger.records().count() - ledger.compact_records().count()
    };
    ledger.cluster_row.version = V4;
    assert_eq!(saved(&ledger), 0);
    ledger.cluster_row.version = V5;
    assert_eq!(saved(&ledger), 2);
    let bound = ledger.address_state(ip("10.0.0.5"));
    ledger.install(&[Change::address(vswitch, ip("10.0.0.8"), None, bound)]);
    assert_eq!(saved(&ledger), 2, "its allocation does not name it");
    ledger.install(&[Change::address(vswitch, ip("10.0.0.5"), None, None)]);
    assert_eq!(saved(&ledger), 1, "an allocation lacks its address");
}

/// Promise: records of a frozen ledger are of that moment, whatever is applied while they are read.
#[test]
fn frozen_while_it_goes_on() {
    let mut world = world();
    let expected: Vec<Record> = world.ledger.records().collect();
    let mut records = world.ledger.records();
    let mut seen: Vec<Record> = records.by_ref().take(3).collect();
    for n in 20..200 {
        world.bind(world.add(&format!("s{n}"), &format!("10.0.0.{n}")));
    }
    world.release(world.del("a"));
    seen.extend(records);
    assert_eq!(seen, expected);
}

/// Promise: a snapshot without its header, of another form, or with an address that no ledger can store makes no ledger. Any other
/// dangling reference loads whole, and is reported.
#[test]
fn damaged_snapshots() {
    let records: Vec<Record> = world().ledger.records().collect();
    let error = |records: Vec<Record>| {
        Ledger::from_records(records)
            .map(|_| ())
            .expect_err("damaged")
    };
    assert_eq!(error(records[1..].to_vec()), Error::Header);
    let twice: Vec<Record> = records[..1].iter().chain(&records).cloned().collect();
    assert_eq!(error(twice), Error::Header);
    let mut future = records.clone();
    if let Record::Header(header) = &mut future[0] {
        header.state_version = STATE_VERSION + 1;
    }
    let refused = error(future);
    assert!(
        matches!(
            refused,
            Error::StateVersion {
                found: 7,
                oldest: 1,
                newest: 6
            }
        ),
        "{refused:?}"
    );
    for what in ["vSwitch", "node", "claim", "allocation"] {
        let is = |record: &Record| match what {
            "vSwitch" => matches!(record, Record::VSwitch(_)),
            "node" => matches!(record, Record::Node(_)),
            "claim" => matches!(record, Record::Claim(_)),
            _ => matches!(record, Record::Allocation(_)),
        };
        let without: Vec<Record> = records
            .iter()
            .filter(|record| !is(record))
            .cloned()
            .collect();
        assert!(without.len() < records.len());
        if matches!(what, "vSwitch" | "allocation") {
            assert!(matches!(error(without), Error::Dangling { .. }), "{what}");
            continue;
        }
        let loaded = Ledger::from_records(without.clone()).expect("it loads");
        assert!(loaded.records().eq(without), "{what}");
        assert!(
            invariant::check_all(&loaded)
                .iter()
                .any(|rule| rule.id == "A20"),
            "{what}"
        );
    }
}
