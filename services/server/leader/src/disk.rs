//! Stores the result of the most recent check of the free disk space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most recent measurement of the free disk space. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The number of free bytes plus one if the disk is nearly full, or 0 if it has enough space.
    low: Arc<AtomicU64>,
    /// The number of free bytes plus one, or 0 if the disk has not been checked yet.
    free: Arc<AtomicU64>,
}

// === impl Disk ===

impl Disk {
    pub fn record(&self, free_bytes: u64, is_low: bool) {
        let low = if is_low {
            free_bytes.saturating_add(1)
        } else {
            0
        };
        self.low.store(low, Ordering::Release);
        self.free
            .store(free_bytes.saturating_add(1), Ordering::Release);
    }

    /// Returns the number of free bytes, or `None` if the disk has not been checked yet.
    pub fn free(&self) -> Option<u64> {
        self.free.load(Ordering::Acquire).checked_sub(1)
    }

    /// Returns the number of free bytes if the disk is too full to accept new work, and `None`
    /// otherwise.
    pub fn low(&self) -> Option<u64> {
        self.low.load(Ordering::Acquire).checked_sub(1)
    }
}
