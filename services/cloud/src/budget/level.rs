//! Restricts calls while the cloud API is failing. The level changes automatically with the
//! outcomes of recent calls, and cannot be set manually.

use super::{CallOutcome, Lane};
use crate::call::Action;
use std::collections::VecDeque;

/// The length of the sliding window over which the outcomes of calls are counted.
const WINDOW_MS: u64 = 30_000;
/// The minimum number of calls in the window before their failure rate is used.
const ENOUGH: usize = 10;
/// When this percentage of calls or more fails, Berth stops releasing addresses and ENIs.
const CAREFUL_FROM: usize = 50;
/// When this percentage of calls or more fails, Berth sends only occasional probe calls.
const CACHED_ONLY_FROM: usize = 90;
/// The failure rate, in percent, below which the level returns from `Careful` to `Normal`.
const NORMAL_BELOW: usize = 20;
/// The number of consecutive answers after which the level returns from `CachedOnly` to `Careful`.
const ANSWERS_IN_A_ROW: u32 = 3;

/// How strictly Berth limits its own calls in response to failures of the cloud API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Level {
    /// All calls are sent.
    #[default]
    Normal,
    /// Addresses are still assigned and moved, but none are released. While the cloud is
    /// unreliable, a released address may be hard to get back, so spare ones are kept.
    Careful,
    /// Pods get only pre-allocated addresses. An occasional call probes whether the cloud has
    /// recovered.
    CachedOnly,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Levels {
    now: Level,
    since_ms: u64,
    /// The recent calls in the window, each with its time and whether it failed.
    outcomes: VecDeque<(u64, bool)>,
    answers_in_a_row: u32,
}

// === impl Level ===

impl Level {
    /// Returns the name that users see, such as "cached only".
    pub fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Careful => "careful",
            Self::CachedOnly => "cached only",
        }
    }

    /// Returns true if calls in this lane are sent at this level.
    pub fn serves(self, lane: Lane) -> bool {
        self == Self::Normal || lane != Lane::Reclaim
    }
}

// === impl Levels ===

impl Levels {
    pub fn now(&self) -> Level {
        self.now
    }

    pub fn drop_old_outcomes(&mut self, now_ms: u64) {
        let since_ms = now_ms.saturating_sub(WINDOW_MS);
        self.outcomes.retain(|(at_ms, _)| *at_ms >= since_ms);
        // Return to normal if no call has failed for a whole window.
        if self.now == Level::Careful && self.since_ms < since_ms && self.failures() == 0 {
            self.now = Level::Normal;
            self.since_ms = now_ms;
        }
    }

    pub fn record_outcome(
        &mut self,
        action: Action,
        heard: CallOutcome,
        now_ms: u64,
    ) -> Option<(Level, String)> {
        self.drop_old_outcomes(now_ms);
        let failed = heard != CallOutcome::Answered;
        self.outcomes.push_back((now_ms, failed));
        self.answers_in_a_row = if failed { 0 } else { self.answers_in_a_row + 1 };
        let next = self.next();
        if next == self.now {
            return None;
        }
        // When the level improves, discard the old outcomes, so that the next change depends only
        // on calls made at the new level.
        if next < self.now {
            self.outcomes.clear();
        }
        self.now = next;
        self.since_ms = now_ms;
        Some((next, self.why(action)))
    }

    fn failures(&self) -> usize {
        self.outcomes.iter().filter(|(_, failed)| *failed).count()
    }

    fn next(&self) -> Level {
        let count = self.outcomes.len();
        let share = self.failures() * 100 / count.max(1);
        match self.now {
            Level::CachedOnly if self.answers_in_a_row >= ANSWERS_IN_A_ROW => Level::Careful,
            Level::CachedOnly => Level::CachedOnly,
            _ if count >= ENOUGH && share >= CACHED_ONLY_FROM => Level::CachedOnly,
            _ if count >= ENOUGH && share >= CAREFUL_FROM => Level::Careful,
            Level::Careful if count >= ENOUGH && share < NORMAL_BELOW => Level::Normal,
            same => same,
        }
    }

    fn why(&self, action: Action) -> String {
        format!(
            "{} of {} calls failed or were throttled in the last {} s, most recently {}",
            self.failures(),
            self.outcomes.len(),
            WINDOW_MS / 1_000,
            action.name()
        )
    }
}
