//! Counts a vSwitch's addresses by state and IP family. The counts always add up to the subnet's
//! size (invariant A9).

use crate::address::Family;
use crate::row::Phase;
use std::fmt;

/// The number of addresses in each state, for one IP family of one vSwitch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FamilyCounts {
    /// The total number of addresses in the subnet.
    pub size: u128,
    /// The addresses that are available now, whether or not they were used before.
    pub free: u128,
    /// The part of `free` that has no row, usually because it was never used.
    pub never_used: u128,
    /// The addresses that a cloud job is adding to an ENI.
    pub reserved: u128,
    /// The addresses that are pre-allocated to nodes.
    pub idle: u128,
    /// The addresses that are assigned to pods.
    pub bound: u128,
    /// The addresses that were released recently, and cannot be reused yet.
    pub cooling: u128,
    /// The addresses that a cloud job is removing from an ENI.
    pub releasing: u128,
    /// The static addresses that no pod currently uses.
    pub held: u128,
    /// The static addresses that are withheld because, after a restore, a node reported a pod that
    /// may still use them.
    pub disputed: u128,
    /// The addresses that are withheld because a pod may still use them, typically after a restore.
    pub quarantined: u128,
    /// The addresses that something outside Berth uses.
    pub foreign: u128,
    /// The addresses in excluded or reserved ranges.
    pub excluded: u128,
}

/// The address counts of one vSwitch, for each of its IP families.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The IPv4 counts, or `None` if the vSwitch has no IPv4 subnet.
    pub ipv4: Option<FamilyCounts>,
    /// The IPv6 counts, or `None` if the vSwitch has no IPv6 subnet.
    pub ipv6: Option<FamilyCounts>,
}

// === impl Counts ===

impl Counts {
    pub fn family(&self, family: Family) -> Option<&FamilyCounts> {
        match family {
            Family::V4 => self.ipv4.as_ref(),
            Family::V6 => self.ipv6.as_ref(),
        }
    }

    pub(crate) fn family_mut(&mut self, family: Family) -> Option<&mut FamilyCounts> {
        match family {
            Family::V4 => self.ipv4.as_mut(),
            Family::V6 => self.ipv6.as_mut(),
        }
    }

    /// Returns the counts as they apply during a recovery. Free, pre-allocated and recently
    /// released addresses count as quarantined, because pods may be using them.
    pub(crate) fn quarantined(mut self) -> Self {
        for family in [&mut self.ipv4, &mut self.ipv6].into_iter().flatten() {
            let unsure = [&mut family.free, &mut family.idle, &mut family.cooling];
            family.quarantined += unsure.into_iter().map(std::mem::take).sum::<u128>();
            family.never_used = 0;
        }
        self
    }

    /// Iterates over the vSwitch's IP families with their counts, IPv4 first.
    pub fn families(&self) -> impl Iterator<Item = (Family, &FamilyCounts)> {
        Family::ALL
            .into_iter()
            .filter_map(|family| Some((family, self.family(family)?)))
    }

    /// Describes the counts for an error message, as in "of 4 IPv4 addresses, 1 is assigned to pods
    /// and 3 are excluded".
    pub fn summary(&self) -> String {
        let families: Vec<String> = self
            .families()
            .map(|(family, counts)| counts.summary(family))
            .collect();
        families.join("; ")
    }
}

/// Formats the counts briefly, as in "ipv4 size 256: free 3, bound 250, ...". States without
/// addresses are omitted.
impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (family, counts)) in self.families().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{family} {counts}")?;
        }
        Ok(())
    }
}

// === impl FamilyCounts ===

impl FamilyCounts {
    /// Creates the counts for a new subnet, in which all addresses are free except the excluded
    /// ones.
    pub(crate) fn new(size: u128, excluded: u128) -> Self {
        let never_used = size.saturating_sub(excluded);
        Self {
            size,
            excluded,
            never_used,
            free: never_used,
            ..Self::default()
        }
    }

    /// Returns the count of each phase, in life-cycle order. [`Phase::NeverUsed`] is not listed,
    /// because it is a part of [`Phase::Free`].
    pub(crate) fn phases(&self) -> [(Phase, u128); 11] {
        [
            (Phase::Free, self.free),
            (Phase::Reserved, self.reserved),
            (Phase::Idle, self.idle),
            (Phase::Bound, self.bound),
            (Phase::Cooling, self.cooling),
            (Phase::Releasing, self.releasing),
            (Phase::Held, self.held),
            (Phase::Disputed, self.disputed),
            (Phase::Quarantined, self.quarantined),
            (Phase::Foreign, self.foreign),
            (Phase::Excluded, self.excluded),
        ]
    }

    /// Returns the name and count of each state, for metrics and messages.
    pub fn states(&self) -> [(&'static str, u128); 11] {
        self.phases().map(|(phase, count)| (phase.name(), count))
    }

    /// Returns a phrase for the phase that can follow "3 addresses are".
    pub(crate) fn phase_in_words(phase: Phase) -> &'static str {
        match phase {
            Phase::Reserved => "being added to ENIs",
            Phase::Idle => "kept warm on nodes",
            Phase::Bound => "assigned to pods",
            Phase::Releasing => "being removed from ENIs",
            Phase::Held => "held by claims",
            Phase::Disputed => "disputed after a restore",
            Phase::Quarantined => "quarantined after a restore",
            Phase::Foreign => "used outside Berth",
            other => other.name(),
        }
    }

    fn summary(&self, family: Family) -> String {
        let family = match family {
            Family::V4 => "IPv4",
            Family::V6 => "IPv6",
        };
        let mut parts: Vec<String> = Vec::new();
        for (phase, count) in self.phases() {
            if count > 0 {
                let verb = if count == 1 { "is" } else { "are" };
                parts.push(format!("{count} {verb} {}", Self::phase_in_words(phase)));
            }
        }
        let last = parts.pop().unwrap_or_default();
        let states = if parts.is_empty() {
            last
        } else {
            format!("{} and {last}", parts.join(", "))
        };
        let plural = if self.size == 1 { "" } else { "es" };
        format!("of {} {family} address{plural}, {states}", self.size)
    }

    /// Returns true if the counts of all states add up to the subnet's size.
    pub fn sums_to_size(&self) -> bool {
        let sum: u128 = self.states().iter().map(|(_, count)| count).sum();
        sum == self.size && self.never_used <= self.free
    }

    fn counter_mut(&mut self, phase: Phase) -> &mut u128 {
        match phase {
            Phase::NeverUsed | Phase::Free => &mut self.free,
            Phase::Reserved => &mut self.reserved,
            Phase::Idle => &mut self.idle,
            Phase::Bound => &mut self.bound,
            Phase::Cooling => &mut self.cooling,
            Phase::Releasing => &mut self.releasing,
            Phase::Held => &mut self.held,
            Phase::Disputed => &mut self.disputed,
            Phase::Quarantined => &mut self.quarantined,
            Phase::Foreign => &mut self.foreign,
            Phase::Excluded => &mut self.excluded,
        }
    }

    /// Updates the counts after one address has changed from the state `before` to `after`.
    pub(crate) fn record_transition(&mut self, before: Phase, after: Phase) {
        // Saturate rather than panic, because a panic would stop every replica that applies this
        // entry. Invariant A9 detects a wrong count.
        let from = self.counter_mut(before);
        *from = from.saturating_sub(1);
        let to = self.counter_mut(after);
        *to = to.saturating_add(1);
        match (before, after) {
            (Phase::NeverUsed, Phase::NeverUsed) => {}
            (Phase::NeverUsed, _) => self.never_used = self.never_used.saturating_sub(1),
            (_, Phase::NeverUsed) => self.never_used = self.never_used.saturating_add(1),
            _ => {}
        }
    }
}

impl fmt::Display for FamilyCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "size {}: ", self.size)?;
        let states = self.states().into_iter().filter(|(_, count)| *count > 0);
        for (place, (name, count)) in states.enumerate() {
            let separator = if place == 0 { "" } else { ", " };
            write!(f, "{separator}{name} {count}")?;
        }
        Ok(())
    }
}
