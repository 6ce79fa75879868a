//! Decides which backups a rotation may delete.
//!
//! The file name is not enough to decide that. A server that is set up again after a loss has the
//! same cluster id and server name as before, but another ledger. So this module reads the
//! beginning of each backup, which identifies its ledger.

use crate::archive::{Archive, Name};
use berth_domain::Ledger;
use berth_domain::id::Revision;
use berth_domain::version::ClusterVersion;
use berthd_replica::backup::{Outline, Source};
use berthd_replica::failure::Failure;
use tracing::{debug, warn};

/// A stage of an upgrade: the release that made a backup, and the cluster version of its ledger. An
/// upgrade changes the release first, and the cluster version later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stage {
    release: String,
    version: ClusterVersion,
}

/// A stored backup of the ledger that this server runs.
#[derive(Clone, Debug)]
pub struct Owned {
    pub name: Name,
    /// The stage at which the backup was made. `None` if the file is damaged.
    pub stage: Option<Stage>,
}

impl Stage {
    /// Returns the stage that a backup of `ledger` would have if it were made now.
    pub fn current(ledger: &Ledger) -> Self {
        Self {
            release: env!("CARGO_PKG_VERSION").into(),
            version: ledger.version(),
        }
    }
}

/// Returns those of `names` that hold an earlier state of the ledger in `source`. All others must
/// never be changed or deleted.
pub async fn find_owned(
    archive: &Archive,
    names: Vec<Name>,
    source: &Source,
) -> Result<Vec<Owned>, Failure> {
    let founded_wall_ms = source.ledger.position().founded_wall_ms;
    let mut owned = Vec::new();
    for name in names {
        let part = match archive.ledger_part(&name).await {
            Ok(part) => part,
            Err(error) => {
                warn!(%error, %name, "cannot read an older backup, so it is left alone; new backups continue");
                continue;
            }
        };
        match part.outline() {
            Ok(outline) if is_earlier_state(&outline, source).await? => {
                let stage = Some(Stage {
                    release: outline.header.program_version,
                    version: outline.cluster.version,
                });
                owned.push(Owned { name, stage });
            }
            // A damaged file can only be ours if it was made after our ledger was created.
            Err(_) if name.saved_s * 1_000 > founded_wall_ms => {
                owned.push(Owned { name, stage: None });
            }
            _ => debug!(%name, "leaving the backup of another ledger alone"),
        }
    }
    Ok(owned)
}

/// Returns true if the backup holds an earlier state of the ledger in `source`. That is false for a
/// backup of another installation. It is also false for a backup with changes that the ledger lost
/// when the servers' disks were reverted.
async fn is_earlier_state(outline: &Outline, source: &Source) -> Result<bool, Failure> {
    if outline.cluster.founded_wall_ms != source.ledger.position().founded_wall_ms {
        return Ok(false);
    }
    let revision = Revision(outline.header.revision);
    let chain = source.history.chain_at(revision).await?;
    // The hash cannot be compared if the history no longer reaches back that far.
    Ok(revision < source.history.floor()
        || chain.is_some_and(|chain| chain.0[..] == outline.header.chain[..]))
}

/// Returns the last backup from before each upgrade, oldest first. These are never deleted, because
/// an older release cannot read the later backups.
pub fn last_before_upgrades(backups: &[Owned], current: &Stage) -> Vec<Name> {
    let order = |backup: &Owned| (backup.name.revision, backup.name.clone());
    let is_last = |backup: &&Owned| {
        let is_later = |other: &Owned| other.stage == backup.stage && order(other) > order(backup);
        backup.stage.as_ref().is_some_and(|stage| stage != current) && !backups.iter().any(is_later)
    };
    let mut last = Vec::from_iter(backups.iter().filter(is_last).map(order));
    last.sort();
    last.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the last backup of each earlier release and cluster version is kept. Controls:
    /// older backups, backups of the current stage and damaged backups are not protected.
    #[test]
    fn the_last_backup_before_each_upgrade_is_kept() {
        let stage = |release: &str, version| Stage {
            release: release.into(),
            version: ClusterVersion(version),
        };
        let stages = [
            Some(stage("0.9.0", 12)),
            Some(stage("0.9.0", 12)),
            Some(stage("0.10.0", 12)),
            Some(stage("0.10.0", 12)),
            None,
            Some(stage("0.10.0", 13)),
        ];
        let backups = Vec::from_iter((1..).zip(stages).map(|(revision, stage)| Owned {
            name: Name::new(revision, revision, "cluster", "server"),
            stage,
        }));
        let kept = last_before_upgrades(&backups, &stage("0.10.0", 13));
        assert_eq!(
            Vec::from_iter(kept.iter().map(|name| name.revision)),
            [2, 4]
        );
    }
}
