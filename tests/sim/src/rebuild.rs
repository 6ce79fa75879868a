//! Rebuilds a ledger from the copy of its claims and settings with the shipped code, and checks the result.

use crate::make;
use crate::world::Violation;
use berth_domain::id::{ClusterId, Reason};
use berth_domain::ledger::Record;
use berth_domain::row::{EniState, RecoveryKind};
use berth_domain::{Ledger, invariant};
use berthd_recovery::offline::{Recovered, RecoveryRequest, empty_ledger_like, recover_ledger};
use berthd_replica::backup::copy::LoadedCopy;
use std::collections::BTreeSet;
use std::fmt::Display;

/// Rebuilds a clone of the lost ledger, over the backup and over nothing. The run goes on as if that had not happened.
pub fn rehearse(lost: &Ledger, backup: &Ledger) -> Result<(), Violation> {
    // The oracle reports a broken ledger under its own rule.
    if lost.revision() <= backup.revision() || !invariant::check_all(lost).is_empty() {
        return Ok(());
    }
    if backup.is_related_to(lost) {
        rebuild(lost, Some(backup), lost.wall_time_ms())?;
    }
    rebuild(lost, None, lost.wall_time_ms()).map(drop)
}

/// The groups begin after the backup, or with the first revision if there is none.
pub fn rebuild(
    lost: &Ledger,
    backup: Option<&Ledger>,
    wall_ms: u64,
) -> Result<Recovered, Violation> {
    let copy = Ledger::from_copy(lost.copy()).map_err(|error| broken("restore", error))?;
    let order = RecoveryRequest {
        cluster: ClusterId::new(&format!("rebuilt-{}", lost.revision())).ok(),
        principal: make::principal("operator/rebuild"),
        reason: Reason::new("a majority is lost").expect("plain"), // fixed text within the limit
        unknown_nodes: true,
        wall_ms,
        copy: Some(LoadedCopy {
            ledger: copy.clone(),
            with_facts: BTreeSet::new(),
        }),
    };
    let source = match backup {
        Some(ledger) => Recovered {
            ledger: ledger.clone(),
            groups: Vec::new(),
        },
        None => empty_ledger_like(&copy, &order),
    };
    let rebuilt = recover_ledger(source.ledger.clone(), RecoveryKind::Restored, &order);
    let mut rebuilt = rebuilt.map_err(|error| broken("restore", error))?;
    let mut wrong = invariant::check_all(&rebuilt.ledger);
    wrong.extend(invariant::replays(&source.ledger, &rebuilt.groups, &rebuilt.ledger).err());
    if let Some(first) = wrong.first() {
        return Err(broken(first.id, &first.what));
    }
    keeps_what_was_declared(lost, &rebuilt.ledger)?;
    rebuilt.groups.splice(..0, source.groups);
    Ok(rebuilt)
}

fn keeps_what_was_declared(lost: &Ledger, rebuilt: &Ledger) -> Result<(), Violation> {
    if let Some(row) = declared(lost)
        .symmetric_difference(&declared(rebuilt))
        .next()
    {
        return Err(broken("A3", format!("only one of the ledgers has {row}")));
    }
    for eni in lost
        .enis()
        .filter(|eni| matches!(eni.state, EniState::InUse | EniState::Kept))
    {
        let kept = rebuilt
            .eni(eni.number)
            .map(|row| rebuilt.addresses_on(row))
            .unwrap_or_default();
        for address in lost.addresses_on(eni) {
            let is_moving = lost.jobs().any(|job| job.addresses.contains(&address));
            if lost.claim_with(address).is_some() && !is_moving && !kept.contains(&address) {
                return Err(broken(
                    "E7",
                    format!("{address} has left ENI {}", eni.number),
                ));
            }
        }
    }
    Ok(())
}

/// A new kind of row counts as declared until it is listed here, so the copy cannot forget it.
fn declared(ledger: &Ledger) -> BTreeSet<String> {
    let rows = ledger.records().filter_map(|record| match record {
        Record::Claim(row) => Some(format!(
            "claim {} at {:?} with {:?} and {:?}, used: {}",
            row.name,
            row.addresses,
            row.policy,
            row.security_groups,
            row.had_a_holder()
        )),
        Record::Node(row) => Some(format!(
            "node {} of {:?} at {:?}",
            row.name, row.pool, row.endpoint
        )),
        Record::Cluster(row) => (row.uid != 0).then(|| format!("the uid {}", row.uid)),
        Record::Header(_)
        | Record::Address { .. }
        | Record::Allocation(_)
        | Record::Bound(_)
        | Record::Tombstone(_)
        | Record::Request(_)
        | Record::Member(_)
        | Record::Recovery(_)
        | Record::Stray(_)
        | Record::Eni(_)
        | Record::Job(_)
        | Record::Session(_) => None,
        setting => Some(format!("{setting:?}")),
    });
    rows.collect()
}

fn broken(rule: &'static str, what: impl Display) -> Violation {
    Violation::new(rule, format!("after a rebuild from the copy: {what}"))
}
