//! Keeps earmarked addresses apart from a pool's other free addresses. An address that a claim
//! waits for is never chosen. A deleted claim's address is chosen only by `take_remembered`.

use super::{FamilyPool, is_within};
use crate::address::AddressRange;
use crate::id::Revision;
use crate::row::Earmark;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct Earmarked {
    /// All earmarked addresses. The value is the revision at which the former claim lost the
    /// address, or `None` if a claim waits for it.
    all: BTreeMap<u128, Option<Revision>>,
    /// The earmarked addresses that are free. The value is the revision since which the address was
    /// free, or `None` if it has no row.
    free: BTreeMap<u128, Option<Revision>>,
    /// The addresses in `free` that no claim waits for, starting with the oldest deletion.
    remembered: BTreeSet<(Revision, u128)>,
}

impl Earmarked {
    pub(super) fn free_count(&self) -> usize {
        self.free.len()
    }

    /// Adds a free address to `free` if the address is earmarked. Returns false if it
    /// has no earmark.
    pub(super) fn keep(&mut self, number: u128, free_since: Option<Revision>) -> bool {
        let Some(until) = self.all.get(&number) else {
            return false;
        };
        self.remembered.extend(until.map(|until| (until, number)));
        self.free.insert(number, free_since);
        true
    }

    /// Removes an address from `free` and `remembered`. Returns its entry in `free`, if it had one.
    pub(super) fn release(&mut self, number: u128) -> Option<(u128, Option<Revision>)> {
        let entry = self.free.remove_entry(&number)?;
        if let Some(Some(until)) = self.all.get(&number) {
            self.remembered.remove(&(*until, number));
        }
        Some(entry)
    }
}

impl FamilyPool {
    /// Updates the pool after an address's earmark was set, changed or removed.
    pub(in crate::choose::vswitch) fn set_earmark(&mut self, number: u128, row: Option<&Earmark>) {
        // If the address is free, set it aside now and give it back below. That moves it to the
        // collection that matches its new earmark.
        let is_free = self.set_aside_earmarked(number) || self.set_aside(number);
        match row {
            Some(row) => {
                let former = row.former.as_ref().filter(|_| row.awaited_by.is_none());
                let until = former.map(|former| former.until);
                self.earmarked.all.insert(number, until)
            }
            None => self.earmarked.all.remove(&number),
        };
        if is_free {
            self.give_back(number);
        }
    }

    /// Chooses the free address whose claim was deleted the longest ago, and sets it aside.
    pub(in crate::choose::vswitch) fn take_remembered(
        &mut self,
        ranges: Option<&[AddressRange]>,
    ) -> Option<u128> {
        let mut numbers = self.earmarked.remembered.iter().map(|(_, number)| *number);
        let number = numbers.find(|at| ranges.is_none_or(|ranges| is_within(ranges, *at)))?;
        self.set_aside_earmarked(number).then_some(number)
    }

    pub(in crate::choose::vswitch) fn remembered_count(&self) -> usize {
        self.earmarked.remembered.len()
    }

    fn set_aside_earmarked(&mut self, number: u128) -> bool {
        let entry = self.earmarked.release(number);
        self.set_aside.extend(entry);
        entry.is_some()
    }
}
