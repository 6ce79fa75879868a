//! The token bucket that limits the rate of one API action.

/// One sixth of an action's limit per minute may be sent as a burst. The rest is refilled evenly
/// over the minute, so that the total never exceeds the limit.
const BURST_PART: u32 = 6;
/// The number of token units that one call costs. With this unit, a rate of one call per minute
/// refills one unit per millisecond.
const CALL: u64 = 60_000;
/// The longest pause after the first throttling response. This limit doubles with each consecutive
/// throttling response.
const STOP_FIRST_MS: u64 = 1_000;
/// The longest pause after repeated throttling responses.
const STOP_MAX_MS: u64 = 60_000;
/// The time that the rate takes to recover from zero to its full value.
const RECOVERY_MS: u64 = 120_000;

#[derive(Clone, Debug)]
pub(super) struct Bucket {
    /// The normal refill rate, in calls per minute. It is the action's limit minus the burst size.
    full_rate: u64,
    /// The current refill rate, in thousandths of a call per minute.
    rate: u64,
    burst: u64,
    tokens: u64,
    filled_at_ms: Option<u64>,
    stopped_until_ms: u64,
    throttled_in_a_row: u32,
}

// === impl Bucket ===

impl Bucket {
    pub fn full(limit: u32) -> Self {
        let burst = (limit / BURST_PART).max(1);
        let whole = u64::from((limit - burst.min(limit)).max(1));
        Self {
            full_rate: whole,
            rate: whole * 1_000,
            burst: u64::from(burst) * CALL,
            tokens: u64::from(burst) * CALL,
            filled_at_ms: None,
            stopped_until_ms: 0,
            throttled_in_a_row: 0,
        }
    }

    /// Takes the token for one call. Returns false if none is available, or the action is paused.
    pub fn take(&mut self, now_ms: u64) -> bool {
        self.fill(now_ms);
        let may = now_ms >= self.stopped_until_ms && self.tokens >= CALL;
        if may {
            self.tokens -= CALL;
        }
        may
    }

    fn fill(&mut self, now_ms: u64) {
        let since_ms = now_ms.saturating_sub(self.filled_at_ms.unwrap_or(now_ms));
        self.filled_at_ms = Some(now_ms.max(self.filled_at_ms.unwrap_or(now_ms)));
        let added = (self.rate * since_ms / 1_000).min(self.burst);
        self.tokens = (self.tokens + added).min(self.burst);
        let whole = self.full_rate * 1_000;
        let regained = whole.saturating_mul(since_ms) / RECOVERY_MS;
        self.rate = self.rate.saturating_add(regained).min(whole);
    }

    pub fn throttled(&mut self, now_ms: u64, spread: u64) {
        self.fill(now_ms);
        // Ignore throttling responses during a pause, so that one burst of them halves the rate
        // only once.
        if now_ms < self.stopped_until_ms {
            return;
        }
        self.rate = (self.rate / 2).max(1_000);
        self.tokens = 0;
        let most_ms = (STOP_FIRST_MS << self.throttled_in_a_row.min(6)).min(STOP_MAX_MS);
        self.throttled_in_a_row = self.throttled_in_a_row.saturating_add(1);
        // Pause for a pseudo-random time between a quarter of `most_ms` and all of it. The pause is
        // never close to zero, because an immediate retry would just be throttled again.
        self.stopped_until_ms = now_ms + most_ms / 4 + spread % (most_ms * 3 / 4);
    }

    pub fn answered(&mut self) {
        self.throttled_in_a_row = 0;
    }

    /// Returns the earliest time at which the next call may be sent.
    pub fn due_ms(&mut self, now_ms: u64) -> u64 {
        self.fill(now_ms);
        let missing = CALL.saturating_sub(self.tokens);
        let filled_ms = now_ms + (missing * 1_000).div_ceil(self.rate.max(1));
        filled_ms.max(self.stopped_until_ms)
    }

    pub fn per_minute(&self) -> u32 {
        u32::try_from(self.rate / 1_000).unwrap_or(u32::MAX)
    }
}
