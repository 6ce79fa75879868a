//! The periods of the leader's work with the cloud.
//!
//! Tests of whole servers change them with `BERTH_TEST_PERIODS=audit=1000,surplus=5000`, in ms. Only debug builds read that.

use std::sync::LazyLock;

pub static PERIODS: LazyLock<Periods> = LazyLock::new(|| {
    if cfg!(debug_assertions)
        && let Ok(changes) = std::env::var("BERTH_TEST_PERIODS")
    {
        // A test with a typo must fail.
        return Periods::changed(&changes).expect("BERTH_TEST_PERIODS has NAME=MS pairs");
    }
    Periods::default()
});

#[derive(Debug, PartialEq, Eq)]
pub struct Periods {
    pub audit: Schedule,
    pub inventory: Schedule,
    pub survey: Schedule,
    /// The pause after the cloud failed to describe instance types.
    pub types_retry_ms: u64,
    /// A node returns warm addresses once it has had too many for this long.
    pub surplus_ms: u64,
    /// A node collects new pods for this long, so that one call to the cloud serves them all.
    pub gather_ms: u64,
    /// A command that asks the cloud waits at least this long, even if it could do without the answer. So does a vSwitch's first address.
    pub lookup_ms: u64,
}

/// When a leader begins its rounds of one kind.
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
        // The first rounds wait until unfinished jobs have been resumed. The audit is last, because it judges the inventory.
        Self {
            audit: Schedule::new(20_000, 60_000),
            inventory: Schedule::new(15_000, 60_000),
            survey: Schedule::new(15_000, 600_000),
            types_retry_ms: 30_000,
            surplus_ms: 60_000,
            // A scheduler binds many pods in a moment; a kubelet takes longer to call for them.
            gather_ms: 20,
            lookup_ms: 2_000,
        }
    }
}

impl Periods {
    /// The last value for a name wins.
    fn changed(changes: &str) -> Option<Self> {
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
        assert_eq!(Periods::changed("audit=5,audit=7,"), Some(expected));
        for typo in ["audits=7", "audit", "audit=7s"] {
            assert_eq!(Periods::changed(typo), None, "{typo}");
        }
    }
}
