//! Decides how much disk space a backup must leave free.

use std::path::Path;

/// By default, a kubelet evicts pods when a disk's free space falls below these percentages. The
/// first applies to the disk with the container images, and the second to the kubelet's own disk.
const EVICTION_PERCENTS: [u64; 2] = [15, 10];
/// The percentage of the disk that a large backup must leave free, so that pods still have room to
/// write.
const RESERVE_PERCENT: u64 = 20;
/// The size from which a backup counts as large, and must leave `RESERVE_PERCENT` of the disk free.
const LARGE_BYTES: u64 = 64 << 20;

/// The size and free space of the disk on which a backup is written, measured before writing.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskSpace {
    pub size_bytes: u64,
    pub free_bytes: u64,
    /// The least space that any backup must leave free. The same disk may hold the data directory,
    /// and the server refuses new pods when that directory's disk is nearly full.
    pub reserve_min_bytes: u64,
}

impl DiskSpace {
    /// Measures the disk that holds `folder`. If the file system reports no size, the space is
    /// treated as unlimited, and a full disk simply makes the write fail.
    pub fn measure(folder: &Path, reserve_min_bytes: u64) -> Self {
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

    /// Returns how much disk space a backup of this size must leave free. It is never less than
    /// `reserve_min_bytes`.
    ///
    /// A large backup must leave `RESERVE_PERCENT` of the disk free. A small backup is allowed on a
    /// fuller disk. It only must not push the free space below the next threshold at which the
    /// kubelet evicts pods.
    pub fn reserve_bytes(&self, backup_bytes: u64) -> u64 {
        let share = |percent| self.size_bytes / 100 * percent;
        if backup_bytes >= LARGE_BYTES {
            return share(RESERVE_PERCENT).max(self.reserve_min_bytes);
        }
        // Add a margin of 64 KiB, because file sizes are rounded up to whole blocks.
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
            let room = DiskSpace {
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
