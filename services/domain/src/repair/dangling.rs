//! Finds the ENIs, cloud jobs and addresses that contradict other rows.

use super::{Finding, why_orphaned};
use crate::address::contains_address;
use crate::command::{Command, Repair};
use crate::id::{EniNumber, VSwitchId};
use crate::ledger::Ledger;
use crate::reference;
use crate::row::{AddressState, EniState, Job, Phase, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(super) fn findings(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let mend = |eni| Command::Repair(Repair::MendEni { eni });
    let jobs = ledger
        .jobs()
        .filter(|job| is_broken_job(ledger, job))
        .map(move |job| Finding {
            rule: "E2",
            what: format!(
                "cloud job {} contradicts the record of its ENI or of its addresses",
                job.id
            ),
            remedy: "end the job without a call to the cloud; none of its addresses becomes free",
            command: mend(job.eni),
        });
    let enis = ledger.enis().filter_map(move |eni| {
        Some(Finding {
            rule: "A20",
            what: broken_eni(ledger, eni.number)?,
            remedy: "delete the ENI in the cloud, unless a pod uses it",
            command: mend(eni.number),
        })
    });
    let addresses = broken_addresses(ledger).into_iter().map(|address| Finding {
        rule: "A20",
        what: format!("the state of {address} contradicts the other records"),
        remedy: "record the address for the pod or claim that lists it, or else withhold it until an audit finds it unused",
        command: Command::Repair(Repair::RebuildAddress { address }),
    });
    jobs.chain(enis).chain(addresses)
}

/// Returns true if the job's ENI is missing or on another node, or if one of the job's addresses is
/// used by something else.
pub(crate) fn is_broken_job(ledger: &Ledger, job: &Job) -> bool {
    let is_others = |at: &IpAddr| {
        !matches!(ledger.phase(*at), Phase::Reserved | Phase::Releasing) || ledger.is_contested(*at)
    };
    ledger.eni(job.eni).is_none_or(|eni| eni.node != job.node)
        || job.addresses.iter().any(is_others)
}

/// Returns why the ENI must be deleted, or `None` if its row is consistent.
pub(crate) fn broken_eni(ledger: &Ledger, number: EniNumber) -> Option<String> {
    let eni = ledger.eni(number)?;
    let row = Record::Eni(eni.clone());
    let (name, _) = reference::describe(&row);
    if !matches!(eni.state, EniState::InUse | EniState::Kept) {
        let is_stuck = ledger.jobs().all(|job| job.eni != number);
        return is_stuck.then(|| {
            format!(
                "{name} is {}, but no cloud job works on it",
                eni.state.name()
            )
        });
    }
    let target = reference::missing(ledger, &row).next()?;
    Some(format!(
        "{name} refers to {target}, which the ledger no longer has"
    ))
}

/// Returns the addresses whose state contradicts other rows, and that [`Repair::RebuildAddress`]
/// can repair.
pub(crate) fn broken_addresses(ledger: &Ledger) -> BTreeSet<IpAddr> {
    let dangling = reference::all_tables(ledger).filter_map(|row| {
        let Record::Address { address, state, .. } = &row else {
            return None;
        };
        let is_quarantined =
            matches!(state, AddressState::Quarantined { .. }) && !ledger.is_contested(*address);
        let dangles = reference::missing(ledger, &row).next().is_some()
            && why_orphaned(ledger, *address, contains_address).is_none();
        (is_quarantined || dangles).then_some(*address)
    });
    dangling
        .chain(unprotected_addresses(ledger, reference::all_tables(ledger)).into_keys())
        .collect()
}

/// Returns the addresses that are at risk of being assigned twice. One of `rows` uses them, but
/// their state says that they are available. A consistent ledger has no such addresses.
pub(crate) fn unprotected_addresses(
    ledger: &Ledger,
    rows: impl Iterator<Item = Record>,
) -> BTreeMap<IpAddr, VSwitchId> {
    let mut found = BTreeMap::new();
    for row in rows {
        let listed = match &row {
            Record::Allocation(row) => &row.addresses[..],
            Record::Claim(row) => &row.addresses,
            Record::Stray(row) => &row.addresses,
            Record::Job(row) => &row.addresses,
            Record::Eni(eni)
                if eni.state != EniState::Leaving && ledger.vswitch(eni.vswitch).is_none() =>
            {
                &[eni.primary]
            }
            _ => continue,
        };
        for &address in listed {
            if matches!(
                ledger.phase(address),
                Phase::NeverUsed | Phase::Free | Phase::Idle | Phase::Cooling
            ) && let Some(vswitch) = ledger.vswitch_containing(address)
                && !vswitch.excludes(address)
            {
                found.insert(address, vswitch.id);
            }
        }
    }
    found
}
