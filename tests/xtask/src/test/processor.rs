//! Reads processor times from Linux.

use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// Linux reports times in these ticks, whatever its own clock is.
const TICK_MS: u64 = 10;

/// The time of a child and of all that it waited for. Waits for its end without reaping it, because that would lose the figure.
pub fn of_child(child: &Child) -> Option<Duration> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(Pid::from_child(child)), options).ok()?;
    let text = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    // The program's name, in brackets, may have any character. User and system time, own and children's, are fields 14 to 17.
    let (_, fields) = text.rsplit_once(')')?;
    Some(sum(fields.split_whitespace().skip(11).take(4)))
}

/// The time of all processes since the machine started. Only this includes a cluster's daemons, which nobody waits for.
pub fn of_machine() -> Duration {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    // The file begins with "cpu", and user, nice and system time.
    sum(text.split_whitespace().skip(1).take(3))
}

fn sum<'a>(fields: impl Iterator<Item = &'a str>) -> Duration {
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * TICK_MS)
}
