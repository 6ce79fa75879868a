//! Chooses free addresses of one IP family in a vSwitch. A choice costs the same in an empty and in
//! a full subnet.

mod earmarked;

use crate::address::{AddressRange, address, number};
use crate::id::{NodeId, Revision};
use crate::planted::{self, Planted};
use crate::row::{AddressState, VSwitch};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many previously used free addresses are held back from reuse, as long as never-used
/// addresses remain. The actual number is this constant plus the number of addresses in use.
///
/// It needs a limit because each address that is held back has a row in the ledger.
const HELD_BACK_MIN: usize = 1_000;

/// Tracks one IP family of a vSwitch: the order in which its free addresses will be assigned, and
/// which nodes have pre-allocated addresses.
#[derive(Clone, Debug)]
pub(super) struct FamilyPool {
    vswitch: Arc<VSwitch>,
    /// The next address in the sequential scan for never-used addresses. `None` or a value above
    /// `last` means that the scan is finished.
    next: Option<u128>,
    last: u128,
    /// The addresses at or after `next` that the scan must skip, because they have already been
    /// used or requested.
    ahead: BTreeSet<u128>,
    /// The addresses before `next` that are free and have no row, for example because they were
    /// chosen but not used.
    unused: BTreeSet<u128>,
    /// The addresses that were used and are free again, ordered by the revision at which they
    /// became free.
    freed: BTreeSet<(Revision, u128)>,
    /// Maps each address in `freed` to the revision at which it became free.
    freed_since: BTreeMap<u128, Revision>,
    /// The addresses that are set aside for a pending command. The value is the revision since
    /// which the address was free, or `None` if it was never used.
    set_aside: BTreeMap<u128, Option<Revision>>,
    earmarked: earmarked::Earmarked,
    /// The pre-allocated addresses of each node, except those that are being taken back.
    idle: BTreeMap<NodeId, BTreeSet<u128>>,
    /// The nodes, ordered by how many addresses they have in `idle`.
    nodes_by_idle_count: BTreeSet<(usize, NodeId)>,
    /// Maps each pre-allocated address that is being taken back to its node.
    reclaiming: BTreeMap<u128, NodeId>,
    cooling: BTreeSet<(u64, u128)>,
    /// The number of addresses that pods and claims have.
    in_use: usize,
}

fn is_within(ranges: &[AddressRange], number: u128) -> bool {
    ranges.iter().any(|range| range.contains(address(number)))
}

// === impl FamilyPool ===

impl FamilyPool {
    /// Creates the pool for a subnet in which no address has been used.
    pub(super) fn new(first: u128, last: u128, vswitch: &Arc<VSwitch>) -> Self {
        Self {
            vswitch: vswitch.clone(),
            next: Some(first),
            last,
            ahead: BTreeSet::new(),
            unused: BTreeSet::new(),
            freed: BTreeSet::new(),
            freed_since: BTreeMap::new(),
            set_aside: BTreeMap::new(),
            earmarked: earmarked::Earmarked::default(),
            idle: BTreeMap::new(),
            nodes_by_idle_count: BTreeSet::new(),
            reclaiming: BTreeMap::new(),
            cooling: BTreeSet::new(),
            in_use: 0,
        }
    }

    pub(super) fn set_aside_count(&self) -> usize {
        self.set_aside.len() + self.earmarked.free_count()
    }

    pub(super) fn idle(&self, node: NodeId) -> usize {
        self.idle.get(&node).map_or(0, BTreeSet::len)
    }

    pub(super) fn next_cooling_due_ms(&self) -> Option<u64> {
        self.cooling.first().map(|(until_ms, _)| *until_ms)
    }

    /// Returns the previously used free addresses that exceed the number held back from reuse (see
    /// `HELD_BACK_MIN`). Those that have been free the longest come first.
    pub(super) fn surplus(&self) -> impl Iterator<Item = u128> {
        let resting = HELD_BACK_MIN + self.in_use;
        let count = self.freed.len().saturating_sub(resting);
        self.freed.iter().take(count).map(|(_, number)| *number)
    }

    /// Chooses the next free address, only from `ranges` if they are given, and sets it aside.
    pub(super) fn take_from(&mut self, ranges: Option<&[AddressRange]>) -> Option<u128> {
        match ranges {
            None => self.take(),
            Some(ranges) => self.take_within(ranges),
        }
    }

    /// Chooses the next free address, and sets it aside for the caller.
    fn take(&mut self) -> Option<u128> {
        if self.surplus().next().is_none()
            && let Some(number) = self.unused.pop_first().or_else(|| self.scan_next())
        {
            self.set_aside.insert(number, None);
            return Some(number);
        }
        let (since, number) = self.freed.pop_first()?;
        self.freed_since.remove(&number);
        self.set_aside.insert(number, Some(since));
        Some(number)
    }

    /// Like `take`, but chooses only from these ranges. Ranges of the other IP family are ignored.
    fn take_within(&mut self, ranges: &[AddressRange]) -> Option<u128> {
        let mut own = ranges.iter().filter(|range| self.has(range));
        let is_wanted = |number: &u128| is_within(ranges, *number);
        let rested = self.surplus().take(HELD_BACK_MIN).find(is_wanted);
        let preferred = rested.or_else(|| own.find_map(|range| self.never_used(range)));
        let found = preferred.or_else(|| {
            let mut freed = self.freed.iter().map(|(_, number)| *number);
            freed.find(is_wanted)
        })?;
        self.set_aside(found).then_some(found)
    }

    fn has(&self, range: &AddressRange) -> bool {
        range.first.is_ipv4() == address(self.last).is_ipv4()
    }

    /// Returns the lowest never-used address in the range. The cost grows with the number of
    /// addresses in the range that were ever used.
    fn never_used(&self, range: &AddressRange) -> Option<u128> {
        let first = number(range.first);
        let last = number(range.last);
        if let Some(unused) = self.unused.range(first..=last).next() {
            return Some(*unused);
        }
        let mut at = self.next?.max(first);
        while at <= last.min(self.last) {
            at = match self.excluded_until(at) {
                Some(end) => end.checked_add(1)?,
                None if self.ahead.contains(&at) => at.checked_add(1)?,
                None => return Some(at),
            };
        }
        None
    }

    pub(super) fn cooling_due_within_ms(&self, ranges: &[AddressRange]) -> Option<u64> {
        let mut cooling = self.cooling.iter();
        let first = cooling.find(|(_, number)| is_within(ranges, *number));
        first.map(|(until_ms, _)| *until_ms)
    }

    /// Advances the sequential scan, and returns the next never-used address. It skips an excluded
    /// range in one step.
    fn scan_next(&mut self) -> Option<u128> {
        while let Some(at) = self.next.filter(|at| *at <= self.last) {
            if let Some(end) = self.excluded_until(at) {
                self.next = end.checked_add(1);
                continue;
            }
            self.next = at.checked_add(1);
            if !self.ahead.remove(&at) {
                return Some(at);
            }
        }
        None
    }

    /// If the address is in an excluded range, returns the last address of that range.
    fn excluded_until(&self, at: u128) -> Option<u128> {
        let excluded = &self.vswitch.excluded;
        let after = excluded.partition_point(|range| number(range.first) <= at);
        let range = excluded.get(after.checked_sub(1)?)?;
        Some(number(range.last)).filter(|last| *last >= at)
    }

    /// Sets a specific address aside for the caller. Returns false if it is not free, or is already
    /// set aside.
    pub(super) fn set_aside(&mut self, number: u128) -> bool {
        if self.set_aside.contains_key(&number) || self.vswitch.excludes(address(number)) {
            return false;
        }
        let walked = self.next.is_none_or(|next| number < next);
        if let Some(since) = self.take_freed(number) {
            self.set_aside.insert(number, Some(since));
            return true;
        }
        let unused = if walked {
            self.unused.remove(&number)
        } else {
            self.ahead.insert(number)
        };
        if unused {
            self.set_aside.insert(number, None);
        }
        unused
    }

    pub(super) fn settle(&mut self, number: u128) {
        self.set_aside.remove(&number);
    }

    pub(super) fn give_back(&mut self, number: u128) {
        match self.set_aside.remove(&number) {
            Some(Some(since)) => self.put_freed(since, number),
            Some(None) => self.put_unused(number),
            None => {}
        }
    }

    fn put_freed(&mut self, since: Revision, number: u128) {
        if self.earmarked.keep(number, Some(since)) {
            return;
        }
        self.freed.insert((since, number));
        self.freed_since.insert(number, since);
    }

    fn take_freed(&mut self, number: u128) -> Option<Revision> {
        let since = self.freed_since.remove(&number)?;
        self.freed.remove(&(since, number));
        Some(since)
    }

    fn put_unused(&mut self, number: u128) {
        if self.earmarked.keep(number, None) {
            return;
        }
        self.ahead.remove(&number);
        if self.next.is_none_or(|next| number < next) {
            self.unused.insert(number);
        }
    }

    /// Updates the pool after an address has changed from the state `before` to `after`.
    pub(super) fn apply_transition(
        &mut self,
        number: u128,
        before: Option<&AddressState>,
        after: Option<&AddressState>,
    ) {
        self.earmarked.release(number);
        match before {
            None => {
                self.unused.remove(&number);
                if self.next.is_some_and(|next| number >= next) {
                    self.ahead.insert(number);
                }
            }
            Some(AddressState::Free { .. }) => {
                self.take_freed(number);
            }
            Some(AddressState::Idle { node, .. }) => self.remove_idle(*node, number),
            Some(AddressState::Lent { node, .. }) if planted::has(Planted::LendingIgnored) => {
                self.remove_idle(*node, number);
            }
            Some(AddressState::Cooling { until_ms, .. }) => {
                self.cooling.remove(&(*until_ms, number));
            }
            Some(AddressState::Bound { .. } | AddressState::Held { .. }) => {
                self.in_use = self.in_use.saturating_sub(1);
            }
            _ => {}
        }
        // The address's state has changed, so it is no longer set aside for a pending command.
        self.set_aside.remove(&number);
        match after {
            None => self.put_unused(number),
            Some(AddressState::Free { since }) => self.put_freed(*since, number),
            Some(AddressState::Idle { node, .. }) => self.add_idle(*node, number),
            Some(AddressState::Lent { node, .. }) if planted::has(Planted::LendingIgnored) => {
                self.add_idle(*node, number);
            }
            Some(AddressState::Cooling { until_ms, .. }) => {
                self.cooling.insert((*until_ms, number));
            }
            Some(AddressState::Bound { .. } | AddressState::Held { .. }) => self.in_use += 1,
            _ => {}
        }
    }

    fn add_idle(&mut self, node: NodeId, number: u128) {
        let before = self.idle(node);
        self.idle.entry(node).or_default().insert(number);
        self.rank(node, before);
    }

    fn remove_idle(&mut self, node: NodeId, number: u128) {
        let before = self.idle(node);
        if let Some(idle) = self.idle.get_mut(&node) {
            idle.remove(&number);
            if idle.is_empty() {
                self.idle.remove(&node);
            }
        }
        self.reclaiming.remove(&number);
        self.rank(node, before);
    }

    /// Puts a pre-allocated address back on its node, because the ledger refused to take it back.
    pub(super) fn cancel_reclaim(&mut self, number: u128) {
        if let Some(node) = self.reclaiming.remove(&number) {
            self.add_idle(node, number);
        }
    }

    fn rank(&mut self, node: NodeId, before: usize) {
        self.nodes_by_idle_count.remove(&(before, node));
        let now = self.idle(node);
        if now > 0 {
            self.nodes_by_idle_count.insert((now, node));
        }
    }

    /// Chooses up to `count` pre-allocated addresses to take back, each from the node that has the
    /// most. It skips nodes for which `is_skipped` is true.
    pub(super) fn reclaim(
        &mut self,
        count: usize,
        is_skipped: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Vec<u128>)> {
        let mut taken: BTreeMap<NodeId, Vec<u128>> = BTreeMap::new();
        for _ in 0..count {
            let mut richest = self.nodes_by_idle_count.iter().rev();
            let asked = richest.find(|(_, node)| !is_skipped(*node));
            let Some((_, node)) = asked.copied() else {
                break;
            };
            let Some(number) = self.idle.get(&node).and_then(BTreeSet::last).copied() else {
                break;
            };
            self.remove_idle(node, number);
            self.reclaiming.insert(number, node);
            taken.entry(node).or_default().push(number);
        }
        taken.into_iter().collect()
    }
}
