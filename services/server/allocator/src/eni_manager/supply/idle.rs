//! Computes how many warm (pre-allocated) address sets a node should have, and how many it should
//! release. A set is the addresses of one pod interface.

use crate::periods::PERIODS;
use berth_domain::row::IdleSettings;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Tracks how long a node's warm (pre-allocated) addresses have been unused, and when some were
/// last released.
#[derive(Debug, Default)]
pub(in crate::eni_manager) struct Idle {
    since_ms: BTreeMap<IpAddr, u64>,
    /// The time since which the node has had more warm addresses than its maximum.
    too_much_since_ms: Option<u64>,
    reclaimed_at_ms: Option<u64>,
    /// The time at which the next warm address has been unused long enough to be released.
    old_at_ms: Option<u64>,
    is_warmed_up: bool,
}

/// A node's current numbers of address sets. A set is the addresses of one pod interface.
#[derive(Clone, Copy, Debug)]
pub(in crate::eni_manager) struct Counts {
    /// The warm (pre-allocated) sets that no ADD has chosen.
    pub idle: u32,
    /// The sets that are in use by pods, or are currently being assigned or unassigned in the
    /// cloud.
    pub others: u32,
    /// The sets needed by pods that are scheduled to the node, but have not started yet.
    pub expected: u32,
}

// === impl Idle ===

impl Idle {
    /// Creates the state for a node. Pass `true` to skip the initial warm-up, for example if a
    /// previous leader already started it.
    pub fn new(is_warmed_up: bool) -> Self {
        Self {
            is_warmed_up,
            ..Self::default()
        }
    }

    /// Returns how many address sets should be warm (pre-allocated), including those that are still
    /// being assigned.
    pub fn wanted(&mut self, settings: &IdleSettings, counts: Counts) -> u32 {
        let usual = settings.min.saturating_add(counts.expected);
        self.is_warmed_up |= counts.idle + counts.others >= settings.warm_up;
        if self.is_warmed_up {
            usual
        } else {
            usual.max(settings.warm_up.saturating_sub(counts.others))
        }
    }

    /// Returns how many warm (pre-allocated) address sets should be released now. `warm` yields one
    /// address of each such set.
    pub(crate) fn surplus(
        &mut self,
        settings: &IdleSettings,
        counts: Counts,
        warm: impl Iterator<Item = IpAddr>,
        now_ms: u64,
    ) -> u32 {
        let least = settings.min.saturating_add(counts.expected);
        let most = settings.max.max(least);
        let above = if self.is_warmed_up {
            counts.idle.saturating_sub(most)
        } else {
            0
        };
        let above = self.for_long_enough(above, now_ms);
        let old = self.long_unused(settings, counts.idle.saturating_sub(least), warm, now_ms);
        above.max(old)
    }

    fn for_long_enough(&mut self, above: u32, now_ms: u64) -> u32 {
        if above == 0 {
            self.too_much_since_ms = None;
            return 0;
        }
        let since_ms = *self.too_much_since_ms.get_or_insert(now_ms);
        if now_ms >= since_ms + PERIODS.surplus_ms {
            above
        } else {
            0
        }
    }

    /// Returns how many address sets to release because they have been unused for too long. At most
    /// `spare` are released, in rate-limited batches.
    fn long_unused(
        &mut self,
        settings: &IdleSettings,
        spare: u32,
        warm: impl Iterator<Item = IpAddr>,
        now_ms: u64,
    ) -> u32 {
        if settings.reclaim_after_ms == 0 {
            self.since_ms.clear();
            self.old_at_ms = None;
            return 0;
        }
        let before = std::mem::take(&mut self.since_ms);
        let since = |at: IpAddr| (at, before.get(&at).copied().unwrap_or(now_ms));
        self.since_ms = warm.map(since).collect();
        let old_at = |since_ms: &u64| since_ms + settings.reclaim_after_ms;
        let next_ms = self
            .reclaimed_at_ms
            .map_or(0, |at_ms| at_ms + settings.reclaim_every_ms);
        let is_old = |since_ms: &&u64| now_ms >= old_at(since_ms);
        let old = self.since_ms.values().filter(is_old).count();
        let batch = match settings.reclaim_batch {
            0 => u32::MAX,
            batch => batch,
        };
        let goes = u32::try_from(old).unwrap_or(u32::MAX).min(spare).min(batch);
        let due_ms = self.since_ms.values().map(old_at).min();
        self.old_at_ms = due_ms
            .filter(|_| spare > 0)
            .map(|due_ms| due_ms.max(next_ms));
        if now_ms >= next_ms { goes } else { 0 }
    }

    /// Records that a batch of addresses was released at `now_ms`.
    pub(crate) fn record_release(&mut self, now_ms: u64) {
        self.reclaimed_at_ms = Some(now_ms);
    }

    /// Returns the next time at which addresses may become due for release.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let above = self
            .too_much_since_ms
            .map(|since_ms| since_ms + PERIODS.surplus_ms);
        above.into_iter().chain(self.old_at_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warm(count: u8) -> Vec<IpAddr> {
        (0..count).map(|n| IpAddr::from([10, 0, 0, n])).collect()
    }

    /// A node with so many warm sets and nothing else.
    fn go(idle: &mut Idle, settings: &IdleSettings, count: u8, now_ms: u64) -> (u32, u32) {
        let counts = Counts {
            idle: u32::from(count),
            others: 0,
            expected: 0,
        };
        let wanted = idle.wanted(settings, counts);
        let goes = idle.surplus(settings, counts, warm(count).into_iter(), now_ms);
        (wanted, goes)
    }

    /// Promise: what is above the maximum goes back only after a minute in which it was above it all the time.
    #[test]
    fn a_surplus_has_a_minute() {
        let settings = IdleSettings {
            max: 3,
            ..IdleSettings::default()
        };
        let mut idle = Idle::default();
        assert_eq!(go(&mut idle, &settings, 5, 1_000), (0, 0));
        assert_eq!(go(&mut idle, &settings, 5, 60_999), (0, 0));
        assert_eq!(idle.due_ms(), Some(61_000));
        assert_eq!(go(&mut idle, &settings, 3, 60_999), (0, 0));
        assert_eq!(go(&mut idle, &settings, 5, 61_000), (0, 0));
        assert_eq!(go(&mut idle, &settings, 5, 121_000), (0, 2));
    }

    /// Promise: a new node is warmed up once, also above the maximum; afterwards the usual bounds count.
    #[test]
    fn a_new_node_is_warmed_up_once() {
        let settings = IdleSettings {
            min: 1,
            max: 3,
            warm_up: 10,
            ..IdleSettings::default()
        };
        let mut idle = Idle::default();
        assert_eq!(go(&mut idle, &settings, 0, 0), (10, 0));
        assert_eq!(go(&mut idle, &settings, 9, 100_000), (10, 0));
        assert_eq!(go(&mut idle, &settings, 10, 100_001), (1, 0));
        assert_eq!(go(&mut idle, &settings, 10, 160_001), (1, 7));
        assert_eq!(go(&mut idle, &settings, 0, 160_002), (1, 0));
        assert_eq!(go(&mut Idle::new(true), &settings, 0, 0), (1, 0));
    }

    /// Promise: an address that nobody wanted for long goes back, in batches, and never below the minimum.
    #[test]
    fn what_nobody_wants_goes_in_batches() {
        let settings = IdleSettings {
            min: 3,
            max: 20,
            reclaim_after_ms: 120_000,
            reclaim_batch: 3,
            reclaim_every_ms: 30_000,
            ..IdleSettings::default()
        };
        let mut idle = Idle::default();
        assert_eq!(go(&mut idle, &settings, 10, 0), (3, 0));
        assert_eq!(idle.due_ms(), Some(120_000));
        let mut left = 10;
        for at_ms in [120_000, 150_000, 180_000, 210_000] {
            assert_eq!(go(&mut idle, &settings, left, at_ms - 1).1, 0);
            let (_, goes) = go(&mut idle, &settings, left, at_ms);
            idle.record_release(at_ms);
            left -= goes as u8;
        }
        assert_eq!(left, 3, "3, 3 and 1");
        // One that has just come back is young again.
        assert_eq!(go(&mut idle, &settings, 4, 240_000).1, 1);
        assert_eq!(
            idle.since_ms.get(&IpAddr::from([10, 0, 0, 3])),
            Some(&240_000)
        );
    }
}
