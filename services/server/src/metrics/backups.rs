//! The metrics for the age of this server's newest scheduled backup.

use berth_telemetry::{Gauge, Registry, Unit};
use berthd_leader::wall_clock::now_wall_ms;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The time of the newest backup, which the backup scheduler shares with the metrics. Clones share
/// the same value.
#[derive(Clone, Debug)]
pub struct LastBackup {
    saved_s: Arc<AtomicU64>,
    interval_s: u64,
}

/// The gauges for scheduled backups. They are only registered on a server that has a backup
/// schedule.
#[derive(Clone)]
pub(super) struct BackupGauges {
    age: Gauge,
    last: LastBackup,
}

impl LastBackup {
    /// Creates the record, with the current time as the time of the last backup. If the server
    /// never completes a backup, the age therefore still grows, and triggers the alert.
    pub fn new(interval_s: u64) -> Self {
        Self {
            saved_s: Arc::new(AtomicU64::new(now_wall_ms() / 1_000)),
            interval_s,
        }
    }

    /// Records the time of the newest backup, in seconds since 1970.
    pub fn set(&self, saved_s: u64) {
        self.saved_s.store(saved_s, Ordering::Relaxed);
    }
}

impl BackupGauges {
    pub fn register(registry: &Registry, last: LastBackup) -> Self {
        let gauge = |name, help| registry.gauge(name, Unit::Seconds, help);
        gauge(
            "backup_interval",
            "Configured interval between scheduled backups",
        )
        .set(last.interval_s as f64);
        let help = "Age of this server's newest scheduled backup, or the time since the server started if it has none";
        Self {
            age: gauge("backup_age", help),
            last,
        }
    }

    pub fn refresh(&self) {
        let saved_s = self.last.saved_s.load(Ordering::Relaxed);
        self.age
            .set((now_wall_ms() / 1_000).saturating_sub(saved_s) as f64);
    }
}
