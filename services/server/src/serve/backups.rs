//! Scheduled backups. Each server backs up its own replica, so that no node's loss takes all backups along.
//!
//! A backup gets its name only after it was read again and verified. The work has a thread of its own, at a low priority.

use crate::config::{BackupSchedule, Config};
use crate::metrics::LastBackup;
use berth_client::chain;
use berthd_leader::Reads;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_recovery::archive::{self, Archive, Name};
use berthd_replica::backup::{self, Source};
use berthd_replica::failure::Failure;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;
use tracing::{debug, info, warn};

/// The wall clock decides when a backup is due, and may jump.
const LOOK_EVERY_S: u64 = 10;
const RETRY_AFTER_S: u64 = 300;
const NICE: i32 = 10;
/// A large backup leaves this share of its disk free, below which a kubelet evicts pods.
const RESERVE_PERCENT: u64 = 15;
const LARGE_MIB: u64 = 64;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Archive(#[from] archive::Error),
    #[error(transparent)]
    Replica(#[from] Failure),
    #[error("the new backup failed verification (check the cluster with `berthctl check`)")]
    Unsound(#[from] backup::Error),
    #[error(
        "the backup would leave less than {0} MiB free on the disk; free some space, or lower backup_keep (Helm value `backup.keep`)"
    )]
    NoRoom(u64),
}

struct Scheduler {
    schedule: BackupSchedule,
    archive: Archive,
    reads: Reads,
    /// A name of this server's, to tell its backups from others.
    own: Name,
    /// Where a backup is written and verified.
    partial: PathBuf,
    /// What a backup leaves free. The disk may be the data's, and the server refuses pods when that is low.
    reserve_mib: u64,
    last: LastBackup,
}

/// Starts the thread, if backups are configured. It ends with the process.
pub(super) fn start(
    config: &Config,
    cluster: &str,
    reads: Reads,
) -> Result<Option<LastBackup>, super::Error> {
    let Some(schedule) = config.backups.clone() else {
        return Ok(None);
    };
    let archive = Archive::open(&schedule.location)?;
    let own = Name::new(0, 0, cluster, config.name.as_str());
    let folder = archive.folder().unwrap_or(&config.data_directory);
    let last = LastBackup::new(schedule.interval_s);
    let scheduler = Scheduler {
        partial: folder.join(format!("backup-of-{}.partial", own.server)),
        reserve_mib: config.disk_low_mib.saturating_mul(2),
        last: last.clone(),
        schedule,
        archive,
        reads,
        own,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|source| super::system("runtime", source))?;
    let run = move || {
        if let Err(error) = rustix::process::nice(NICE) {
            debug!(%error, "the backups' thread keeps its priority");
        }
        runtime.block_on(scheduler.run());
    };
    let thread = std::thread::Builder::new()
        .name("backups".into())
        .spawn(run);
    thread.map_err(|source| super::system("thread", source))?;
    Ok(Some(last))
}

impl Scheduler {
    async fn run(self) {
        let interval_s = self.schedule.interval_s;
        let mut newest_s = None;
        loop {
            let mut pause_s = LOOK_EVERY_S;
            if is_due(newest_s, now_s(), interval_s) {
                match self.attempt().await {
                    Ok(saved_s) => newest_s = saved_s,
                    Err(error) => {
                        let (reason, to) = (chain(&error), &self.schedule.location);
                        warn!(reason, %to, "the scheduled backup failed; trying again");
                        pause_s = RETRY_AFTER_S;
                    }
                }
            }
            tokio::time::sleep(Duration::from_secs(pause_s.min(interval_s))).await;
        }
    }

    /// Makes a backup, unless the archive has a fresh one from before a restart. Returns the time of the newest.
    async fn attempt(&self) -> Result<Option<u64>, Error> {
        if let Some(folder) = self.archive.folder() {
            fs::create_dir_all(folder).map_err(archive::Error::disk("create", folder))?;
        }
        let mut own = self.archive.list().await?;
        own.retain(|name| name.has_maker_of(&self.own));
        let times = own.iter().map(|name| name.saved_s);
        let newest_s = times.filter(|saved_s| *saved_s <= now_s()).max();
        newest_s.inspect(|saved_s| self.last.set(*saved_s));
        if !is_due(newest_s, now_s(), self.schedule.interval_s) {
            return Ok(newest_s);
        }
        let Some(source) = self.source().await? else {
            return Ok(newest_s);
        };
        // A lowered backup_keep must make room even on a full disk.
        self.prune(&mut own, self.schedule.keep).await;
        let saved = self.save(source).await;
        // After a success in a folder it is gone already.
        drop(fs::remove_file(&self.partial));
        let name = saved?;
        self.last.set(name.saved_s);
        self.prune(&mut own, self.schedule.keep - 1).await;
        info!(%name, to = %self.schedule.location, "made and verified a backup");
        Ok(Some(name.saved_s))
    }

    /// None while the state is not worth a backup: possibly outdated, still empty, or waiting for the nodes' reports.
    async fn source(&self) -> Result<Option<Source>, Failure> {
        if !super::health::reaches_a_leader(&self.reads.role()) {
            return Ok(None);
        }
        let source = self.reads.freeze_stale().await?;
        let is_empty = source.ledger.vswitches().next().is_none();
        Ok((!is_empty && !source.ledger.is_recovering()).then_some(source))
    }

    async fn save(&self, source: Source) -> Result<Name, Error> {
        let name = Name {
            saved_s: now_s(),
            revision: source.ledger.revision().0,
            ..self.own.clone()
        };
        let failed = |action| archive::Error::disk(action, &self.partial);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&self.partial).map_err(failed("create"))?;
        let mut frames = backup::frames(source);
        while let Some(next) = frames.recv().await {
            self.check_room(&file)?;
            file.write_all(&next?.bytes).map_err(failed("write"))?;
        }
        file.sync_all().map_err(failed("write"))?;
        for violation in backup::verify(&self.partial, &|_| {})?.violations {
            warn!(
                violation,
                "the backup can be restored, but its ledger needs a repair; see `berthctl check`"
            );
        }
        self.archive.put(&self.partial, &name).await?;
        Ok(name)
    }

    fn check_room(&self, file: &File) -> Result<(), Error> {
        // Where the file system does not say, the write itself fails in time.
        let Ok(disk) = rustix::fs::fstatvfs(file) else {
            return Ok(());
        };
        let mib = |blocks: u64| blocks.saturating_mul(disk.f_frsize) >> 20;
        let is_large = file
            .metadata()
            .is_ok_and(|file| file.len() >> 20 >= LARGE_MIB);
        let share_mib = if is_large {
            mib(disk.f_blocks) / 100 * RESERVE_PERCENT
        } else {
            0
        };
        let reserve_mib = self.reserve_mib.max(share_mib);
        match mib(disk.f_bavail) < reserve_mib {
            true => Err(Error::NoRoom(reserve_mib)),
            false => Ok(()),
        }
    }

    /// Deletes all but the newest `keep`. A bucket that forbids deletion must not stop the backups.
    async fn prune(&self, own: &mut Vec<Name>, keep: u64) {
        let surplus = (own.len() as u64).saturating_sub(keep);
        for name in own.drain(..surplus as usize) {
            if let Err(error) = self.archive.delete(&name).await {
                warn!(%error, %name, "cannot delete an old backup; new backups continue. Allow this server to delete there, or delete the backup yourself");
            }
        }
    }
}

fn now_s() -> u64 {
    now_wall_ms() / 1_000
}

fn is_due(newest_s: Option<u64>, now_s: u64, interval_s: u64) -> bool {
    let age_s = newest_s.and_then(|newest_s| now_s.checked_sub(newest_s));
    age_s.is_none_or(|age_s| age_s >= interval_s)
}

#[cfg(test)]
mod tests {
    use super::is_due;

    /// Promise: a backup is due when there is none, after the interval, and when a wrong clock has dated the newest into the future.
    #[test]
    fn a_backup_is_due_by_the_age_of_the_newest() {
        assert!(is_due(None, 1_000, 60));
        assert!(!is_due(Some(941), 1_000, 60));
        assert!(is_due(Some(940), 1_000, 60));
        assert!(is_due(Some(9_000), 1_000, 60));
    }
}
