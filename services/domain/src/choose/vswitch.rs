//! The leader's view of one vSwitch's addresses. It chooses the next free addresses, and the
//! pre-allocated ones to take back from nodes.

mod family;

use super::{AddressSet, Families};
use crate::address::{AddressRange, Family, address, number};
use crate::id::{NodeId, VSwitchId};
use crate::ledger::{Counts, Ledger};
use crate::row::{Change, Phase, Recovery, VSwitch};
use family::FamilyPool;
use std::net::IpAddr;
use std::sync::Arc;

/// Tracks one vSwitch's addresses on the leader. It is built from the ledger, and then updated with
/// every applied change.
#[derive(Clone, Debug)]
pub struct VSwitchPool {
    vswitch: Arc<VSwitch>,
    counts: Counts,
    families: [Option<FamilyPool>; 2],
    /// The open recovery, if any. Until it closes, no addresses are assigned or taken back.
    recovery: Option<Arc<Recovery>>,
}

// === impl VSwitchPool ===

impl VSwitchPool {
    /// Builds the view of a vSwitch from the ledger. Returns `None` if the vSwitch does not exist.
    pub fn new(ledger: &Ledger, id: VSwitchId) -> Option<Self> {
        let vswitch = ledger.vswitch(id)?.clone();
        let pool = |family: Family| {
            let (first, last) = vswitch.subnet(family)?.span();
            Some(FamilyPool::new(first, last, &vswitch))
        };
        let mut families = Family::ALL.map(pool);
        for (address, state) in ledger.addresses(id) {
            if let Some(pool) = &mut families[Family::of_canonical(address) as usize] {
                pool.apply_transition(number(address), None, Some(&state));
            }
        }
        for row in ledger.earmarks().in_vswitch(&vswitch) {
            if let Some(pool) = &mut families[Family::of_canonical(row.address) as usize] {
                pool.set_earmark(number(row.address), Some(row));
            }
        }
        let counts = ledger.vswitches.get(id)?.counts;
        Some(Self {
            vswitch,
            counts,
            families,
            recovery: ledger.recoveries.open().cloned(),
        })
    }

    /// Returns the vSwitch's row.
    pub fn vswitch(&self) -> &Arc<VSwitch> {
        &self.vswitch
    }

    /// Returns the number of addresses in each state, as of the last observed change.
    pub fn counts(&self) -> Counts {
        match self.recovery {
            Some(_) => self.counts.quarantined(),
            None => self.counts,
        }
    }

    /// Returns the open recovery, if any. Until it closes, no addresses can be assigned.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.recovery.as_deref()
    }

    fn family(&self, family: Family) -> Option<&FamilyPool> {
        self.families[family as usize].as_ref()
    }

    fn family_mut(&mut self, family: Family) -> Option<&mut FamilyPool> {
        self.families[family as usize].as_mut()
    }

    /// Updates the view with a change that the ledger has applied. Changes for other vSwitches are
    /// ignored. If the changed address was set aside for a pending command, that reservation ends.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Recovery { after, .. } => {
                self.recovery = after.clone().filter(|row| row.is_open());
            }
            Change::Earmark { address, after, .. } if self.vswitch.contains(*address) => {
                if let Some(pool) = self.family_mut(Family::of_canonical(*address)) {
                    pool.set_earmark(number(*address), after.as_deref());
                }
            }
            Change::OwedReport { node, after, .. } => {
                if let Some(row) = self.recovery.as_mut().map(Arc::make_mut) {
                    row.set_report_pending(*node, *after);
                }
            }
            _ => {}
        }
        let Change::Address {
            vswitch,
            address,
            before,
            after,
        } = change
        else {
            return;
        };
        if *vswitch != self.vswitch.id {
            return;
        }
        let family = Family::of_canonical(*address);
        if let Some(counts) = self.counts.family_mut(family) {
            counts.record_transition(Phase::of(before.as_ref()), Phase::of(after.as_ref()));
        }
        if let Some(pool) = self.family_mut(family) {
            pool.apply_transition(number(*address), before.as_ref(), after.as_ref());
        }
    }

    /// Chooses up to `count` sets with one free address of each IP family, and sets them aside for
    /// the caller.
    ///
    /// It normally prefers never-used addresses, and then those that have been free the longest. If
    /// too many previously used addresses are free (see [`Self::surplus`]), it takes those first.
    pub fn take(&mut self, count: u32, families: Families) -> Vec<AddressSet> {
        self.take_within(count, families, None)
    }

    /// Like `take`, but chooses only from `ranges` if they are given.
    pub fn take_within(
        &mut self,
        count: u32,
        families: Families,
        ranges: Option<&[AddressRange]>,
    ) -> Vec<AddressSet> {
        let mut sets = Vec::new();
        while self.recovery.is_none()
            && sets.len() < count as usize
            && let Some(set) = self.take_one(families, |pool| pool.take_from(ranges))
        {
            sets.push(set);
        }
        sets
    }

    /// Takes one address set like `take_within`, but may also use addresses that are remembered for
    /// a deleted claim. Call this only if the vSwitch has no other free addresses.
    pub fn take_remembered(
        &mut self,
        families: Families,
        ranges: Option<&[AddressRange]>,
    ) -> Option<AddressSet> {
        if self.recovery.is_some() {
            return None;
        }
        self.take_one(families, |pool| {
            pool.take_from(ranges)
                .or_else(|| pool.take_remembered(ranges))
        })
    }

    /// Returns the number of free addresses that are remembered for a deleted claim.
    pub fn remembered(&self, family: Family) -> u128 {
        let pool = self.family(family).filter(|_| self.recovery.is_none());
        pool.map_or(0, FamilyPool::remembered_count) as u128
    }

    fn take_one(
        &mut self,
        families: Families,
        take: impl Fn(&mut FamilyPool) -> Option<u128>,
    ) -> Option<AddressSet> {
        let mut set = AddressSet::with_capacity(2);
        for family in families.iter() {
            match self.family_mut(family).and_then(&take) {
                Some(number) => set.push(address(number)),
                None => {
                    self.give_back(&set);
                    return None;
                }
            }
        }
        (!set.is_empty()).then_some(set)
    }

    /// Returns the previously used free addresses that exceed the number that Berth holds back from
    /// reuse. They can be reused now, or their rows can be dropped. Within each IP family, those
    /// that have been free the longest come first.
    pub fn surplus(&self) -> impl Iterator<Item = IpAddr> {
        let pools = self.families.iter().flatten();
        pools.flat_map(FamilyPool::surplus).map(address)
    }

    /// Sets a specific address aside for the caller. Returns false if it is not free, or is already
    /// set aside.
    pub fn set_aside(&mut self, address: IpAddr) -> bool {
        if self.recovery.is_some() {
            return false;
        }
        let pool = self.family_mut(Family::of_canonical(address));
        pool.is_some_and(|pool| pool.set_aside(number(address)))
    }

    /// Stops setting these addresses aside, because the command that uses them has taken effect.
    /// Their new state arrives through [`Self::observe`].
    pub fn settle(&mut self, addresses: &[IpAddr]) {
        for address in addresses {
            if let Some(pool) = self.family_mut(Family::of_canonical(*address)) {
                pool.settle(number(*address));
            }
        }
    }

    /// Makes addresses available again that were set aside but not used, unless their state has
    /// changed meanwhile.
    pub fn give_back(&mut self, addresses: &[IpAddr]) {
        for address in addresses {
            if let Some(pool) = self.family_mut(Family::of_canonical(*address)) {
                pool.give_back(number(*address));
            }
        }
    }

    /// Returns the number of free addresses that are neither earmarked nor set aside for
    /// a pending command.
    pub fn available(&self, family: Family) -> u128 {
        let counts = self.counts();
        let free = counts.family(family).map_or(0, |counts| counts.free);
        let promised = self.family(family).map_or(0, FamilyPool::set_aside_count);
        free.saturating_sub(promised as u128)
    }

    /// Chooses up to `count` pre-allocated addresses to take back. Each comes from the node that
    /// currently has the most. Nodes for which `is_skipped` returns true are skipped.
    ///
    /// A chosen address is not chosen again until its state changes or [`Self::cancel_reclaim`] is
    /// called.
    pub fn reclaim(
        &mut self,
        count: u32,
        family: Family,
        is_skipped: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Vec<IpAddr>)> {
        let recovering = self.recovery.is_some();
        let pool = self.family_mut(family).filter(|_| !recovering);
        let taken = pool
            .map(|pool| pool.reclaim(count as usize, is_skipped))
            .unwrap_or_default();
        let addresses = |numbers: Vec<u128>| numbers.into_iter().map(address).collect();
        taken
            .into_iter()
            .map(|(node, numbers)| (node, addresses(numbers)))
            .collect()
    }

    /// Records that these addresses stay on their node, because the ledger refused to take them
    /// back.
    pub fn cancel_reclaim(&mut self, addresses: &[IpAddr]) {
        for address in addresses {
            if let Some(pool) = self.family_mut(Family::of_canonical(*address)) {
                pool.cancel_reclaim(number(*address));
            }
        }
    }

    /// Returns how many addresses of this IP family are pre-allocated to the node.
    pub fn idle(&self, node: NodeId, family: Family) -> usize {
        self.family(family).map_or(0, |pool| pool.idle(node))
    }

    /// Returns the ledger time at which the next released address of this IP family becomes
    /// reusable.
    pub fn next_cooling_due_ms(&self, family: Family) -> Option<u64> {
        self.family(family)?.next_cooling_due_ms()
    }

    /// Returns the ledger time at which the next released address in these ranges becomes reusable.
    pub fn cooling_due_within_ms(&self, ranges: &[AddressRange]) -> Option<u64> {
        let pools = self.families.iter().flatten();
        let due = pools.filter_map(|pool| pool.cooling_due_within_ms(ranges));
        due.min()
    }
}

#[cfg(test)]
mod tests;
