//! Invariants about ENIs and cloud jobs (E1 and E2).

use super::{Violation, violation};
use crate::address::{Family, address};
use crate::id::{EniId, EniNumber, JobId};
use crate::ledger::Ledger;
use crate::row::{AddressState, Eni, EniState, Job, NO_NODE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Checks that each ENI's addresses belong to its vSwitch, and that no node or ENI exceeds its
/// limits (invariant E1). ENIs without a row are not managed by Berth, and are not checked.
pub(super) fn addresses_match_enis(ledger: &Ledger) -> Result<(), Violation> {
    let mut names: BTreeMap<&EniId, EniNumber> = BTreeMap::new();
    for eni in ledger.enis() {
        if let Some(other) = eni.id.as_ref().and_then(|id| names.insert(id, eni.number)) {
            return violation(
                "E1",
                format!(
                    "ENI records {other} and {} have the same cloud id",
                    eni.number
                ),
            );
        }
        let on_it = ledger.addresses_on(eni);
        eni_within_limits(ledger, eni, &on_it)?;
        let elsewhere = |at: &&IpAddr| {
            let vswitch = ledger.vswitch_containing(**at);
            vswitch.is_none_or(|vswitch| vswitch.id != eni.vswitch)
        };
        if let Some(at) = on_it.iter().find(elsewhere) {
            return violation(
                "E1",
                format!(
                    "{at} is on ENI {}, which belongs to a different vSwitch",
                    eni.number
                ),
            );
        }
    }
    for node in ledger.nodes() {
        let mut vlans: Vec<u16> = { ledger.enis_of(node.id) }
            .filter_map(|eni| eni.vlan)
            .collect();
        vlans.sort_unstable();
        if let Some(pair) = vlans.windows(2).find(|pair| pair[0] == pair[1]) {
            let what = format!("VLAN {} on node {} is used by two ENIs", pair[0], node.name);
            return violation("E1", what);
        }
        let used = ledger.eni_slots_used(node.id);
        if used > node.eni_slots {
            return violation(
                "E1",
                format!(
                    "node {} has {used} ENIs, but its limit is {}",
                    node.name, node.eni_slots
                ),
            );
        }
    }
    Ok(())
}

fn eni_within_limits(ledger: &Ledger, eni: &Eni, on_it: &[IpAddr]) -> Result<(), Violation> {
    let Some(node) = ledger.node(eni.node) else {
        return Ok(());
    };
    // Do not check the limit for an ENI from before the last recovery. The ledger may list outdated
    // addresses on it, in addition to those of the reported pods. The audit removes the outdated
    // ones later.
    let is_exact = ledger
        .recovery()
        .is_none_or(|row| !row.is_older_eni(eni.number));
    for family in Family::ALL {
        let used = on_it.iter().filter(|at| Family::of(**at) == family).count();
        if is_exact && used > node.addresses_per_eni as usize {
            return violation(
                "E1",
                format!(
                    "ENI {} has {used} {family} addresses, but its limit is {}",
                    eni.number, node.addresses_per_eni
                ),
            );
        }
    }
    let twice = on_it.windows(2).find(|pair| pair[0] == pair[1]);
    match twice {
        Some(pair) => violation(
            "E1",
            format!("{} is recorded twice on ENI {}", pair[0], eni.number),
        ),
        None => Ok(()),
    }
}

/// Checks that every address or ENI that is being changed in the cloud belongs to a cloud job, and
/// that no two jobs share an address (invariant E2).
pub(super) fn jobs_own_their_addresses(ledger: &Ledger) -> Result<(), Violation> {
    let mut named: BTreeMap<IpAddr, JobId> = BTreeMap::new();
    let mut worked_on: BTreeSet<EniNumber> = BTreeSet::new();
    for job in ledger.jobs() {
        job_owns_its_addresses(ledger, job)?;
        worked_on.insert(job.eni);
        for at in &job.addresses {
            if let Some(other) = named.insert(*at, job.id) {
                return violation(
                    "E2",
                    format!("{at} belongs to two cloud jobs, {other} and {}", job.id),
                );
            }
        }
    }
    for (number, place) in ledger.addresses.span(0, u128::MAX) {
        let by = match ledger.state_of(place) {
            Some(AddressState::Reserved { job, .. } | AddressState::Releasing { job, .. }) => job,
            _ => continue,
        };
        let at = address(number);
        if named.get(&at) != Some(&by) {
            return violation(
                "E2",
                format!("{at} is waiting for cloud job {by}, but that job does not list it"),
            );
        }
    }
    enis_are_settled(ledger, &worked_on)
}

fn job_owns_its_addresses(ledger: &Ledger, job: &Job) -> Result<(), Violation> {
    let Some(eni) = ledger.eni(job.eni) else {
        // Invariant A20 reports a job whose ENI is missing.
        return Ok(());
    };
    if (eni.node, eni.vswitch) != (job.node, job.vswitch) {
        return violation(
            "E2",
            format!(
                "cloud job {} and its ENI have different nodes or vSwitches",
                job.id
            ),
        );
    }
    for at in &job.addresses {
        let its_own = match ledger.address_state(*at) {
            Some(AddressState::Reserved { job: by, node }) => {
                by == job.id && node == job.node && job.work.adds_addresses()
            }
            Some(AddressState::Releasing { job: by, node }) => {
                by == job.id && node.is_none_or(|node| node == job.node)
            }
            _ => false,
        };
        if !its_own {
            let state = ledger.phase(*at).name();
            return violation(
                "E2",
                format!(
                    "cloud job {} lists {at}, but the address is not recorded as belonging to that job (state: {state})",
                    job.id
                ),
            );
        }
    }
    Ok(())
}

fn enis_are_settled(ledger: &Ledger, worked_on: &BTreeSet<EniNumber>) -> Result<(), Violation> {
    for eni in ledger.enis() {
        let number = eni.number;
        let is_settled = matches!(eni.state, EniState::InUse | EniState::Kept);
        if !is_settled && !worked_on.contains(&number) {
            return violation(
                "E2",
                format!(
                    "ENI {number} is stuck in state \"{}\", because no cloud job is working on it",
                    eni.state.name()
                ),
            );
        }
        let is_kept = eni.node == NO_NODE;
        if eni.state == EniState::Kept && !is_kept || eni.state == EniState::InUse && is_kept {
            let what = format!(
                "ENI {number} is in state \"{}\", which is inconsistent with the node recorded for it (node id {})",
                eni.state.name(),
                eni.node
            );
            return violation("E2", what);
        }
        if eni.id.is_none() && !matches!(eni.state, EniState::Planned | EniState::Leaving) {
            return violation(
                "E2",
                format!(
                    "ENI {number} is in state \"{}\", but has no cloud id",
                    eni.state.name()
                ),
            );
        }
    }
    Ok(())
}
