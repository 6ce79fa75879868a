//! How much of its disk a backup must leave free.

use std::path::Path;

/// A kubelet evicts pods when less than these shares are free: of the images' disk, and of its own.
const EVICTION_PERCENTS: [u64; 2] = [15, 10];
/// A large backup leaves this share, so that the pods still have room to write.
const RESERVE_PERCENT: u64 = 20;
const LARGE_BYTES: u64 = 64 << 20;

/// A disk at the start of an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub size_bytes: u64,
    pub free_bytes: u64,
    /// The disk may be the data's, and the server refuses pods when that is low.
    pub reserve_min_bytes: u64,
}

impl Room {
    /// Where the file system does not say, the room is unlimited, and the write itself fails in time.
    pub fn of(folder: &Path, reserve_min_bytes: u64) -> Self {
        let disk = rustix::fs::statvfs(folder).ok();
        let disk = disk.filter(|disk| disk.f_blocks > 0);
        let bytes = |blocks: fn(&rustix::fs::StatVfs) -> u64| {
            disk.as_ref()
                .map(|disk| blocks(disk).saturating_mul(disk.f_frsize))
        };
        Self {
            size_bytes: bytes(|disk| disk.f_blocks).unwrap_or(0),
            free_bytes: bytes(|disk| disk.f_bavail).unwrap_or(u64::MAX),
            reserve_min_bytes,
        }
    }

    /// What a backup of this size must leave. A small one only crosses no threshold, so a full disk does not stop it.
    pub fn reserve_bytes(&self, backup_bytes: u64) -> u64 {
        let share = |percent| self.size_bytes / 100 * percent;
        if backup_bytes >= LARGE_BYTES {
            return share(RESERVE_PERCENT).max(self.reserve_min_bytes);
        }
        // The margin is for the rounding of blocks.
        let thresholds = EVICTION_PERCENTS.map(|percent| share(percent) + (64 << 10));
        let ahead = thresholds
            .into_iter()
            .find(|bytes| *bytes < self.free_bytes);
        ahead.unwrap_or(0).max(self.reserve_min_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: no backup takes a disk across a kubelet's threshold. A small one is still made on a disk that is beyond both (the control).
    #[test]
    fn a_backup_crosses_no_threshold() {
        let reserve_gib = |free_gib: u64, backup_mib: u64| {
            let room = Room {
                size_bytes: 100 << 30,
                free_bytes: free_gib << 30,
                reserve_min_bytes: 0,
            };
            room.reserve_bytes(backup_mib << 20) >> 30
        };
        assert_eq!([50, 12, 5].map(|free| reserve_gib(free, 1)), [15, 10, 0]);
        assert_eq!([50, 12, 5].map(|free| reserve_gib(free, 64)), [20; 3]);
    }
}
