//! Handles the `--cooling` option, which sets how long a released address stays unused before it is
//! assigned again.

use std::time::Duration;

use berth_conventions::output::note;

/// Converts `--cooling` to milliseconds, or to 0 if it was not given. Warns if the value is below 1
/// ms, because the API would treat it as not given.
pub(super) fn to_ms(cooling: Option<Duration>) -> u64 {
    let Some(cooling) = cooling else { return 0 };
    if cooling.as_millis() == 0 {
        note("warning: --cooling below 1ms is ignored; for the shortest period, use --cooling 1ms");
    }
    u64::try_from(cooling.as_millis()).unwrap_or(u64::MAX)
}
