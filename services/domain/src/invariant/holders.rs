//! Invariants about allocations (A1, A4 and A8).

use super::{Violation, migrations, violation};
use crate::id::AttachmentKey;
use crate::ledger::Ledger;
use crate::row::{AddressState, Allocation};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

fn allocations(ledger: &Ledger) -> impl Iterator<Item = &Allocation> {
    let rows = ledger.attachments.iter();
    rows.filter_map(|(_, row)| row.allocation().map(|allocation| &**allocation))
}

/// Checks that no two allocations share an address, and that each address's state points to its
/// allocation (invariant A1). The two sandboxes of a live migration are the only exception.
pub(super) fn one_holder(ledger: &Ledger) -> Result<(), Violation> {
    let mut holders: BTreeMap<IpAddr, &AttachmentKey> = BTreeMap::new();
    for allocation in allocations(ledger) {
        if allocation.is_standby {
            migrations::has_its_claim(ledger, allocation)?;
            continue;
        }
        for address in &allocation.addresses {
            if let Some(other) = holders.insert(*address, &allocation.key) {
                return violation(
                    "A1",
                    format!(
                        "{address} is assigned to two pod interfaces, {other} and {}",
                        allocation.key
                    ),
                );
            }
            match ledger.address_state(*address) {
                Some(AddressState::Bound {
                    key,
                    generation,
                    node,
                }) if (&key, generation, node)
                    == (&allocation.key, allocation.generation, allocation.node) => {}
                _ => {
                    let key = &allocation.key;
                    let state = ledger.phase(*address).name();
                    return violation(
                        "A1",
                        format!(
                            "pod interface {key} has {address}, but the address is not recorded as assigned to it (state: {state})"
                        ),
                    );
                }
            }
        }
    }
    migrations::migration_pairs_match(ledger)
}

/// Checks that allocations have unique keys and generations, and can be found by key, pod and node
/// (invariant A4).
pub(super) fn one_allocation(ledger: &Ledger) -> Result<(), Violation> {
    let mut keys = BTreeSet::new();
    let mut generations = BTreeSet::new();
    for allocation in allocations(ledger) {
        let Allocation {
            key,
            generation,
            node,
            pod,
            ..
        } = allocation;
        if !keys.insert(key.clone()) {
            return violation("A4", format!("pod interface {key} has two allocations"));
        }
        if !generations.insert(*generation) {
            return violation(
                "A4",
                format!(
                    "two allocations have the same generation {generation}, although each must have its own number"
                ),
            );
        }
        let same = |row: &Allocation| row.generation == *generation;
        let of_pod = ledger
            .attachments
            .of_pod(&key.cluster, &pod.namespace, &pod.name);
        let on_node = ledger
            .nodes
            .get(*node)
            .is_some_and(|entry| entry.allocations.get(generation).is_some());
        let found = ledger.allocation(key).is_some_and(|row| same(row))
            && (pod.name.as_str().is_empty() || of_pod.into_iter().any(|row| same(row)))
            && on_node;
        if !found {
            return violation(
                "A4",
                format!(
                    "allocation {key} is missing from the index that the ledger uses to look it up by key, pod or node"
                ),
            );
        }
    }
    let listed: usize = ledger
        .nodes()
        .map(|node| ledger.node_allocations(node.id).count())
        .sum();
    if listed == keys.len() && ledger.allocations_len() == keys.len() {
        Ok(())
    } else {
        violation(
            "A4",
            format!(
                "the ledger's per-node lists contain {listed} allocations in total, but its main list has {}",
                keys.len()
            ),
        )
    }
}

/// Checks that each allocation's ADD was invoked after any recorded DEL for the same interface and
/// boot (invariant A8).
pub(super) fn none_before_its_tombstone(ledger: &Ledger) -> Result<(), Violation> {
    for allocation in allocations(ledger) {
        if let Some(tombstone) = ledger.tombstone(&allocation.key)
            && tombstone.boot == allocation.boot
            && allocation.invoked_at_ms <= tombstone.invoked_at_ms
        {
            return violation(
                "A8",
                format!(
                    "allocation {} still exists, although a CNI DEL followed its ADD and should have released it",
                    allocation.key
                ),
            );
        }
    }
    Ok(())
}
