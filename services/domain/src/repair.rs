//! What can be mended in a ledger that breaks a rule, or keeps what nobody will ask for again: the plan behind
//! `berthctl check --repair`.
//!
//! Finds only; each remedy is a command, and the ledger decides again when it comes. Knows nothing of Kubernetes: whether
//! a pod is gone is asked of whoever calls.

mod dangling;

pub(crate) use dangling::{broken_addresses, broken_eni, is_broken_job, unprotected};

use crate::address::lists;
use crate::command::{Command, Expire, Repair};
use crate::id::ClaimName;
use crate::ledger::Ledger;
use crate::row::{AddressState, ClaimState, NO_NODE, Policy};
use std::net::IpAddr;

/// One thing that is wrong, and what would mend it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The rule that it breaks: "A13".
    pub rule: &'static str,
    /// What is wrong, in one sentence with names.
    pub what: String,
    /// What mending it does, in one sentence.
    pub remedy: &'static str,
    pub command: Command,
}

/// Housekeeping lets expire what is due within a second or two; what is due for longer was forgotten.
pub const OVERDUE_MS: u64 = 60_000;
/// Rows that one remedy lets expire.
pub const EXPIRE_ROWS: u32 = 512;

/// Everything that can be mended, at most `limit` of it, in the order in which it should be done.
pub fn plan(
    ledger: &Ledger,
    pod_is_gone: &dyn Fn(&ClaimName) -> bool,
    limit: usize,
) -> Vec<Finding> {
    let lost = lost_allocations(ledger);
    let stray = stray_addresses(ledger);
    let idle = idle_claims(ledger, pod_is_gone);
    lost.chain(stray)
        .chain(dangling::findings(ledger))
        .chain(idle)
        .chain(overdue(ledger))
        .take(limit)
        .collect()
}

fn lost_allocations(ledger: &Ledger) -> impl Iterator<Item = Finding> {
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

fn stray_addresses(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let all = ledger.vswitches().flat_map(|row| ledger.addresses(row.id));
    all.filter_map(|(address, _)| {
        let why = for_nobody(ledger, address, lists)?;
        Some(Finding {
            rule: "A13",
            what: format!("{address} {why}"),
            remedy: "free the address after the reuse delay (cooling)",
            command: Command::Repair(Repair::FreeAddress { address }),
        })
    })
}

fn idle_claims(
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

/// Why an address that is kept is kept for nobody; none = all is well with it. `lists` finds it among those of a row.
pub(crate) fn for_nobody(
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
