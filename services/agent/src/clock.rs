//! Reads the node's clocks and its boot ID.

use std::fs;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// The file with the kernel's boot ID, which changes at every boot.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// Returns the time since boot in ms (CLOCK_BOOTTIME). The CNI plugin timestamps its calls with
/// this clock, and the session's expiry is measured on it.
pub fn boot_time_ms() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    // The boot-time clock is never negative, so neither conversion can fail.
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let milliseconds = u64::try_from(now.tv_nsec / 1_000_000).unwrap_or(0);
    seconds * 1_000 + milliseconds
}

/// Returns the wall-clock time in ms since the Unix epoch.
pub fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_millis() as u64
}

pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string(BOOT_ID_FILE)?.trim().to_owned())
}
