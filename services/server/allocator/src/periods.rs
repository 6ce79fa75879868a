//! The intervals and timeouts of the leader's work with the cloud.
//!
//! Tests that run whole servers override them with an environment variable, such as
//! `BERTH_TEST_PERIODS=audit=1000,surplus=5000` (in ms). Only debug builds read it.

use std::sync::LazyLock;

pub static PERIODS: LazyLock<Periods> = LazyLock::new(|| {
    if cfg!(debug_assertions)
        && let Ok(changes) = std::env::var("BERTH_TEST_PERIODS")
    {
        // Panic on an invalid value, so that a test with a typo fails.
        return Periods::with_overrides(&changes).expect("BERTH_TEST_PERIODS has NAME=MS pairs");
    }
    Periods::default()
});

#[derive(Debug, PartialEq, Eq)]
pub struct Periods {
    pub audit: Schedule,
    pub inventory: Schedule,
    pub survey: Schedule,
    /// The pause before retrying after the cloud failed to describe instance types.
    pub types_retry_ms: u64,
    /// How long a node must have had too many warm (pre-allocated) addresses before it releases the
    /// surplus.
    pub surplus_ms: u64,
    /// How long a node collects newly arrived pods before planning, so that one cloud API call
    /// serves them all.
    pub gather_ms: u64,
    /// How long a command waits for an optional lookup in the cloud. The same timeout applies when
    /// the first request for a vSwitch's addresses waits for the scan of that vSwitch.
    pub lookup_ms: u64,
}

/// The schedule of a periodic task. `first_ms` is the delay after this server becomes the leader,
/// and `every_ms` is the interval from then on.
#[derive(Debug, PartialEq, Eq)]
pub struct Schedule {
    pub first_ms: u64,
    pub every_ms: u64,
}

impl Schedule {
    fn new(first_ms: u64, every_ms: u64) -> Self {
        Self { first_ms, every_ms }
    }
}

impl Default for Periods {
    fn default() -> Self {
        // Delay the first rounds until unfinished cloud jobs have been resumed. The audit starts
        // last, because it uses the results of the inventory.
        Self {
            audit: Schedule::new(20_000, 60_000),
            inventory: Schedule::new(15_000, 60_000),
            survey: Schedule::new(15_000, 600_000),
            types_retry_ms: 30_000,
            surplus_ms: 60_000,
            // This delay is long enough to batch the pods that the scheduler places in one burst.
            // It does not slow them down, because the kubelet takes longer than this to send their
            // ADDs.
            gather_ms: 20,
            lookup_ms: 2_000,
        }
    }
}

impl Periods {
    /// Returns the default periods with the overrides in `changes` applied, or `None` if that text
    /// is invalid. If a name occurs twice, the last value wins.
    fn with_overrides(changes: &str) -> Option<Self> {
        let mut periods = Self::default();
        for change in changes.split_terminator(',') {
            let (name, ms) = change.split_once('=')?;
            let ms = ms.parse().ok()?;
            match name {
                "audit" => periods.audit = Schedule::new(ms, ms),
                "inventory" => periods.inventory = Schedule::new(ms, ms),
                "survey" => periods.survey = Schedule::new(ms, ms),
                "types_retry" => periods.types_retry_ms = ms,
                "surplus" => periods.surplus_ms = ms,
                "gather" => periods.gather_ms = ms,
                "lookup" => periods.lookup_ms = ms,
                _ => return None,
            }
        }
        Some(periods)
    }
}

#[cfg(test)]
mod tests {
    use super::{Periods, Schedule};

    /// Promise: only the named periods change, and a typo is refused.
    #[test]
    fn only_named_periods_change() {
        let expected = Periods {
            audit: Schedule::new(7, 7),
            ..Periods::default()
        };
        assert_eq!(Periods::with_overrides("audit=5,audit=7,"), Some(expected));
        for typo in ["audits=7", "audit", "audit=7s"] {
            assert_eq!(Periods::with_overrides(typo), None, "{typo}");
        }
    }
}
