//! The result of the last check of the free disk space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Free bytes plus one while there are too few; 0 = there is room.
    low: Arc<AtomicU64>,
    /// Free bytes plus one; 0 = nobody has looked yet.
    free: Arc<AtomicU64>,
}

// === impl Disk ===

impl Disk {
    pub fn note(&self, free_bytes: u64, is_low: bool) {
        let low = if is_low {
            free_bytes.saturating_add(1)
        } else {
            0
        };
        self.low.store(low, Ordering::Release);
        self.free
            .store(free_bytes.saturating_add(1), Ordering::Release);
    }

    /// The bytes that are left.
    pub fn free(&self) -> Option<u64> {
        self.free.load(Ordering::Acquire).checked_sub(1)
    }

    /// The bytes that are left, if they are too few to take new work.
    pub fn low(&self) -> Option<u64> {
        self.low.load(Ordering::Acquire).checked_sub(1)
    }
}
