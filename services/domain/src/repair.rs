//! Finds the inconsistencies and leftovers that `berthctl check --repair` can fix.
//!
//! This module changes nothing. Each repair is a command, which the ledger validates again when it
//! is applied. The module has no access to Kubernetes, so the caller supplies the test for whether
//! a pod is gone.

mod dangling;

pub(crate) use dangling::{broken_addresses, broken_eni, is_broken_job, unprotected_addresses};

use crate::address::contains_address;
use crate::command::{Command, Expire, Repair};
use crate::id::ClaimName;
use crate::ledger::Ledger;
use crate::row::{AddressState, ClaimState, NO_NODE, Policy};
use std::net::IpAddr;

/// One inconsistency in the ledger, with the command that would repair it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The ID of the violated invariant, such as "A13".
    pub rule: &'static str,
    /// A sentence that describes the problem and names the affected objects.
    pub what: String,
    /// A sentence that describes what the repair does.
    pub remedy: &'static str,
    pub command: Command,
}

/// If an expired row has not been processed after this long, that is reported as a problem. The
/// leader normally processes expired rows within a second or two.
pub const OVERDUE_MS: u64 = 60_000;
/// The maximum number of expired rows that one repair processes.
pub const EXPIRE_ROWS: u32 = 512;

/// Returns up to `limit` repairable problems, in the order in which they should be repaired.
pub fn plan(
    ledger: &Ledger,
    pod_is_gone: &dyn Fn(&ClaimName) -> bool,
    limit: usize,
) -> Vec<Finding> {
    let lost = allocations_without_node(ledger);
    let stray = orphaned_addresses(ledger);
    let idle = leftover_claims(ledger, pod_is_gone);
    lost.chain(stray)
        .chain(dangling::findings(ledger))
        .chain(idle)
        .chain(overdue(ledger))
        .take(limit)
        .collect()
}

fn allocations_without_node(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let rows = ledger.attachments.iter();
    let mut lost: Vec<_> = rows
        .filter_map(|(_, row)| row.allocation())
        .filter(|row| ledger.node(row.node).is_none())
        .collect();
    lost.sort_by_key(|row| row.generation);
    lost.into_iter().map(|row| Finding {
        rule: "A13",
        what: format!(
            "allocation {} is on the node with ID {}, which does not exist",
            row.key, row.node
        ),
        remedy: "release the allocation; its addresses become free after the reuse delay (cooling), or stay with their claim",
        command: Command::Repair(Repair::EndAllocation {
            key: (*row.key).clone(),
            generation: row.generation,
        }),
    })
}

fn orphaned_addresses(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let all = ledger.vswitches().flat_map(|row| ledger.addresses(row.id));
    all.filter_map(|(address, _)| {
        let why = why_orphaned(ledger, address, contains_address)?;
        Some(Finding {
            rule: "A13",
            what: format!("{address} {why}"),
            remedy: "free the address after the reuse delay (cooling)",
            command: Command::Repair(Repair::FreeAddress { address }),
        })
    })
}

fn leftover_claims(
    ledger: &Ledger,
    pod_is_gone: &dyn Fn(&ClaimName) -> bool,
) -> impl Iterator<Item = Finding> {
    let held = |state: &ClaimState| matches!(state, ClaimState::Held { .. });
    let ends = ledger
        .claims()
        .filter(move |claim| claim.policy == Policy::Delete && held(&claim.state));
    ends.filter(move |claim| !claim.is_unused() && pod_is_gone(&claim.name))
        .map(|claim| Finding {
            rule: "A13",
            what: format!(
                "claim {} should have been deleted with its pod, which no longer exists",
                claim.name
            ),
            remedy: "delete the claim; its addresses become free after the reuse delay (cooling)",
            command: Command::Repair(Repair::EndClaim {
                claim: claim.id,
                generation: claim.generation,
            }),
        })
}

fn overdue(ledger: &Ledger) -> Option<Finding> {
    let due_ms = ledger.next_due_ms()?;
    let late_ms = ledger.ledger_time_ms().saturating_sub(due_ms);
    (late_ms > OVERDUE_MS).then(|| Finding {
        rule: "A13",
        what: format!(
            "the cleanup of expired addresses, claims or records is {} s overdue",
            late_ms / 1_000
        ),
        remedy: "run the overdue cleanup now",
        command: Command::Expire(Expire { limit: EXPIRE_ROWS }),
    })
}

/// Checks whether an address is orphaned, and returns the reason if so. An address is orphaned if
/// its recorded owner (an allocation, node or claim) is missing or does not list it.
///
/// The function `lists` tests whether a list of addresses contains the address.
pub(crate) fn why_orphaned(
    ledger: &Ledger,
    address: IpAddr,
    lists: fn(&[IpAddr], IpAddr) -> bool,
) -> Option<&'static str> {
    match ledger.address_state(address)? {
        AddressState::Bound { key, .. } => {
            let row = ledger.allocation(&key);
            let has_it = row.is_some_and(|row| lists(&row.addresses, address));
            (!has_it).then_some("is marked as assigned, but no pod interface has it")
        }
        AddressState::Idle { node, .. } | AddressState::Lent { node, .. } => {
            let is_there = node == NO_NODE || ledger.node(node).is_some();
            (!is_there).then_some("is kept warm for a node that does not exist")
        }
        AddressState::Held { claim, .. } | AddressState::Disputed { claim } => {
            let row = ledger.claim(claim);
            let has_it = row.is_some_and(|row| lists(&row.addresses, address));
            (!has_it).then_some("is held for a claim that does not exist or does not list it")
        }
        _ => None,
    }
}
