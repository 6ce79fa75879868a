//! The ledger's invariants. Each is a pure check, and has an ID that starts with A (addresses), E
//! (ENIs) or H (history).
//!
//! The checks scan the whole ledger, so they are too slow for the request path. They are used by
//! tests, the simulator and `berthctl check`. Most need only the ledger. Those that compare two
//! states, or depend on time, take further arguments.

mod accounting;
mod claims;
mod egress;
mod enis;
mod history;
mod holders;
mod migrations;
mod outside;
mod pod_networkings;
mod pools;
mod ranges;
mod recovery;
mod references;
mod sessions;
#[cfg(test)]
mod tests;
mod traces;

pub use claims::claim_given_to_entitled_pod;
pub use history::{chain_follows, replays, same_apply};
pub use recovery::nothing_assigned_during_recovery;
pub use sessions::handover_has_proof;
pub use traces::{
    cooling_period_respected, del_released_only_its_target, repeated_del_changes_nothing,
    steps_allowed,
};

use crate::ledger::Ledger;
use std::fmt;

/// A violated invariant. It indicates a bug or damaged data, and is never a caller's fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's ID, such as "A1".
    pub id: &'static str,
    /// A description of the violation that names the affected objects.
    pub what: String,
}

/// An invariant that can be checked on a single state of the ledger.
#[derive(Clone, Copy, Debug)]
pub struct Invariant {
    /// The invariant's ID, such as "A1".
    pub id: &'static str,
    /// A sentence that states what the invariant guarantees.
    pub promise: &'static str,
    /// Checks the invariant, and returns the first violation.
    pub check: fn(&Ledger) -> Result<(), Violation>,
}

/// All invariants that can be checked on a single state of the ledger.
///
/// The invariants about changes between states are separate functions:
/// - [`nothing_assigned_during_recovery`] (A2)
/// - [`steps_allowed`] and [`claim_given_to_entitled_pod`] (A3)
/// - [`repeated_del_changes_nothing`] (A6)
/// - [`del_released_only_its_target`] (A7)
/// - [`handover_has_proof`] (A10)
/// - [`cooling_period_respected`] (A11)
/// - [`same_apply`] (A18)
/// - [`chain_follows`] (H1, H3)
/// - [`replays`] (H2)
pub const ALL: &[Invariant] = &[
    Invariant {
        id: "A1",
        promise: "no address is assigned to two running pods, except the two pods of a migrating virtual machine",
        check: holders::one_holder,
    },
    Invariant {
        id: "A2",
        promise: "an address that a node reports as in use is not assigned to any other pod",
        check: recovery::stray_addresses_are_withheld,
    },
    Invariant {
        id: "A3",
        promise: "a claim's addresses go only to the claim's pod or, if pods share the claim (a template slot or a key), to one pod of its namespace",
        check: claims::claims_own_their_addresses,
    },
    Invariant {
        id: "A4",
        promise: "each pod interface has one allocation, however often its ADD is repeated",
        check: holders::one_allocation,
    },
    Invariant {
        id: "A8",
        promise: "no allocation remains after a DEL that followed its ADD",
        check: holders::none_before_its_tombstone,
    },
    Invariant {
        id: "A9",
        promise: "a vSwitch's address counters add up to its size and match a recount",
        check: accounting::counters_match_recount,
    },
    Invariant {
        id: "A10",
        promise: "no allocation remains from an earlier boot of its node",
        check: sessions::none_from_ended_boots,
    },
    Invariant {
        id: "E1",
        promise: "an address on a managed ENI belongs to the ENI's node and vSwitch, and no node or ENI exceeds its limits",
        check: enis::addresses_match_enis,
    },
    Invariant {
        id: "E2",
        promise: "every address or ENI that is being changed in the cloud belongs to a cloud job, and no two cloud jobs share an address",
        check: enis::jobs_own_their_addresses,
    },
    Invariant {
        id: "E3",
        promise: "a node in a pool has a vSwitch in its zone, and assigns only addresses that are on its ENIs",
        check: pools::pool_nodes_use_only_enis,
    },
    Invariant {
        id: "E4",
        promise: "a PodNetworking has a unique name, and selects every pod only with matchAll",
        check: pod_networkings::rules_are_valid,
    },
    Invariant {
        id: "A13",
        promise: "every address that is not free belongs to a pod, node or claim, or is scheduled to be freed",
        check: accounting::nothing_leaks,
    },
    Invariant {
        id: "A15",
        promise: "every address that is counted as free can be assigned",
        check: accounting::free_counts_are_correct,
    },
    Invariant {
        id: "A16",
        promise: "excluded addresses are never assigned, and an allocation has one address for each IP family of its vSwitch",
        check: ranges::in_range,
    },
    Invariant {
        id: "A17",
        promise: "no two vSwitches overlap",
        check: ranges::disjoint,
    },
    Invariant {
        id: "A19",
        promise: "only routed vSwitches are masqueraded or announced, and no node has two sessions with one BGP router",
        check: outside::can_be_announced,
    },
    Invariant {
        id: "A20",
        promise: "everything that a row refers to exists, such as an ENI's vSwitch or a node's pool",
        check: references::none_dangles,
    },
    Invariant {
        id: "A21",
        promise: "no two nodes hold the same port of an egress claim, and no pod holds its address",
        check: egress::one_holder_per_port,
    },
];

/// Checks all invariants in [`ALL`], and returns at most one violation for each. An empty list
/// means that the ledger is consistent.
pub fn check_all(ledger: &Ledger) -> Vec<Violation> {
    let broken = |rule: &Invariant| (rule.check)(ledger).err();
    ALL.iter().filter_map(broken).collect()
}

/// Like [`check_all`], but returns the violations as messages.
pub fn describe_all(ledger: &Ledger) -> Vec<String> {
    check_all(ledger).iter().map(ToString::to_string).collect()
}

fn violation<T>(id: &'static str, what: impl Into<String>) -> Result<T, Violation> {
    Err(Violation {
        id,
        what: what.into(),
    })
}

// === impl Violation ===

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "consistency rule {} does not hold: {}",
            self.id, self.what
        )?;
        // Do not blame a bug for a violation in the history, because a damaged or edited file can
        // also cause it.
        if self.id.starts_with('H') {
            Ok(())
        } else {
            f.write_str(" (this is a bug in Berth; please report it)")
        }
    }
}

impl std::error::Error for Violation {}
