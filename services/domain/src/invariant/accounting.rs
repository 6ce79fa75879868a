//! Invariants about address counters and leaked addresses (A9, A13 and A15).

use super::{Violation, violation};
use crate::address::{Family, address, contains_address};
use crate::id::NodeId;
use crate::ledger::addresses::CompactState;
use crate::ledger::vswitches::initial_counts;
use crate::ledger::{Counts, Ledger, NodeUsage};
use crate::row::{AddressState, NO_NODE, Phase};
use std::collections::BTreeMap;

/// Checks that the counters of all vSwitches and nodes match a full recount, and that each
/// vSwitch's counters add up to its size (invariant A9).
pub(super) fn counters_match_recount(ledger: &Ledger) -> Result<(), Violation> {
    let mut rows = 0;
    for vswitch in ledger.vswitches() {
        let mut recounted = initial_counts(vswitch);
        for subnet in vswitch.subnets() {
            for (number, place) in ledger.addresses.in_subnet(subnet) {
                rows += 1;
                if let Some(counts) = recounted.family_mut(Family::of(address(number))) {
                    counts.record_transition(Phase::NeverUsed, place.phase());
                }
            }
        }
        let entry = ledger.vswitches.get(vswitch.id);
        let counts = entry.map(|entry| entry.counts).unwrap_or_default();
        let shown = ledger.counts(vswitch.id).unwrap_or_default();
        let sums = |counts: &Counts| counts.families().all(|(_, family)| family.sums_to_size());
        if !sums(&counts) || !sums(&shown) || counts != recounted {
            let name = &vswitch.name;
            return violation(
                "A9",
                format!(
                    "the address counters of vSwitch {name} ({counts}) do not match a recount ({recounted})"
                ),
            );
        }
    }
    if rows != ledger.sizes().addresses {
        return violation(
            "A9",
            format!(
                "the ledger has {} address records, but only {rows} are inside a vSwitch",
                ledger.sizes().addresses
            ),
        );
    }
    node_counters_match_recount(ledger)
}

fn node_counters_match_recount(ledger: &Ledger) -> Result<(), Violation> {
    let mut recounted: BTreeMap<NodeId, NodeUsage> = BTreeMap::new();
    for (number, place) in ledger.addresses.span(0, u128::MAX) {
        let Some(node) = place.node() else { continue };
        let usage = recounted.entry(node).or_default();
        let standing = &mut usage.families[Family::of(address(number)) as usize];
        match place.phase() {
            Phase::Bound => standing.bound += 1,
            Phase::Idle => standing.idle += 1,
            Phase::Cooling => standing.cooling += 1,
            Phase::Held => standing.held += 1,
            _ => standing.in_transit += 1,
        }
    }
    for node in ledger.nodes() {
        let mut usage = recounted.remove(&node.id).unwrap_or_default();
        usage.allocations = ledger.node_allocations(node.id).count() as u32;
        if ledger.usage(node.id) != Some(&usage) {
            let counted = ledger.usage(node.id).copied().unwrap_or_default();
            return violation(
                "A9",
                format!(
                    "the address counters of node {} do not match a recount; recorded: {counted}; recounted: {usage}",
                    node.name
                ),
            );
        }
    }
    // Ignore the addresses on detached ENIs, which belong to no node.
    recounted.remove(&NO_NODE);
    match recounted.keys().next() {
        Some(node) => violation(
            "A9",
            format!("addresses are recorded on node {node}, which does not exist"),
        ),
        None => Ok(()),
    }
}

/// Checks that no address has leaked (invariant A13). If an address is recorded for an allocation,
/// node, claim or reported sandbox, then that owner must exist. If an address is waiting to become
/// free, it must be in the expiry queue.
pub(super) fn nothing_leaks(ledger: &Ledger) -> Result<(), Violation> {
    let queued: BTreeMap<u128, u64> = ledger
        .addresses
        .cooling()
        .map(|(at, number)| (number, at))
        .collect();
    for (number, place) in ledger.addresses.span(0, u128::MAX) {
        let kept = match ledger.state_of(place) {
            Some(AddressState::Bound { key, .. }) => ledger
                .allocation(&key)
                .is_some_and(|row| contains_address(&row.addresses, address(number))),
            Some(AddressState::Idle { node, .. } | AddressState::Lent { node, .. }) => {
                node == NO_NODE || ledger.node(node).is_some()
            }
            Some(AddressState::Held { claim, .. }) => ledger.claim(claim).is_some(),
            Some(AddressState::Disputed { claim }) => {
                ledger.claim(claim).is_some() && ledger.is_contested(address(number))
            }
            Some(AddressState::Quarantined { .. }) => ledger.is_contested(address(number)),
            Some(
                AddressState::Cooling { until_ms, .. } | AddressState::Answered { until_ms, .. },
            ) => queued.get(&number) == Some(&until_ms),
            Some(_) => true,
            None => false,
        };
        if !kept {
            return violation(
                "A13",
                format!(
                    "{} is in state {}, but has no owner and is not scheduled to be freed",
                    address(number),
                    place.phase().name()
                ),
            );
        }
    }
    let cooling = |(_, place): &(u128, &CompactState)| {
        matches!(
            ledger.state_of(place),
            Some(AddressState::Cooling { .. } | AddressState::Answered { .. })
        )
    };
    let cooling = ledger.addresses.span(0, u128::MAX).filter(cooling).count();
    if cooling == queued.len() {
        Ok(())
    } else {
        violation(
            "A13",
            format!(
                "{} addresses are scheduled to be freed, but {cooling} are cooling",
                queued.len()
            ),
        )
    }
}

/// Checks that each subnet's free count equals its size minus all excluded and non-free addresses
/// (invariant A15). During a recovery, the free count must be 0.
pub(super) fn free_counts_are_correct(ledger: &Ledger) -> Result<(), Violation> {
    for vswitch in ledger.vswitches() {
        for subnet in vswitch.subnets() {
            let taken = ledger
                .addresses
                .in_subnet(subnet)
                .filter(|(_, place)| place.phase() != Phase::Free)
                .count();
            let counts = initial_counts(vswitch);
            let usable = counts
                .family(subnet.family())
                .map_or(0, |counts| counts.free);
            let shown = ledger.counts(vswitch.id).unwrap_or_default();
            let free = shown
                .family(subnet.family())
                .map_or(0, |counts| counts.free);
            let right = if ledger.is_recovering() {
                0
            } else {
                usable.saturating_sub(taken as u128)
            };
            if free != right {
                let what = format!(
                    "the counter of {} shows {free} free addresses, but {taken} of {usable} are taken",
                    subnet.cidr
                );
                return violation("A15", what);
            }
        }
    }
    Ok(())
}
