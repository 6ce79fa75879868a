//! Scheduled backups on a data disk that is nearly full.

use crate::backups::{has_history, next_backup, text};
use crate::harness::*;
use berth_proto::v1;
use std::fs;
use std::process::Command;

/// A mounted tmpfs, whose free space no other test changes.
struct Disk(tempfile::TempDir);

impl Drop for Disk {
    fn drop(&mut self) {
        drop(
            Command::new("umount")
                .arg("--lazy")
                .arg(self.0.path())
                .status(),
        );
    }
}

/// Promise: if the data directory's disk has no room for a copy of the history, the ledger is still
/// backed up. Control: if there is room, the backup includes the history.
#[tokio::test]
#[ignore = "needs root"]
async fn a_full_data_disk_gets_backups_without_the_history() {
    let disk = Disk(directory());
    let data = disk.0.path();
    let mount = ["-t", "tmpfs", "-o", "size=128m", "none", text(data)];
    assert!(
        Command::new("mount")
            .args(mount)
            .status()
            .expect("mount runs")
            .success()
    );
    // This file keeps backups from being made until the disk has been filled.
    let folder = data.join("backups");
    fs::write(&folder, "").expect("written");
    let flags = [
        "--backup-in-data-dir",
        "--backup-interval-s=1",
        "--disk-low-mib=16",
    ];
    let mut berthd = Berthd::dev(data, &flags);
    let mut admin = berthd.admin().await;
    // No address finishes cooling during the test, because that would write to the disk.
    let pods = v1::CreateVSwitchRequest {
        cooling_ms: 3_600_000,
        ..vswitch("pods", "10.0.0.0/22")
    };
    admin.create_v_switch(pods).await.expect("a vSwitch");
    admin.register_node(node("worker-1")).await.expect("a node");
    let mut allocator = berthd.allocator().await;
    for number in 0..600 {
        let pod = format!("pod-{number}");
        allocator.allocate(add(&pod)).await.expect("an address");
        allocator.release(del(&pod)).await.expect("released");
    }
    eventually("the history is on the disk", async || {
        let status = admin.cluster_status(v1::ClusterStatusRequest {}).await;
        let status = status.expect("a status").into_inner();
        status.history_through_revision == status.revision
    })
    .await;
    // A backup must leave twice `disk_low_mib` free. Leave it 100 KiB more.
    let space = rustix::fs::statvfs(data).expect("a file system");
    let filler_bytes = space.f_bavail * space.f_frsize - (32 << 20) - (100 << 10);
    fs::write(data.join("filler"), vec![1; filler_bytes as usize]).expect("written");
    fs::remove_file(&folder).expect("removed");
    assert!(!has_history(&folder, &next_backup(&mut berthd, 0)));

    fs::remove_file(data.join("filler")).expect("removed");
    eventually("a backup with the history", async || {
        has_history(&folder, &next_backup(&mut berthd, 0))
    })
    .await;
}
