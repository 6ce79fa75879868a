//! The clock that timestamps the history. It follows the wall clock, but waits for up to ten
//! minutes before it accepts a backward jump.
//!
//! A jump may either break the clock or correct it, and there is no way to tell at once. A forward
//! jump is followed immediately. If it was wrong, only the events until the clock is corrected get
//! times that are too late.
//!
//! Following a wrong backward jump would be worse, because new events would be dated before much
//! older ones. So after a backward jump, the old time keeps running, driven by the monotonic clock.
//! The new time is accepted once it has lasted as long as the old one did, or after ten minutes at
//! most.

/// The largest change of the wall clock that does not count as a jump. Routine adjustments, such as
/// those over NTP, are smaller.
const STEP_MS: i64 = 1_000;
/// A new setting of the wall clock is always accepted as correct once it has lasted this long.
const ACCEPT_AFTER_MS: u64 = 600_000;

/// A wall clock that ignores a backward jump until the new time has persisted for a while.
#[derive(Debug, Default)]
pub struct SteadyClock {
    /// The clock setting that is currently accepted as correct, or `None` before the first reading.
    accepted: Option<ClockOffset>,
    /// The setting that the clock has jumped to, if it has not been accepted yet.
    pending: Option<ClockOffset>,
}

/// A setting of the wall clock: its offset from the monotonic clock, and the monotonic time at
/// which that offset was first seen.
#[derive(Clone, Copy, Debug)]
struct ClockOffset {
    ahead_ms: i64,
    since_ms: u64,
}

// === impl SteadyClock ===

impl SteadyClock {
    /// Returns the time to record, in milliseconds since 1970, given the current readings of the
    /// monotonic clock and the wall clock.
    ///
    /// Call this often. After a jump, the new time is only accepted once it has lasted a while, and
    /// that is measured from the first call that sees it.
    pub fn timestamp_ms(&mut self, now_ms: u64, wall_ms: u64) -> u64 {
        let ahead_ms = signed(wall_ms).saturating_sub(signed(now_ms));
        let seen = ClockOffset {
            ahead_ms,
            since_ms: now_ms,
        };
        let right = *self.accepted.get_or_insert(seen);
        if right.is_close_to(ahead_ms) {
            self.accepted = Some(ClockOffset { ahead_ms, ..right });
            self.pending = None;
            return wall_ms;
        }
        let other = self.pending.filter(|other| other.is_close_to(ahead_ms));
        let other = ClockOffset {
            ahead_ms,
            since_ms: other.map_or(now_ms, |other| other.since_ms),
        };
        let is_behind = ahead_ms < right.ahead_ms;
        let patience_ms = if is_behind {
            ACCEPT_AFTER_MS.min(other.since_ms.saturating_sub(right.since_ms))
        } else {
            ACCEPT_AFTER_MS
        };
        if now_ms.saturating_sub(other.since_ms) >= patience_ms {
            self.accepted = Some(other);
            self.pending = None;
            return wall_ms;
        }
        self.pending = Some(other);
        if is_behind {
            u64::try_from(signed(now_ms).saturating_add(right.ahead_ms)).unwrap_or(0)
        } else {
            wall_ms
        }
    }
}

// === impl Lasting ===

impl ClockOffset {
    fn is_close_to(&self, ahead_ms: i64) -> bool {
        self.ahead_ms.saturating_sub(ahead_ms).saturating_abs() <= STEP_MS
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const NOON_MS: i64 = 1_700_000_000_000;

    /// Looks each second while the clock is off by so much; by how much the last time shown was.
    fn run(steady: &mut SteadyClock, now_ms: &mut u64, (seconds, off_ms): (u64, i64)) -> i64 {
        let mut shown = 0;
        for _ in 0..seconds {
            *now_ms += 1_000;
            let right_ms = NOON_MS + *now_ms as i64;
            let at_ms = steady.timestamp_ms(*now_ms, (right_ms + off_ms) as u64);
            shown = at_ms as i64 - right_ms;
        }
        shown
    }

    /// Promise: after a moment ahead or behind the time is right at once; while the clock is behind it is right too.
    #[test]
    fn a_moment_leaves_nothing_behind() {
        let (mut steady, mut now_ms) = (SteadyClock::default(), 5_000);
        let steps = [
            ((20, 0), 0),
            ((6, 2 * DAY_MS), 2 * DAY_MS),
            ((6, -400 * DAY_MS), 0),
            ((1, 0), 0),
            ((120, DAY_MS), DAY_MS),
            ((1, 0), 0),
        ];
        for (step, shown) in steps {
            assert_eq!(run(&mut steady, &mut now_ms, step), shown, "{step:?}");
        }
    }

    /// Promise: a clock that was wrong from the start is right soon after it is set right, whichever way; and one that stays set back is believed.
    #[test]
    fn a_clock_that_is_set_right_is_followed() {
        for off_ms in [DAY_MS, -DAY_MS] {
            let (mut steady, mut now_ms) = (SteadyClock::default(), 0);
            assert_eq!(run(&mut steady, &mut now_ms, (10, off_ms)), off_ms);
            assert_eq!(run(&mut steady, &mut now_ms, (12, 0)), 0);
        }
        let (mut steady, mut now_ms) = (SteadyClock::default(), 0);
        run(&mut steady, &mut now_ms, (5_000, 0));
        assert_eq!(run(&mut steady, &mut now_ms, (590, -DAY_MS)), 0);
        assert_eq!(run(&mut steady, &mut now_ms, (12, -DAY_MS)), -DAY_MS);
    }
}
