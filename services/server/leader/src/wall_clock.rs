//! Reads and formats the wall clock, for times that users see or set.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns this machine's wall clock time, in milliseconds since the Unix epoch.
pub fn now_wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64)
}

/// Formats a time in milliseconds since the Unix epoch, such as "2026-01-31T14:02:11Z".
pub fn date(wall_ms: u64) -> String {
    // Limit the time to the end of the year 9999, because RFC 3339 cannot represent later ones.
    let since = Duration::from_millis(wall_ms.min(253_402_300_799_999));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since).to_string()
}
