//! Scheduled backups. Each server backs up its own replica, so that losing one node does not lose
//! all backups.
//!
//! A backup gets its final name only after it has been read back and verified. The work runs on its
//! own low-priority thread.

use crate::config::{BackupSchedule, Config};
use crate::metrics::LastBackup;
use berth_client::chain;
use berth_domain::Ledger;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_leader::{Backend, Reads, StaleBackups};
use berthd_recovery::archive::{self, Archive, Name};
use berthd_recovery::rotation::{Error, Rotation, Stage, find_owned, last_before_upgrades};
use berthd_replica::backup::Source;
use berthd_replica::failure::Failure;
use std::fs;
use std::time::Duration;
use tracing::{debug, info, warn};

/// How often the scheduler checks whether a backup is due. It does not simply sleep until the next
/// backup, because the due time depends on the wall clock, which may jump.
const CHECK_INTERVAL_S: u64 = 10;
/// The longest pause before a failed backup is retried. The pause doubles with each failure.
const RETRY_AFTER_MAX_S: u64 = 300;
/// The amount added to the backup thread's nice value, to lower its priority.
const NICE: i32 = 10;

struct Scheduler {
    schedule: BackupSchedule,
    rotation: Rotation,
    reads: Reads,
    /// A template for the names of this server's backups. Only the cluster id and the server name
    /// are set.
    own: Name,
    last: LastBackup,
    /// The time of this server's newest backup of this ledger, in seconds since 1970. `None` until
    /// one has been found or made.
    newest_s: Option<u64>,
    stale: StaleBackups,
}

/// Starts the backup thread unless backups are switched off. The thread runs until the process
/// exits.
pub(super) fn start(
    config: &Config,
    cluster: &str,
    backend: Backend,
) -> Result<Option<LastBackup>, super::Error> {
    let Some(schedule) = config.backups.clone() else {
        return Ok(None);
    };
    let archive = Archive::open(&schedule.location)?;
    let own = Name::new(0, 0, cluster, config.name.as_str());
    let folder = archive.folder().unwrap_or(&config.data_directory);
    let last = LastBackup::new(schedule.interval_s);
    backend.reads.versions().backup_gate().require_backup();
    let scheduler = Scheduler {
        rotation: Rotation {
            partial: folder.join(format!("backup-of-{}.partial", own.server)),
            reserve_min_bytes: config.disk_low_mib.saturating_mul(2 << 20),
            data_directory: config.data_directory.clone(),
            keep: schedule.keep,
            archive,
        },
        last: last.clone(),
        newest_s: None,
        schedule,
        reads: backend.reads,
        stale: backend.stale_backups,
        own,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| super::system("runtime", source))?;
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
    async fn run(mut self) {
        let interval_s = self.schedule.interval_s;
        let versions = self.reads.versions().clone();
        let gate = versions.backup_gate();
        let mut pause_s = CHECK_INTERVAL_S;
        loop {
            if is_due(self.newest_s, now_s(), interval_s) || !gate.is_open(versions.current()) {
                let failure = self.attempt().await.err();
                if let Some(error) = &failure {
                    let reason = chain(error);
                    let to = &self.schedule.location;
                    warn!(reason, %to, "the scheduled backup failed; trying again");
                    pause_s = RETRY_AFTER_MAX_S.min(2 * pause_s);
                } else {
                    pause_s = CHECK_INTERVAL_S;
                }
                // Report the backups as stale only after two intervals. A single missed backup may
                // be due to a brief outage of the bucket.
                let is_stale = failure.is_some()
                    && is_due(self.newest_s, now_s(), interval_s.saturating_mul(2));
                self.stale
                    .set_own(is_stale.then_some(self.newest_s.unwrap_or(0)));
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_secs(pause_s.min(interval_s))) => {}
                () = gate.wait_for_request() => {}
            }
        }
    }

    /// Makes a backup, unless the storage already has a recent one of this ledger, made by this
    /// release at the current cluster version.
    async fn attempt(&mut self) -> Result<(), Error> {
        let archive = &self.rotation.archive;
        if let Some(folder) = archive.folder() {
            fs::create_dir_all(folder).map_err(archive::Error::disk("create", folder))?;
        }
        let all = archive.list().await?.into_iter();
        let Some(source) = self.source().await? else {
            return Ok(());
        };
        let (own, mut others): (Vec<_>, Vec<_>) =
            all.partition(|name| name.is_from_same_server(&self.own));
        let own = find_owned(archive, own, &source).await?;
        let stage = Stage::current(&source.ledger);
        let version = source.ledger.version();
        let newest = own
            .iter()
            .rfind(|backup| backup.stage.is_some() && backup.name.saved_s <= now_s());
        let is_current = newest.is_some_and(|backup| backup.stage.as_ref() == Some(&stage));
        self.set_newest(newest.map(|backup| backup.name.saved_s));
        if !is_current || is_due(self.newest_s, now_s(), self.schedule.interval_s) {
            let name = Name {
                saved_s: now_s(),
                revision: source.ledger.revision().0,
                ..self.own.clone()
            };
            others.retain(|other| self.is_abandoned(other, &source.ledger));
            let others = find_owned(&self.rotation.archive, others, &source).await?;
            let kept = last_before_upgrades(&others, &stage);
            let mut abandoned = Vec::from_iter(others.into_iter().map(|backup| backup.name));
            abandoned.retain(|name| !kept.contains(name));
            self.rotation.add(own, source, &name).await?;
            self.rotation.prune(&mut abandoned, 0).await;
            self.set_newest(Some(name.saved_s));
            info!(%name, to = %self.schedule.location, "made and verified a backup");
        }
        self.reads.versions().backup_gate().record_backup(version);
        Ok(())
    }

    /// Returns true if another server's backup is no longer needed. That server must have left this
    /// cluster. The backup must also be so old that this server would have deleted it, had it been
    /// its own.
    fn is_abandoned(&self, name: &Name, ledger: &Ledger) -> bool {
        let kept_s = self.schedule.interval_s.saturating_mul(self.schedule.keep);
        let mut members = ledger.members();
        name.cluster == self.own.cluster
            && name.revision < ledger.revision().0
            && now_s().saturating_sub(name.saved_s) > kept_s
            && members.all(|member| Name::new(0, 0, "", member.name.as_str()).server != name.server)
    }

    fn set_newest(&mut self, saved_s: Option<u64>) {
        self.newest_s = saved_s;
        saved_s.inspect(|saved_s| self.last.set(*saved_s));
    }

    /// Returns a frozen copy of the state to back up. Returns `None` if a backup is not worthwhile
    /// now, for one of these reasons:
    /// - No leader is reachable, so the state may be outdated.
    /// - There are no vSwitches yet.
    /// - A disaster recovery is in progress.
    async fn source(&self) -> Result<Option<Source>, Failure> {
        if !super::health::reaches_a_leader(&self.reads.role()) {
            return Ok(None);
        }
        let source = self.reads.freeze_stale().await?;
        let is_empty = source.ledger.vswitches().next().is_none();
        Ok((!is_empty && !source.ledger.is_recovering()).then_some(source))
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
