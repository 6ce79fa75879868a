//! Plans `kubectl berth restore`, which rebuilds the servers from a backup.

use berth_disks::{Candidate, Lineage, choose};

use crate::backups::{self, Backup};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::plan::{Plan, Recovery};
use crate::request::{CopyUse, RestoreOptions};
use crate::step::{Ending, Planned, Refusal, Source, Step, refuse, take};
use crate::task::{Job, Origin, Place, Task};
use crate::{helper, servers, survivors, volumes};

/// Plans the restore until the new cluster's data is complete.
pub fn advance(
    facts: &Facts,
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Planned<Ending> {
    let cluster = &facts.cluster;
    // Check before every step, because the servers may elect a leader while the user reads the
    // plan.
    if !facts.request.is_plan_only && !facts.journal.has_stopped() {
        if cluster.has_leader() && !options.force {
            return refuse(
                "the servers have a working leader, and a restore would discard all changes since the backup",
                "if you have just restored, check the progress with `kubectl berth recover status`; to restore anyway, add --force",
            );
        }
        servers::check_stoppable(cluster)?;
        volumes::check_replaceable(cluster)?;
    }
    if let Some(source) = &facts.journal.source {
        servers::replace_data(facts, source, notes)?;
        return servers::commit(cluster);
    }
    if !cluster.has_leader() && cluster.pods.iter().any(|pod| pod.has_started) {
        notes.push(
            "a server is still running; if it has its data, `kubectl berth recover` loses less than a restore"
                .to_owned(),
        );
    }
    let (plan, source) = plan(facts, options, notes)?;
    if facts.request.is_plan_only {
        return Ok(Ending::Planned(Box::new(plan)));
    }
    take(Step::Confirm(Box::new(plan), source))
}

fn plan(
    facts: &Facts,
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Planned<(Plan, Source)> {
    let cluster = &facts.cluster;
    // If the cluster has a leader, ignore the operator's copy of the claims and settings by
    // default. A user who restores a working cluster wants to undo recent changes, and the copy
    // would bring them back. After an interruption the leader is gone, so the recorded choice
    // counts instead.
    let requested = options.copy.map(|copy| copy == CopyUse::Ignore);
    let recorded = cluster.ignores_copy().filter(|_| !cluster.has_leader());
    let ignores_copy = requested.or(recorded).unwrap_or(cluster.has_leader());
    let copy = cluster.usable_copy().filter(|_| !ignores_copy);
    let may_lack_backup = copy.is_some() && options.backup.is_none();
    if options.copy == Some(CopyUse::Only) || may_lack_backup && cluster.backups.is_none() {
        return plan_without_backup(facts, options, copy, notes);
    }
    let places = backups::places(cluster, &options.nodes, &options.volumes, notes)?;
    let backups = backups::list(facts, &places, notes)?;
    if backups.is_empty() && may_lack_backup {
        notes.push(
            "no scheduled backup was found; to search elsewhere, add --node or --volume".to_owned(),
        );
        return plan_without_backup(facts, options, copy, notes);
    }
    let lineage = cluster.lineage.as_ref().filter(|_| !ignores_copy);
    let (best, mut newer) = choose_newest(&backups, folders_beside_restore(cluster), lineage);
    let may_ask = !facts.request.is_unattended || facts.request.is_plan_only;
    let named = options.backup.as_ref();
    let backup = select_backup(named, may_ask, best, &backups, &places, notes)?;
    let label = backup.candidate().label;
    newer.retain(|other| !other.starts_with(&label));
    let others = backups.iter().filter(|other| other.name != backup.name);
    let alternatives = Vec::from_iter(others.rev().map(Backup::to_string));
    let location = backups::location(cluster, &backup.place)?;
    let file = format!("{location}/{}", backup.name);
    let origin = Origin::Backup { file, copy };
    let task = Task {
        job: Job::Plan(origin.clone()),
        place: backup.place.clone(),
    };
    let announcement = Some(format!("verifying {}", backup.name));
    let recovery: Recovery = match helper::run(facts, task, announcement, notes)? {
        Ok(recovery) => recovery,
        Err(reason) if alternatives.is_empty() => {
            return refuse(
                reason,
                "copy another backup file to the backup location, and name it with --backup",
            );
        }
        Err(reason) => {
            let names = alternatives.join(", ");
            return refuse(
                reason,
                format!("choose another backup with --backup: {names}"),
            );
        }
    };
    let source = Source {
        origin,
        // The servers are stopped when the data is written, so no node has the volume mounted.
        place: match backup.place {
            Place::Volume { name, .. } => Place::from_survivor(&name),
            place => place,
        },
        former_cluster_id: recovery.former_cluster_id.clone(),
        ignores_copy,
    };
    let plan = Plan {
        source: label,
        alternatives,
        newer,
        replicas: cluster.replicas(),
        recovery,
    };
    Ok((plan, source))
}

fn plan_without_backup(
    facts: &Facts,
    options: &RestoreOptions,
    copy: Option<String>,
    notes: &mut Vec<String>,
) -> Planned<(Plan, Source)> {
    let cluster = &facts.cluster;
    if options.backup.is_some() {
        return refuse("--copy only uses no backup", "omit --copy or --backup");
    }
    let Some(copy) = copy else {
        return refuse(
            "Kubernetes has no copy of the claims and settings",
            "omit --copy",
        );
    };
    let origin = Origin::Copy { copy };
    let task = Task {
        job: Job::Plan(origin.clone()),
        place: Place::Shared,
    };
    let recovery = helper::run::<Recovery>(facts, task, None, notes)?
        .map_err(|reason| Refusal::new(reason, "restore a backup with --copy ignore"))?;
    let source = Source {
        origin,
        place: Place::Shared,
        former_cluster_id: recovery.former_cluster_id.clone(),
        ignores_copy: false,
    };
    let plan = Plan {
        source: "Kubernetes' copy of the claims and settings, without the history".into(),
        alternatives: Vec::new(),
        newer: choose(&folders_beside_restore(cluster), cluster.lineage.as_ref()).unused,
        replicas: cluster.replicas(),
        recovery,
    };
    Ok((plan, source))
}

/// Returns the backup that the user has `named`, or else the one to propose.
fn select_backup(
    named: Option<&String>,
    may_ask: bool,
    best: Option<usize>,
    backups: &[Backup],
    places: &[Place],
    notes: &mut Vec<String>,
) -> Result<Backup, Refusal> {
    let Some(name) = named else {
        let best = best.ok_or_else(|| {
                Refusal::new(
                    "no scheduled backup was found",
                    "search elsewhere with --node or --volume, or copy a backup file to the backup location and name it with --backup",
                )
            })?;
        return prefer_data(&backups[best], backups, may_ask, notes).cloned();
    };
    match (backups.iter().find(|backup| backup.name == *name), places) {
        (Some(backup), _) => Ok(backup.clone()),
        // The name is not among the scheduled backups, but it may be another file, such as one
        // from `berthctl snapshot save`. Accept it if we searched only one place, because the
        // file must then be there.
        (None, [place]) => Ok(Backup {
            name: name.clone(),
            place: place.clone(),
            ..Backup::default()
        }),
        (None, _) => Err(Refusal::new(
            format!("there is no scheduled backup {name}"),
            "to list the backups, run `kubectl berth restore --plan`; for a file that you copied to a node, name that node with --node",
        )),
    }
}

/// Returns `newest`, unless another backup has data that `newest` lacks. In that case, returns
/// the other backup as a proposal. Only the user knows which of the two is right, so this
/// function refuses unless `may_ask` is true.
fn prefer_data<'a>(
    newest: &'a Backup,
    backups: &'a [Backup],
    may_ask: bool,
    notes: &mut Vec<String>,
) -> Result<&'a Backup, Refusal> {
    let has_more = |other: &&Backup| {
        let both = other.contents.zip(newest.contents);
        both.is_some_and(|(theirs, newest)| theirs.has_data_missing_from(&newest))
    };
    let fuller = backups.iter().filter(has_more).max_by_key(|other| {
        let has_claims = other.contents.is_some_and(|contents| contents.claims > 0);
        (has_claims, other.saved_wall_ms)
    });
    let Some(fuller) = fuller else {
        return Ok(newest);
    };
    let doubt = format!("this cluster's newest backup is {newest}, but {fuller} has more");
    if !may_ask {
        return Err(Refusal::new(
            format!("{doubt}; nothing was changed"),
            format!(
                "name the right one, for example with --backup {}",
                fuller.name
            ),
        ));
    }
    notes.push(format!(
        "{doubt}, so the plan uses that one; to choose another, add --backup"
    ));
    Ok(fuller)
}

/// Returns the index of this installation's newest backup, and a message about any newer data in
/// `backups` or `folders` that a restore of it would not use.
fn choose_newest(
    backups: &[Backup],
    folders: Vec<Candidate>,
    lineage: Option<&Lineage>,
) -> (Option<usize>, Vec<String>) {
    // Two installations can have the same cluster id, so compare when they were created.
    let founded_wall_ms = lineage.map_or(0, |lineage| lineage.summary.founded_wall_ms);
    let candidate = |backup: &Backup| {
        let is_foreign = backup.contents.is_some_and(|contents| {
            founded_wall_ms > 0 && contents.founded_wall_ms != founded_wall_ms
        });
        Candidate {
            obstacle: is_foreign.then(|| "it belongs to another installation".to_owned()),
            ..backup.candidate()
        }
    };
    let candidates = Vec::from_iter(backups.iter().map(candidate).chain(folders));
    let choice = choose(&candidates, lineage);
    // The operator's copy of the claims and settings records the first and the latest ID that this
    // cluster has had. We prefer a backup with one of these IDs. If there is none, propose another
    // backup and let the user decide, because the cluster may have had other IDs in between.
    let any = || choose(&Vec::from_iter(backups.iter().map(Backup::candidate)), None).source;
    (choice.source.or_else(any), choice.unused)
}

/// Lists the servers' data directories on the nodes, so that `restore` can warn if one is newer
/// than the chosen backup.
fn folders_beside_restore(cluster: &Cluster) -> Vec<Candidate> {
    let candidates = cluster.folders.iter().filter_map(|folder| {
        Some(Candidate {
            obstacle: Some("only `kubectl berth recover` takes a server's data".to_owned()),
            ..Candidate::data(survivors::label(folder), folder.summary.as_ref()?)
        })
    });
    candidates.collect()
}

#[cfg(test)]
mod tests {
    use berth_disks::{BackupContents, Summary};

    use super::*;

    /// Returns backups in the order in which they were made. Each array has the ledger's time of
    /// creation, its claims and its allocations. Each ledger has its own cluster id.
    fn backups(all: &[[u64; 3]]) -> Vec<Backup> {
        let backup = |(number, contents): (u64, &[u64; 3])| {
            let [founded_wall_ms, claims, allocations] = *contents;
            Backup {
                name: format!("backup-{number}"),
                saved_wall_ms: number,
                revision: number,
                cluster_id: format!("cluster-{founded_wall_ms}"),
                contents: Some(BackupContents {
                    founded_wall_ms,
                    claims,
                    allocations,
                    cluster_version: 13,
                }),
                place: Place::Shared,
            }
        };
        (1..).zip(all).map(backup).collect()
    }

    fn select(named: Option<&String>, may_ask: bool, all: &[[u64; 3]]) -> Result<String, String> {
        let backups = backups(all);
        let (best, _) = choose_newest(&backups, Vec::new(), None);
        let backup = select_backup(
            named,
            may_ask,
            best,
            &backups,
            &[Place::Shared],
            &mut Vec::new(),
        );
        backup
            .map(|backup| backup.name)
            .map_err(|refusal| refusal.remedy)
    }

    /// Promise: a restore proposes a backup with data instead of a newer empty one, and refuses to
    /// choose between them without asking. Controls: it accepts the newest backup if that has data,
    /// and any backup that the user names.
    #[test]
    fn an_empty_backup_is_not_restored_without_asking() {
        for doubtful in [
            // A new cluster, in which only Kubernetes' own pods run.
            [[1, 9, 50], [1, 8, 40], [2, 0, 2]],
            [[1, 0, 50], [1, 0, 40], [2, 0, 2]],
            // A new cluster whose first claim exists already.
            [[1, 9, 50], [1, 8, 40], [2, 1, 2]],
            // All claims were deleted.
            [[1, 9, 50], [1, 8, 40], [1, 0, 60]],
        ] {
            let (newest, _) = choose_newest(&backups(&doubtful), Vec::new(), None);
            assert_eq!(newest, Some(2), "the control");
            let proposed = select(None, true, &doubtful);
            assert_eq!(proposed.as_deref(), Ok("backup-2"), "{doubtful:?}");
            let refusal = select(None, false, &doubtful).expect_err("it is refused");
            assert!(refusal.contains("--backup backup-2"), "{refusal}");
        }
        for ordinary in [
            [[1, 9, 50], [1, 8, 40]],
            [[1, 0, 50], [1, 0, 40]],
            [[1, 1, 2], [2, 8, 40]],
        ] {
            assert_eq!(select(None, false, &ordinary).as_deref(), Ok("backup-2"));
        }
        let named = select(Some(&"backup-2".into()), false, &[[1, 9, 50], [2, 0, 0]]);
        assert_eq!(named.as_deref(), Ok("backup-2"));
    }

    /// Promise: an earlier installation's backup is not taken for this one's, although it has the
    /// same cluster id and a higher revision.
    #[test]
    fn the_same_cluster_id_is_not_the_same_ledger() {
        let mut all = backups(&[[1, 5, 5], [2, 5, 5]]);
        all[0].cluster_id = "cluster-2".into();
        all[0].revision = 100;
        let lineage = Lineage {
            summary: Summary {
                cluster_id: "cluster-2".into(),
                founded_wall_ms: 2,
                ..Summary::default()
            },
            former_ids: Vec::new(),
        };
        assert_eq!(choose_newest(&all, Vec::new(), Some(&lineage)).0, Some(1));
        assert_eq!(
            choose_newest(&all, Vec::new(), None).0,
            Some(0),
            "the control"
        );
    }
}
