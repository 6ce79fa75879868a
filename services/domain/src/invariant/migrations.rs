//! Checks the only case in which two sandboxes may share an address (invariant A1): the live
//! migration of a virtual machine.

use super::{Violation, violation};
use crate::ledger::Ledger;
use crate::row::{Allocation, Claim, ClaimState};

/// Checks that the inactive sandbox of a live migration is the one that its claim lists. This
/// ensures that a claim has at most one such sandbox.
pub(super) fn has_its_claim(ledger: &Ledger, standby: &Allocation) -> Result<(), Violation> {
    let claim = standby.claim.and_then(|id| ledger.claim(id));
    if claim.and_then(|claim| claim.standby()) == Some(&standby.key) {
        Ok(())
    } else {
        violation(
            "A1",
            format!(
                "allocation {} is marked as the standby of a live migration, but its claim does not list it",
                standby.key
            ),
        )
    }
}

/// Checks that every migrating claim is in use, and that its second sandbox has the same interface
/// name and addresses, but is on another node.
pub(super) fn migration_pairs_match(ledger: &Ledger) -> Result<(), Violation> {
    let mut migrating = ledger.claims().filter(|claim| claim.migration.is_some());
    match migrating.find(|claim| !is_pair(ledger, claim)) {
        None => Ok(()),
        Some(claim) => violation(
            "A1",
            format!(
                "the source and target pods of the live migration of claim {} do not match",
                claim.name
            ),
        ),
    }
}

fn is_pair(ledger: &Ledger, claim: &Claim) -> bool {
    let ClaimState::Bound { key, node, .. } = &claim.state else {
        return false;
    };
    let fits = |row: &Allocation| {
        row.is_standby
            && row.claim == Some(claim.id)
            && row.addresses == claim.addresses
            && row.node != *node
            && row.key.interface == key.interface
            && claim.name.admits(&row.key, &row.pod, ledger.version())
    };
    claim
        .standby()
        .is_none_or(|key| ledger.allocation(key).is_some_and(|row| fits(row)))
}
