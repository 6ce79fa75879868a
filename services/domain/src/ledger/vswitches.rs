//! Stores the vSwitches with their address counts, with indexes by ID, name and address range.

use super::counts::{Counts, FamilyCounts};
use super::sorted::Sorted;
use crate::address::{AddressRange, Family, Subnet};
use crate::id::{VSwitchId, VSwitchName};
use crate::row::{Phase, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The chunk size of the vSwitch map. Short chunks are cheap to copy after a clone, because each
/// entry is only a pointer.
const CHUNK: usize = 32;

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) row: Arc<VSwitch>,
    pub(crate) counts: Counts,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct VSwitches {
    rows: Sorted<VSwitchId, Arc<Entry>, CHUNK>,
    by_name: Arc<BTreeMap<VSwitchName, VSwitchId>>,
    /// Maps the first address of each subnet to its last address and its vSwitch.
    spans: Arc<BTreeMap<u128, (u128, VSwitchId)>>,
}

/// Returns the address counts that the vSwitch would have if no address were used.
pub(crate) fn initial_counts(row: &VSwitch) -> Counts {
    let count = |subnet: &Subnet| {
        let inside = |range: &&AddressRange| subnet.contains(range.first);
        let excluded = row
            .excluded
            .iter()
            .filter(inside)
            .map(AddressRange::size)
            .sum();
        FamilyCounts::new(subnet.size(), excluded)
    };
    Counts {
        ipv4: row.ipv4.as_ref().map(count),
        ipv6: row.ipv6.as_ref().map(count),
    }
}

// === impl VSwitches ===

impl VSwitches {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, id: VSwitchId) -> Option<&Entry> {
        self.rows.get(&id).map(|entry| &**entry)
    }

    pub(crate) fn named(&self, name: &VSwitchName) -> Option<VSwitchId> {
        self.by_name.get(name).copied()
    }

    /// Iterates over the vSwitches in order of creation.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.rows.iter().map(|(_, entry)| &**entry)
    }

    /// Returns the vSwitch whose subnet contains this address, which is given as a number.
    pub(crate) fn containing(&self, number: u128) -> Option<VSwitchId> {
        self.overlapping(number, number)
    }

    /// Returns a vSwitch whose subnet overlaps this inclusive range of addresses, if any.
    pub(crate) fn overlapping(&self, first: u128, last: u128) -> Option<VSwitchId> {
        let (_, (end, id)) = self.spans.range(..=last).next_back()?;
        (*end >= first).then_some(*id)
    }

    /// Stores or removes a vSwitch. Its counts are reset as if no address were used, so the caller
    /// must count the used addresses again.
    pub(crate) fn set(&mut self, id: VSwitchId, after: Option<Arc<VSwitch>>) {
        if let Some(before) = self.get(id).map(|entry| entry.row.clone()) {
            Arc::make_mut(&mut self.by_name).remove(&before.name);
            let spans = Arc::make_mut(&mut self.spans);
            for subnet in before.subnets() {
                spans.remove(&subnet.span().0);
            }
        }
        let Some(row) = after else {
            self.rows.remove(&id);
            return;
        };
        Arc::make_mut(&mut self.by_name).insert(row.name.clone(), id);
        let spans = Arc::make_mut(&mut self.spans);
        for subnet in row.subnets() {
            let (first, last) = subnet.span();
            spans.insert(first, (last, id));
        }
        let counts = initial_counts(&row);
        self.rows.insert(id, Arc::new(Entry { row, counts }));
    }

    /// Updates the vSwitch's counts after one address has changed from the state `before` to
    /// `after`.
    pub(crate) fn record_transition(
        &mut self,
        id: VSwitchId,
        family: Family,
        before: Phase,
        after: Phase,
    ) {
        let entry = self.rows.get_mut(&id).map(Arc::make_mut);
        if let Some(counts) = entry.and_then(|entry| entry.counts.family_mut(family)) {
            counts.record_transition(before, after);
        }
    }

    #[cfg(test)]
    pub(crate) fn counts_mut(&mut self, id: VSwitchId) -> Option<&mut Counts> {
        self.rows
            .get_mut(&id)
            .map(|entry| &mut Arc::make_mut(entry).counts)
    }
}

// === impl VSwitch ===

impl VSwitch {
    /// Returns the vSwitch's subnets, IPv4 first.
    pub fn subnets(&self) -> impl Iterator<Item = &Subnet> {
        self.ipv4.iter().chain(&self.ipv6)
    }

    /// Returns the vSwitch's IP families, IPv4 first.
    pub fn families(&self) -> impl Iterator<Item = Family> {
        self.subnets().map(Subnet::family)
    }

    /// Returns the IP family that was added after the vSwitch was created, if any.
    pub fn added_family(&self) -> Option<Family> {
        self.notes.as_ref()?.added_family
    }

    /// Returns true if the vSwitch has gained a second IP family, but `addresses` holds only one
    /// address of the original family. This is normal for pods and claims that were created before
    /// the second family was added.
    pub fn is_missing_added_family(&self, addresses: &[IpAddr]) -> bool {
        matches!((self.added_family(), addresses), (Some(added), [only]) if Family::of(*only) != added)
    }

    pub fn subnet(&self, family: Family) -> Option<&Subnet> {
        match family {
            Family::V4 => self.ipv4.as_ref(),
            Family::V6 => self.ipv6.as_ref(),
        }
    }

    /// Returns true if the address is in one of the vSwitch's subnets, even if it is excluded.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.subnets().any(|subnet| subnet.contains(address))
    }

    /// Returns true if the address is in an excluded or reserved range, and so is never assigned.
    pub fn excludes(&self, address: IpAddr) -> bool {
        let after = self
            .excluded
            .partition_point(|range| range.first <= address);
        after > 0 && self.excluded[after - 1].contains(address)
    }
}
