//! Keeps the summary of a running replica's data directory up to date.
//!
//! Also deletes retired volumes, once they are certain not to be needed any more. A retired volume
//! is one on this node that holds the data of a former member.

use super::disk::LocalDisk;
use berth_disks::{Folder, Summary, folder};
use berth_domain::id::MemberId;
use berthd_api::peer::VitalsTable;
use berthd_leader::Reads;
use berthd_recovery::offline::summary_of;
use berthd_replica::ticker;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// How often the summary of the data directory is refreshed from the replica's state.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The shortest interval between writes of the summary file if only the revision has advanced.
/// Writes are kept rare, because each one syncs the disk that also holds the raft log.
const SAVE_EVERY: Duration = Duration::from_secs(10);
/// How often the server checks whether it can delete volumes that belonged to former members.
const PRUNE_EVERY: Duration = Duration::from_secs(5);
/// The name to which a volume is renamed before it is deleted, so that a crash never leaves a
/// partly deleted volume under its real name.
const TRASH: &str = "deleting";

/// Keeps refreshing the summary of the data directory from the replica's state. If `is_stored` is
/// true, also writes the summary to that directory.
pub async fn keep_summary(disk: LocalDisk, reads: Reads, is_stored: bool) {
    let mut saved = folder::read_summary(&disk.data_directory).unwrap_or_default();
    let mut saved_at = Instant::now();
    let mut ticks = ticker::every(READ_EVERY);
    loop {
        ticks.tick().await;
        let read = reads.read_stale(|ledger, status| Summary {
            index: status.applied,
            ..summary_of(ledger, status.member, &status.membership)
        });
        let Ok(mut summary) = read.await else {
            continue;
        };
        // Do not replace the saved summary with an older one. After a restart, the replica can be
        // behind the saved summary. It only applies the end of its log again once it has found a
        // leader.
        let is_behind = summary.member_id == saved.member_id && summary.index < saved.index;
        if summary.revision == 0 || is_behind {
            continue;
        }
        // Keep the member name that the ledger records, because the other raft members know this
        // member by that name. If the ledger records no name, or there are no other members, use
        // the name of the running server instead.
        if summary.server.is_empty() || summary.voters.len() + summary.learners.len() == 1 {
            summary.server.clone_from(&disk.known.borrow().server);
        }
        summary.has_whole_history = reads.history().complete_through().0 > 0;
        disk.known
            .send_modify(|known| known.own.summary = Some(summary.clone()));
        let has_changed = summary.without_progress() != saved.without_progress();
        let is_due = has_changed || summary != saved && saved_at.elapsed() > SAVE_EVERY;
        if is_stored && is_due {
            saved = summary.clone();
            saved_at = Instant::now();
            let disk = disk.clone();
            // `save` logs its own errors, so there is nothing to handle here.
            drop(spawn_blocking(move || disk.save(&summary)).await);
        }
    }
}

pub async fn prune_volumes(disk: LocalDisk, reads: Reads, vitals: VitalsTable) {
    let mut ticks = ticker::every(PRUNE_EVERY);
    while disk.volumes_directory.is_some() {
        ticks.tick().await;
        let has_leader =
            reads.read_stale(|_, status| super::health::reaches_a_leader(&status.role));
        if !has_leader.await.unwrap_or(false) {
            continue;
        }
        let disk = disk.clone();
        let vitals = vitals.clone();
        if let Ok(Err(error)) = spawn_blocking(move || prune(&disk, &vitals)).await {
            warn!(%error, "cannot delete this node's retired volumes; check its disk, and restart this server");
            return;
        }
    }
}

fn prune(local: &LocalDisk, vitals: &VitalsTable) -> io::Result<()> {
    let disk = local.read()?;
    let (Some(volumes), Some(own)) = (&local.volumes_directory, &disk.own.summary) else {
        return Ok(());
    };
    let history_through = |id: u64| {
        let reported = if id == own.member_id {
            Some(vitals.own())
        } else {
            vitals.of(MemberId(id))
        };
        reported.map_or(0, |vitals| vitals.history.0)
    };
    let trash = volumes.join(TRASH);
    if trash.exists() {
        fs::remove_dir_all(&trash)?;
    }
    for name in deletable_volumes(own, &disk.others, history_through) {
        let path = volumes.join(name);
        // Keep the volume in which a rebuild created this cluster, because it still holds the
        // previous cluster's data in a subfolder.
        if !path
            .join(format!("set-aside-for-{}/identity", own.cluster_id))
            .exists()
        {
            fs::rename(path, &trash)?;
            fs::remove_dir_all(&trash)?;
            info!(folder = name, "deleted a retired volume of this node");
        }
    }
    Ok(())
}

/// Returns the names of this node's volumes that can safely be deleted. A volume qualifies if both
/// of these hold:
/// - It belongs to a former member of this same cluster.
/// - A majority of the voters have a complete history that reaches beyond the volume's last
///   revision.
///
/// The newest volume of a former member is always kept.
fn deletable_volumes<'a>(
    own: &Summary,
    others: &'a [Folder],
    history_through: impl Fn(u64) -> u64,
) -> Vec<&'a str> {
    let mut retired = Vec::new();
    for folder in others {
        if let Some(old) = &folder.summary
            && old.is_related_to(own)
            && old.cluster_id == own.cluster_id
            && old.recovered_revision == own.recovered_revision
            && old.revision < own.revision
            && !own.has_member(old)
        {
            retired.push((old.revision, folder.name.as_str()));
        }
    }
    retired.sort_unstable();
    retired.pop();
    retired.retain(|(revision, _)| own.has_majority(|id| history_through(id) > *revision));
    retired.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: an older retired volume goes. Controls: the newest, a member's, another cluster's or installation's, one from before a
    /// recovery, and any beside a majority without the history.
    #[test]
    fn only_what_a_majority_exceeds_is_deleted() {
        let data = |member_id, revision| Summary {
            cluster_id: "first".into(),
            first_cluster_id: "first".into(),
            founded_wall_ms: 1,
            voters: vec![1, 2, 3],
            member_id,
            revision,
            ..Summary::default()
        };
        let deleted = |change: fn(&mut Summary), histories: [u64; 3]| {
            let mut older = data(8, 10);
            change(&mut older);
            let folders =
                [("newest", data(9, 20)), ("older", older)].map(|(name, summary)| Folder {
                    name: name.into(),
                    summary: Some(summary),
                });
            deletable_volumes(&data(1, 30), &folders, |id| histories[id as usize - 1]).join(" ")
        };
        assert_eq!(deleted(|_| {}, [30, 30, 0]), "older");
        assert_eq!(deleted(|_| {}, [30, 10, 0]), "");
        assert_eq!(deleted(|old| old.member_id = 2, [30; 3]), "");
        assert_eq!(deleted(|old| old.cluster_id.push('2'), [30; 3]), "");
        assert_eq!(deleted(|old| old.founded_wall_ms = 2, [30; 3]), "");
        assert_eq!(deleted(|old| old.recovered_revision = 5, [30; 3]), "");
    }
}
