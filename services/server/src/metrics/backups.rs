//! The age of this server's newest scheduled backup.

use berth_telemetry::{Gauge, Registry, Unit};
use berthd_leader::wall_clock::now_wall_ms;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What the schedule tells the metrics; clones share it.
#[derive(Clone, Debug)]
pub struct LastBackup {
    saved_s: Arc<AtomicU64>,
    interval_s: u64,
}

/// Only a server with a schedule has these series.
#[derive(Clone)]
pub(super) struct BackupGauges {
    age: Gauge,
    last: LastBackup,
}

impl LastBackup {
    /// Until there is a backup, the age counts from now: a server that never makes one raises the alert too.
    pub fn new(interval_s: u64) -> Self {
        Self {
            saved_s: Arc::new(AtomicU64::new(now_wall_ms() / 1_000)),
            interval_s,
        }
    }

    /// In seconds since 1970.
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
