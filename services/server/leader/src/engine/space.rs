//! Checks the free disk space periodically. A leader whose disk is nearly full transfers the
//! leadership to another replica.

use crate::disk::Disk;
use crate::reads::Reads;
use berth_store::Directory;
use berthd_replica::ticker;
use std::time::Duration;
use tokio::time::Instant;

/// How often the free disk space is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two leadership transfers caused by a full disk. Without it, the
/// replicas would keep passing the leadership around if all their disks were nearly full.
const HAND_OVER_EVERY: Duration = Duration::from_secs(60);

/// Checks the free disk space every second until the task is aborted, and stores the result in
/// `disk`. Tries to transfer the leadership if the disk is nearly full.
pub(super) async fn watch(directory: Directory, disk: Disk, reads: Reads) {
    let mut ticks = ticker::every(CHECK_INTERVAL);
    let mut handed_over: Option<Instant> = None;
    loop {
        ticks.tick().await;
        match directory.space() {
            Ok(space) => disk.record(space.available_bytes, space.low),
            Err(error) => {
                tracing::warn!(%error, "cannot read the free space of the data directory's disk; retrying. If this persists, check the disk")
            }
        }
        let Some(free_bytes) = disk.low() else {
            continue;
        };
        let is_time = handed_over.is_none_or(|at| at.elapsed() >= HAND_OVER_EVERY);
        if reads.role().leads() && is_time {
            handed_over = Some(Instant::now());
            tracing::warn!(
                free_bytes,
                "the data directory's disk is nearly full; refusing new addresses and configuration changes, and trying to transfer \
                 leadership. Free some space"
            );
            if let Err(failure) = reads.transfer_leadership(None).await {
                tracing::warn!(reason = %failure, "cannot transfer leadership to another server");
            }
        }
    }
}
