//! The clocks that actors read, including a manual clock for tests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use tokio::time::Instant;

/// A source of time. Code takes a `Clock` instead of reading the system time, so that tests can
/// control the time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the monotonic time in ms, counted from an arbitrary fixed moment. It never
    /// decreases.
    fn now_ms(&self) -> u64;

    /// Returns the wall-clock time in ms since 1970. This clock may jump, so use it only to compare
    /// with times from other machines.
    fn wall_ms(&self) -> u64;
}

/// A clock that measures the time since its creation with tokio's clock. That is real time, or
/// virtual time if the runtime's clock is paused.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock {
    origin: Instant,
}

/// A clock that a test advances manually, for testing pure state machines. Advancing it fires no
/// timers, because timers follow tokio's clock.
#[derive(Debug, Default)]
pub struct ManualClock {
    now_ms: AtomicU64,
}

// === impl MonotonicClock ===

impl MonotonicClock {
    /// Creates a clock whose monotonic time starts at 0.
    pub fn start() -> Self {
        let origin = Instant::now();
        Self { origin }
    }
}

impl Clock for MonotonicClock {
    fn now_ms(&self) -> u64 {
        let elapsed_ms = self.origin.elapsed().as_millis();
        u64::try_from(elapsed_ms).unwrap_or(u64::MAX)
    }

    fn wall_ms(&self) -> u64 {
        let since_1970 = UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
    }
}

// === impl ManualClock ===

impl ManualClock {
    /// The wall time at which the clock starts: 2026-01-01.
    pub const START_WALL_MS: u64 = 1_767_225_600_000;

    /// Advances the clock by `by_ms` milliseconds.
    pub fn advance(&self, by_ms: u64) {
        self.now_ms.fetch_add(by_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::SeqCst)
    }

    fn wall_ms(&self) -> u64 {
        Self::START_WALL_MS + self.now_ms()
    }
}
