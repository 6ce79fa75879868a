//! Converts the records of older snapshot formats to the current format, one version at a time.

use super::{Record, STATE_VERSION};
use crate::ledger::Error;

/// A conversion from one snapshot format version to the next. It must be kept for as long as
/// snapshots of that version may exist.
#[derive(Clone, Copy, Debug)]
pub struct Upgrade {
    /// The format version that this step reads. It produces the next version.
    pub from: u32,
    /// A sentence that describes what changed in the format.
    pub what: &'static str,
    /// Converts one record other than the header. It returns `None` to drop the record.
    pub record: fn(Record) -> Option<Record>,
}

/// All conversion steps, in order and without gaps, up to [`STATE_VERSION`].
pub const UPGRADES: &[Upgrade] = &[
    Upgrade {
        from: 1,
        what: "adds the cluster version; older snapshots are read as the first cluster version",
        record: Some,
    },
    Upgrade {
        from: 2,
        what: "adds node pools, ENIs and cloud jobs; older snapshots have none",
        record: Some,
    },
    Upgrade {
        from: 3,
        what: "adds sessions, PodNetworkings and each vSwitch's fencing setting; older snapshots have none, and get the default fencing",
        record: Some,
    },
    Upgrade {
        from: 4,
        what: "adds the machine of each node and a nonce for each cloud job; with an older snapshot, a node's first session sets its machine, \
               and cloud jobs keep their idempotency tokens",
        record: Some,
    },
    Upgrade {
        from: 5,
        what: "adds the nodes' endpoints and UIDs, and certificate identities; older snapshots have none, so no certificate is revoked",
        record: Some,
    },
];

/// Returns the steps that convert the format version `found` to the current one. Returns an error
/// if that version is not supported.
pub(super) fn steps(upgrades: &[Upgrade], found: u32) -> Result<&[Upgrade], Error> {
    let oldest = upgrades.first().map_or(STATE_VERSION, |step| step.from);
    if !(oldest..=STATE_VERSION).contains(&found) {
        return Err(Error::StateVersion {
            found,
            oldest,
            newest: STATE_VERSION,
        });
    }
    Ok(&upgrades[(found - oldest) as usize..])
}

/// Passes one record through all conversion steps.
pub(super) fn apply(steps: &[Upgrade], record: Record) -> Option<Record> {
    let through = |record: Option<Record>, step: &Upgrade| record.and_then(step.record);
    steps.iter().fold(Some(record), through)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ledger;
    use crate::apply::testing::*;
    use crate::row::Node;
    use crate::version::{V1, V2};
    use std::sync::Arc;

    /// Promise: the steps are numbered without a gap and end at today's form.
    #[test]
    fn the_table_has_no_gap() {
        let froms: Vec<u32> = UPGRADES.iter().map(|step| step.from).collect();
        let expected: Vec<u32> = (froms[0]..STATE_VERSION).collect();
        assert_eq!(froms, expected);
    }

    /// The form 0 that never was: its nodes kept their warm targets in tens.
    const FROM_THE_BEGINNING: [Upgrade; 6] = [
        Upgrade {
            from: 0,
            what: "warm targets are counted singly",
            record: |record| {
                Some(match record {
                    Record::Node(row) => Record::Node(Arc::new(Node {
                        warm_target: row.warm_target * 10,
                        ..(*row).clone()
                    })),
                    record => record,
                })
            },
        },
        UPGRADES[0],
        UPGRADES[1],
        UPGRADES[2],
        UPGRADES[3],
        UPGRADES[4],
    ];

    fn of_form(records: Vec<Record>, form: u32) -> Vec<Record> {
        let relabelled = |record: Record| match record {
            Record::Header(mut header) => {
                header.state_version = form;
                Record::Header(header)
            }
            record => record,
        };
        records.into_iter().map(relabelled).collect()
    }

    /// Promise: a snapshot of an older form is read through every step in turn, and gives the ledger that it means.
    #[test]
    fn an_older_form_is_brought_up() {
        let mut world = World::at(V1);
        world.bind(world.add("a", "10.0.0.5"));
        world.warm_target(30);
        let today: Vec<Record> = world.ledger.records().collect();
        let tenth = |record: &Record| match record {
            Record::Node(row) => Record::Node(Arc::new(Node {
                warm_target: row.warm_target / 10,
                ..(**row).clone()
            })),
            record => record.clone(),
        };
        let old: Vec<Record> = of_form(today.iter().map(tenth).collect(), 0);
        let ledger = Ledger::from_older_records(old.clone(), &FROM_THE_BEGINNING).expect("read");
        assert_eq!(
            ledger.node(world.nodes[0]),
            world.ledger.node(world.nodes[0])
        );
        assert_eq!(ledger.digest(), world.ledger.digest());
    }

    /// Promise (negative control): without its step an older form is refused, and so is a newer one, with the numbers.
    #[test]
    fn a_form_without_a_step_is_refused() {
        let records = || World::new().ledger.records().collect();
        let refused = |form| {
            Ledger::from_records(of_form(records(), form))
                .map(|_| "a ledger")
                .expect_err("refused")
        };
        let numbers = |found| Error::StateVersion {
            found,
            oldest: 1,
            newest: 6,
        };
        assert_eq!(refused(0), numbers(0));
        assert_eq!(refused(7), numbers(7));
        assert!(
            refused(7)
                .to_string()
                .contains("state version 7, but this release reads only 1 to 6")
        );
    }

    /// Promise: a snapshot that lost the record of its cluster version, or has one that its form does not have, is refused.
    #[test]
    fn a_lost_cluster_version_is_noticed() {
        let world = World::at(V2);
        let records: Vec<Record> = world.ledger.records().collect();
        let restored = Ledger::from_records(records.clone()).expect("whole");
        assert_eq!(restored.version(), V2);
        let lost = records
            .iter()
            .filter(|record| !matches!(record, Record::Cluster(_)));
        assert!(matches!(
            Ledger::from_records(lost.cloned()),
            Err(Error::Form { version: 2, .. })
        ));
        let early = Ledger::from_records(of_form(records, 1));
        assert!(matches!(early, Err(Error::Form { version: 1, .. })));
    }
}
