//! The invariant for references between rows (A20).

use super::{Violation, violation};
use crate::ledger::Ledger;
use crate::reference;
use crate::row::{EniState, Record};

/// Checks that everything that a row refers to exists (invariant A20). ENIs that are being deleted
/// are skipped, because they need no further repair.
pub(super) fn none_dangles(ledger: &Ledger) -> Result<(), Violation> {
    let is_leaving =
        |row: &Record| matches!(row, Record::Eni(eni) if eni.state == EniState::Leaving);
    for row in reference::all_tables(ledger).filter(|row| !is_leaving(row)) {
        if let Some(target) = reference::missing(ledger, &row).next() {
            let (name, remedy) = reference::describe(&row);
            return violation(
                "A20",
                format!("{name} refers to {target}, which the ledger no longer has; {remedy}"),
            );
        }
    }
    Ok(())
}
