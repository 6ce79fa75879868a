//! Snapshots without the records of bound addresses, which only repeat their allocations and would be half of all records.

use super::Records;
use crate::address::number;
use crate::ledger::Ledger;
use crate::ledger::addresses::Place;
use crate::row::Allocation;
use crate::version::MACHINES;

// === impl Ledger ===

impl Ledger {
    /// As [`Ledger::records`], with [`super::Record::Bound`] wherever it says the same, if every member can read that.
    pub fn compact_records(&self) -> Records {
        Records {
            is_compact: self.version() >= MACHINES,
            ..self.records()
        }
    }

    /// Whether the rows of its addresses say just that they are bound to it. A ledger that needs a repair has others.
    pub(super) fn stands_for_addresses(&self, at: u32, row: &Allocation) -> bool {
        row.addresses.iter().map(|address| number(*address)).all(|number| {
            let place = self.addresses.get(number);
            matches!(place, Some(Place::Bound { node, slot }) if (*node, *slot) == (row.node, at))
                && self.vswitches.containing(number) == Some(row.vswitch)
        })
    }
}
