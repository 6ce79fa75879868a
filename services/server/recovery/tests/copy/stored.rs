//! The copy's parts: when they change, how large they get, and that they stay readable.

use crate::world::{WALL_MS, World, address, claim_name};
use berth_conventions::rebuild::PARTS_MAX;
use berth_domain::Ledger;
use berth_domain::command::{Command, NoteOwners};
use berth_domain::id::*;
use berth_domain::ledger::Record;
use berth_domain::row::{AddressState, LastUse, Node};
use berthd_replica::backup::copy::read;
use berthd_replica::samples::key;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// Every claim has a workload of its own with a random name, which compresses badly. There is a node for every ten.
fn with_claims(count: u32) -> World {
    let mut world = World::new();
    world.start_static("db-0", 1);
    world.stop("db-0");
    let sample = world.ledger.claims().next().expect("a claim");
    let node = world.ledger.nodes().next().expect("a node");
    let mut records = Vec::from_iter(world.ledger.records());
    for number in 1..count {
        let random = blake3::hash(&number.to_le_bytes()).to_hex();
        let workload = format!("orders-postgres-{}", &random[..10]);
        let mut row = (**sample).clone();
        row.id = ClaimId(u64::from(number) * 1_024);
        row.name = claim_name(&format!("{workload}-0"));
        row.name.namespace =
            Namespace::new(&format!("team-{}-production", &random[10..13])).expect("a name");
        row.addresses = vec![address(number * 17)];
        row.first_add_wall_ms = WALL_MS + u64::from(number) * 61_237;
        row.last_use = Some(Arc::new(LastUse {
            network: key("any").network,
            is_legacy: false,
        }));
        let life_cycle = Arc::make_mut(row.life_cycle.get_or_insert_default());
        life_cycle.owners = Some(Owners::new(&format!("StatefulSet/{workload}")).expect("a name"));
        let state = AddressState::Held {
            claim: row.id,
            on: None,
        };
        records.push(Record::Address {
            vswitch: row.vswitch,
            address: row.addresses[0],
            state,
        });
        if number % 10 == 0 {
            records.push(Record::Node(Arc::new(Node {
                id: NodeId(row.id.0 + 1),
                name: NodeName::new(&format!("general-pool-{}", &random[13..25])).expect("a name"),
                identity: NodeIdentity::new(&random[32..]).expect("a name"),
                ..(**node).clone()
            })));
        }
        records.push(Record::Claim(Arc::new(row)));
    }
    World {
        ledger: Ledger::from_records(records).expect("a ledger"),
    }
}

/// Promise: ordinary pods and a static pod's restart leave the parts as they are. Control: a static pod's new owner changes them.
#[test]
fn churn_changes_no_part() {
    let mut world = World::new();
    world.start_static("db-0", 1);
    let before = world.clone();
    world.start("web-1", 2);
    world.start("web-2", 3);
    world.stop("web-1");
    assert!(!world.ledger.may_copy_differ_since(before.ledger.revision()));
    assert_eq!(world.parts(), before.parts());
    world.stop("db-0");
    assert_eq!(world.parts(), before.parts());
    world.start_static("db-0", 1);
    assert_eq!(world.parts(), before.parts());

    let bound = world.ledger.revision();
    world.apply(Command::NoteOwners(NoteOwners {
        key: key("db-0").into(),
        generation: Generation(bound.0),
        owners: Owners::new("StatefulSet/db").expect("a name"),
    }));
    assert!(world.ledger.may_copy_differ_since(bound));
    assert_ne!(world.parts(), before.parts());
}

/// Promise: a new claim changes one of several parts, and all of them load as one ledger.
#[test]
fn a_new_claim_changes_one_part() {
    let mut world = with_claims(4_200);
    let before = world.parts();
    assert_eq!(before.len(), 3);
    world.start_static("db-1", 2);
    let after = world.parts();
    assert_eq!(
        after.iter().filter(|part| !before.contains(part)).count(),
        1
    );
    let loaded = read(world.mounted().path()).expect("a copy");
    assert!(loaded.ledger.copy() == world.ledger.copy());
}

/// Promise: 50,000 claims and 5,000 nodes fit into the Secrets that the chart mounts.
#[test]
fn fifty_thousand_claims_fit() {
    let sizes = Vec::from_iter(with_claims(50_000).parts().iter().map(Vec::len));
    println!("bytes in each part: {sizes:?}");
    assert!(sizes.len() <= PARTS_MAX);
    assert!(sizes.iter().all(|bytes| *bytes < 1 << 20));
}

/// Promise: a part that is damaged, of another copy or missing is refused by its name.
#[test]
fn a_wrong_part_is_refused() {
    let mut world = World::new();
    let older = world.parts().remove(0);
    world.start_static("db-0", 1);
    let folder = world.mounted();
    read(folder.path()).expect("the control");
    let file = folder.path().join("a-0");
    let mut damaged = fs::read(&file).expect("a part");
    *damaged.last_mut().expect("a byte") ^= 1;
    for part in [damaged, older] {
        fs::write(&file, part).expect("written");
        let error = read(folder.path()).expect_err("refused");
        assert!(error.contains("a-0 does not match"), "{error}");
    }
    fs::remove_file(file).expect("removed");
    assert!(read(folder.path()).expect_err("refused").contains("a-0"));
}

/// Promise: a copy in the first stored form stays readable. Never write its files again.
#[test]
fn the_first_form_is_read() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/copy-1");
    let copy = read(&folder).expect("a copy");
    let claim = copy.ledger.claim_with(address(1)).expect("a claim");
    assert_eq!(claim.name, claim_name("db-0"));
    assert!(claim.had_a_holder());
    assert_eq!(copy.ledger.cluster().as_str(), "first");
    assert_eq!(copy.with_facts, [key("any").cluster].into());
}
