//! Compact snapshots, which have no separate records for addresses that are assigned to pods. Such
//! records only repeat what the allocations say, and they would make up half of all records.

use super::Records;
use crate::address::number;
use crate::ledger::Ledger;
use crate::ledger::addresses::CompactState;
use crate::legacy;
use crate::row::Allocation;

// === impl Ledger ===

impl Ledger {
    /// Like [`Ledger::records`], but merges an allocation and its addresses into one
    /// [`super::Record::Bound`] where possible.
    pub fn compact_records(&self) -> Records {
        Records {
            is_compact: !legacy::never_merges_records(self),
            ..self.records()
        }
    }

    /// Returns true if all of the allocation's addresses are recorded as bound to it, so that they
    /// need no records of their own. This is false only in an inconsistent ledger.
    pub(super) fn implies_address_rows(&self, at: u32, row: &Allocation) -> bool {
        row.addresses.iter().map(|address| number(*address)).all(|number| {
            let place = self.addresses.get(number);
            matches!(place, Some(CompactState::Bound { node, slot }) if (*node, *slot) == (row.node, at))
                && self.vswitches.containing(number) == Some(row.vswitch)
        })
    }
}
