//! Implements `kubectl berth restore`, which rebuilds the servers on Kubernetes from a backup.

use berth_conventions::output::note;
use berth_disks::{Candidate, Lineage, choose};
use clap::Args;

use super::backups::{self, Backup, Place, location};
use super::copy::{self, CopyUse};
use super::servers::{Progress, Servers};
use super::survivors::{self, Published};
use super::task::Task;
use super::{Options, Source};
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::rebuild::Plan;

const EXAMPLES: &str = "\
Examples:
  kubectl berth restore --plan
  kubectl berth restore --reason 'all three disks were wiped'
  kubectl berth restore --yes --confirm-unknown-nodes

If one server still has its data, use `kubectl berth recover` instead: it loses fewer changes. Here, --context is a kubectl
context. If the command is interrupted, run it again. The exit status is 1 while new pods still wait for a node to report its
pods, or for your confirmation.";

/// Restore the servers on Kubernetes from their newest scheduled backup; runs `kubectl`
#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// The file name of the backup to restore [default: the newest, but not an empty one in place
    /// of one with data]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Look for backups on this node; may be repeated [default: every node that has or had a
    /// server]
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    nodes: Vec<String>,
    /// With server.storageClass, look for backups on this PersistentVolume; may be repeated
    /// [default: the servers' present volumes]
    #[arg(long = "volume", value_name = "NAME", value_delimiter = ',')]
    volumes: Vec<String>,
    /// Restore even if the servers have a working leader, or if an interrupted run has already
    /// restored a backup
    #[arg(long)]
    force: bool,
    /// What to do with the copy of the claims and settings that the operator keeps in Kubernetes
    /// [default: apply, or ignore if the servers have a working leader]
    #[arg(long, value_enum, ignore_case = true, value_name = "USE")]
    copy: Option<CopyUse>,
    #[command(flatten)]
    options: Options,
}

impl Restore {
    /// Runs the whole restore. It uses only Kubernetes until the servers are running again.
    pub async fn run(self, connection: &Connection) -> Result<Box<dyn Document>, Error> {
        let servers = self.options.servers(connection)?;
        if servers.progress == Some(Progress::Starting) && !self.force {
            return self.options.resume(&servers, connection).await;
        }
        if !self.options.plan {
            self.check_needed(&servers)?;
            servers.check_stoppable()?;
        }
        if !servers.have_leader()
            && servers
                .pods
                .iter()
                .any(|pod| pod["status"]["containerStatuses"][0]["started"] == true)
        {
            note(
                "a server is still running; if it has its data, `kubectl berth recover` loses less than a restore",
            );
        }
        let (plan, source) = self.plan(&servers)?;
        if self.options.plan {
            return Ok(Box::new(plan));
        }
        self.options.confirm_plan(&plan)?;
        self.options.replace_data(&servers, source)?;
        self.options.start(&servers, connection).await
    }

    fn check_needed(&self, servers: &Servers) -> Result<(), Error> {
        if servers.have_leader() && !self.force {
            Err(Error::with_remedy(
                "the servers have a working leader, and a restore would discard all changes since the backup",
                "if you have just restored, check the progress with `kubectl berth recover status`; to restore anyway, add --force",
            ))
        } else {
            Ok(())
        }
    }

    fn plan(&self, servers: &Servers) -> Result<(Plan, Source), Error> {
        // If the cluster still has a leader, ignore the operator's copy of the claims and settings
        // by default. A user who restores a working cluster wants to undo recent changes, and the
        // copy would bring them back.
        let ignores_copy = self
            .copy
            .map_or(servers.have_leader(), |copy| copy == CopyUse::Ignore);
        let copy_flag = copy::flag(servers)?.filter(|_| !ignores_copy);
        let may_lack_backup = copy_flag.is_some() && self.backup.is_none();
        if self.copy == Some(CopyUse::Only) || may_lack_backup && location(servers).is_err() {
            return self.plan_without_backup(servers, copy_flag);
        }
        let places = backups::places(servers, &self.nodes, &self.volumes)?;
        let backups = backups::list(servers, &places)?;
        if backups.is_empty() && may_lack_backup {
            note("no scheduled backup was found; to search elsewhere, add --node or --volume");
            return self.plan_without_backup(servers, copy_flag);
        }
        let lineage = copy::lineage(servers)?.filter(|_| !ignores_copy);
        let (best, unused) =
            choose_newest(&backups, folders_beside_restore(servers)?, lineage.as_ref());
        let backup = self.select_backup(best, &backups, &places)?;
        let source = backup.candidate().label;
        note(&format!("verifying {}", backup.name));
        let file = format!("{}/{}", backup.place.location(servers)?, backup.name);
        let mut arguments = vec!["snapshot".to_owned(), "restore".into(), file];
        arguments.extend(copy_flag);
        let planning = [&arguments[..], &["--plan".into()]].concat();
        let task = backup.place.task(servers, planning)?;
        let others: Vec<String> = backups
            .iter()
            .rev()
            .filter(|other| other.name != backup.name)
            .map(Backup::to_string)
            .collect();
        let recovery = task.run(servers)?.map_err(|reason| {
            let next = if others.is_empty() {
                "copy another backup file to the backup location, and name it with --backup"
                    .to_owned()
            } else {
                format!("choose another backup with --backup: {}", others.join(", "))
            };
            Error::with_remedy(reason, next)
        })?;
        let plan = Plan {
            newer: unused
                .into_iter()
                .filter(|other| !other.starts_with(&source))
                .collect(),
            source,
            alternatives: others,
            replicas: servers.replicas,
            recovery,
        };
        let (node, survivor) = match backup.place {
            Place::Shared => (None, None),
            Place::Node(hostname) => (Some(hostname), None),
            Place::Volume { name, .. } => (None, Some(name)),
        };
        let source = Source {
            arguments,
            node,
            survivor,
            ignores_copy,
        };
        Ok((plan, source))
    }

    fn plan_without_backup(
        &self,
        servers: &Servers,
        copy_flag: Option<String>,
    ) -> Result<(Plan, Source), Error> {
        if self.backup.is_some() {
            return Err(Error::with_remedy(
                "--copy only uses no backup",
                "omit --copy or --backup",
            ));
        }
        let flag = copy_flag.ok_or_else(|| {
            Error::with_remedy(
                "Kubernetes has no copy of the claims and settings",
                "omit --copy",
            )
        })?;
        let arguments = vec!["snapshot".to_owned(), "restore".into(), flag];
        let task = Task {
            arguments: [&arguments[..], &["--plan".into()]].concat(),
            ..Task::default()
        };
        let plan = Plan {
            source: "Kubernetes' copy of the claims and settings, without the history".into(),
            alternatives: Vec::new(),
            newer: choose(
                &folders_beside_restore(servers)?,
                copy::lineage(servers)?.as_ref(),
            )
            .unused,
            replicas: servers.replicas,
            recovery: task.run(servers)?.map_err(|reason| {
                Error::with_remedy(reason, "restore a backup with --copy ignore")
            })?,
        };
        Ok((
            plan,
            Source {
                arguments,
                node: None,
                survivor: None,
                ignores_copy: false,
            },
        ))
    }

    fn select_backup(
        &self,
        best: Option<usize>,
        backups: &[Backup],
        places: &[Place],
    ) -> Result<Backup, Error> {
        let Some(name) = &self.backup else {
            let best = best.ok_or_else(|| {
                Error::with_remedy(
                    "no scheduled backup was found",
                    "search elsewhere with --node or --volume, or copy a backup file to the backup location and name it with --backup",
                )
            })?;
            return self.prefer_data(&backups[best], backups).cloned();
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
            (None, _) => Err(Error::with_remedy(
                format!("there is no scheduled backup {name}"),
                "to list the backups, run `kubectl berth restore --plan`; for a file that you copied to a node, name that node with --node",
            )),
        }
    }

    /// Returns `newest`, unless another backup has data that `newest` lacks. In that case, returns
    /// the other backup as a proposal. Only the user knows which of the two is right, so with
    /// `--yes` this function fails instead.
    fn prefer_data<'a>(
        &self,
        newest: &'a Backup,
        backups: &'a [Backup],
    ) -> Result<&'a Backup, Error> {
        let has_more = |other: &&Backup| {
            let both = other.contents.zip(newest.contents);
            both.is_some_and(|(theirs, own)| theirs.has_data_missing_from(&own))
        };
        let fuller = backups.iter().filter(has_more).max_by_key(|other| {
            let has_claims = other.contents.is_some_and(|contents| contents.claims > 0);
            (has_claims, other.saved_wall_ms)
        });
        let Some(fuller) = fuller else {
            return Ok(newest);
        };
        let doubt = format!("this cluster's newest backup is {newest}, but {fuller} has more");
        if self.options.yes && !self.options.plan {
            return Err(Error::with_remedy(
                format!("{doubt}; nothing was changed"),
                format!(
                    "name the right one, for example with --backup {}",
                    fuller.name
                ),
            ));
        }
        note(&format!(
            "{doubt}, so the plan uses that one; to choose another, add --backup"
        ));
        Ok(fuller)
    }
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
fn folders_beside_restore(servers: &Servers) -> Result<Vec<Candidate>, Error> {
    let folders = Published::read(servers)?.folders();
    let candidates = folders.iter().filter_map(|folder| {
        Some(Candidate {
            obstacle: Some("only `kubectl berth recover` takes a server's data".to_owned()),
            ..Candidate::data(survivors::label(folder), folder.summary.as_ref()?)
        })
    });
    Ok(candidates.collect())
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

    fn select(restore: &Restore, all: &[[u64; 3]]) -> Result<String, String> {
        let backups = backups(all);
        let (best, _) = choose_newest(&backups, Vec::new(), None);
        let backup = restore.select_backup(best, &backups, &[Place::Shared]);
        backup
            .map(|backup| backup.name)
            .map_err(|error| error.to_full_message())
    }

    /// Promise: a restore proposes a backup with data instead of a newer empty one, and refuses to
    /// choose between them without asking. Controls: it accepts the newest backup if that has data,
    /// and any backup that the user names.
    #[test]
    fn an_empty_backup_is_not_restored_without_asking() {
        let mut unattended = Restore::default();
        unattended.options.yes = true;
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
            let proposed = select(&Restore::default(), &doubtful);
            assert_eq!(proposed.as_deref(), Ok("backup-2"), "{doubtful:?}");
            let refusal = select(&unattended, &doubtful).expect_err("it is refused");
            assert!(refusal.contains("--backup backup-2"), "{refusal}");
        }
        for ordinary in [
            [[1, 9, 50], [1, 8, 40]],
            [[1, 0, 50], [1, 0, 40]],
            [[1, 1, 2], [2, 8, 40]],
        ] {
            assert_eq!(select(&unattended, &ordinary).as_deref(), Ok("backup-2"));
        }
        unattended.backup = Some("backup-2".into());
        let named = select(&unattended, &[[1, 9, 50], [2, 0, 0]]);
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
