//! Reads the processor time of other processes, and waits until they have finished their work.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use crate::admin::until;

/// The unit of the times in /proc.
const TICK_MS: f64 = 10.0;
/// A process is idle if all its threads sleep in this many samples in a row.
const IDLE_SAMPLES: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The fields of a process or a thread that proc_pid_stat(5) describes.
struct Stat {
    id: u32,
    parent: u32,
    is_asleep: bool,
    /// The user and kernel time, including that of ended children.
    ticks: f64,
}

/// Returns the user and kernel time of a process and of its children, both running and ended.
pub fn processor_ms(process: u32) -> f64 {
    let family = read_all("/proc").filter(|stat| stat.id == process || stat.parent == process);
    family.map(|stat| stat.ticks).sum::<f64>() * TICK_MS
}

/// Waits until the process sleeps and has no children. A rate of processor time could not show
/// that, because it is also low for a working process on a busy machine.
pub fn wait_until_idle(process: u32) {
    let has_children = || read_all("/proc").any(|stat| stat.parent == process);
    let sleeps = |_| {
        sleep(SAMPLE_INTERVAL);
        read_all(&format!("/proc/{process}/task")).all(|thread| thread.is_asleep)
    };
    until("the process is idle", || {
        !has_children() && (0..IDLE_SAMPLES).all(sleeps) && !has_children()
    });
}

/// Reads all processes or threads in a folder. It skips those that end meanwhile.
fn read_all(folder: &str) -> impl Iterator<Item = Stat> + use<> {
    let entries = fs::read_dir(folder).expect("the process runs").flatten();
    entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let text = fs::read_to_string(entry.path().join("stat")).ok()?;
        // The name stands in brackets, and may contain anything.
        let fields = Vec::from_iter(text.rsplit_once(')')?.1.split_whitespace());
        let times = fields[11..15].iter();
        Some(Stat {
            id,
            parent: fields[1].parse().ok()?,
            is_asleep: fields[0] == "S",
            ticks: times.filter_map(|field| field.parse::<f64>().ok()).sum(),
        })
    })
}
