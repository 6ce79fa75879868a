//! The wall clock, for what people read and set.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// This machine's wall clock, ms since 1970.
pub fn now_wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64)
}

/// "2026-01-31T14:02:11Z"
pub fn date(wall_ms: u64) -> String {
    // A year after 9999 cannot be written.
    let since = Duration::from_millis(wall_ms.min(253_402_300_799_999));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since).to_string()
}
