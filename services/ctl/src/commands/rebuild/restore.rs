//! Implements `kubectl berth restore`, which rebuilds the servers on Kubernetes from a backup.

use berth_conventions::output::note;
use berth_disks::{Candidate, choose};
use clap::Args;
use serde::Deserialize;

use super::copy::{self, CopyUse};
use super::servers::{Progress, Servers};
use super::survivors::{self, Published};
use super::task::Task;
use super::{Options, Source, volumes};
use crate::kubernetes::node::Node;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::items;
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
    /// The file name of the backup to restore [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Look for backups on this node; may be repeated [default: every node that has or had a
    /// server]
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    nodes: Vec<String>,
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

/// One backup in the output of `berthd snapshot list`.
#[derive(Clone, Debug, Default, Deserialize)]
struct Backup {
    name: String,
    saved_wall_ms: u64,
    revision: u64,
    cluster_id: String,
    /// The hostname label of the node that stores the backup, or `None` if all nodes can access it.
    #[serde(skip)]
    node: Option<String>,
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
        let location = location(servers)?;
        let places = self.places(servers, location)?;
        let backups = list(servers, location, &places)?;
        if backups.is_empty() && may_lack_backup {
            note("no scheduled backup was found; to search other nodes, add --node");
            return self.plan_without_backup(servers, copy_flag);
        }
        let mut candidates = Vec::from_iter(backups.iter().map(Backup::candidate));
        candidates.extend(folders_beside_restore(servers)?);
        let choice = choose(
            &candidates,
            copy::lineage(servers)?.filter(|_| !ignores_copy).as_ref(),
        );
        // The operator's copy of the claims and settings records the first and the latest ID that
        // this cluster has had. We prefer a backup with one of these IDs. If there is none, propose
        // another backup and let the user decide, because the cluster may have had other IDs in
        // between.
        let best = choice
            .source
            .or_else(|| choose(&candidates[..backups.len()], None).source);
        let backup = self.select_backup(best, &backups, &places)?;
        let source = backup.candidate().label;
        note(&format!("verifying {}", backup.name));
        let file = format!("{}/{}", location.trim_end_matches('/'), backup.name);
        let mut arguments = vec!["snapshot".to_owned(), "restore".into(), file];
        arguments.extend(copy_flag);
        let task = Task {
            arguments: [&arguments[..], &["--plan".into()]].concat(),
            node: backup.node.clone(),
            ..Task::default()
        };
        let others: Vec<String> = backups
            .iter()
            .rev()
            .filter(|other| other.name != backup.name)
            .map(|other| format!("{}{}", other.name, node_suffix(&other.node)))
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
            newer: choice
                .unused
                .into_iter()
                .filter(|other| !other.starts_with(&source))
                .collect(),
            source,
            alternatives: others,
            replicas: servers.replicas,
            recovery,
        };
        let source = Source {
            arguments,
            node: backup.node,
            survivor: None,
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

    /// Returns the hostnames of the nodes to search for backups. Returns a single `None` if all
    /// nodes see the same backups.
    fn places(&self, servers: &Servers, location: &str) -> Result<Vec<Option<String>>, Error> {
        let mut mounted = items(&servers.stateful_set["spec"]["template"]["spec"]["volumes"]);
        if !mounted.any(|volume| volume["name"] == "backups" && volume["hostPath"].is_object()) {
            return if self.nodes.is_empty() {
                Ok(vec![None])
            } else {
                Err(Error::with_remedy(
                    format!(
                        "--node does not apply, because the backups in {location} are not stored on individual nodes"
                    ),
                    "omit --node",
                ))
            };
        }
        let is_known = |name: &&String| servers.nodes.iter().any(|node| node.name == **name);
        if let Some(unknown) = self.nodes.iter().find(|name| !is_known(name)) {
            return Err(Error::with_remedy(
                format!("node {unknown} does not exist"),
                "see `kubectl get nodes`",
            ));
        }
        let volumes = volumes::all(servers)?;
        let folders = Published::read(servers)?.folders();
        let is_wanted = |node: &&Node| {
            if self.nodes.is_empty() {
                servers
                    .pods
                    .iter()
                    .any(|pod| pod["spec"]["nodeName"] == *node.name)
                    || folders.iter().any(|folder| folder.node == node.name)
                    || volumes
                        .iter()
                        .any(|volume| volume.hostname.as_ref() == Some(&node.hostname))
            } else {
                self.nodes.contains(&node.name)
            }
        };
        let mut places = Vec::new();
        for node in servers.nodes.iter().filter(is_wanted) {
            if node.is_reachable && !node.is_cordoned {
                places.push(Some(node.hostname.clone()))
            } else {
                note(&format!(
                    "skipping the backups on node {}, which is cordoned or unreachable; to include them, uncordon the node or bring \
                     it back, and run this command again",
                    node.name
                ))
            }
        }
        Ok(places)
    }

    fn select_backup(
        &self,
        best: Option<usize>,
        backups: &[Backup],
        places: &[Option<String>],
    ) -> Result<Backup, Error> {
        let Some(name) = &self.backup else {
            return best.map(|at| backups[at].clone()).ok_or_else(|| {
                Error::with_remedy(
                    "no scheduled backup was found",
                    "search other nodes with --node, or copy a backup file to the backup location and name it with --backup",
                )
            });
        };
        match (backups.iter().find(|backup| backup.name == *name), places) {
            (Some(backup), _) => Ok(backup.clone()),
            // The name is not among the scheduled backups, but it may be another file, such as one
            // from `berthctl snapshot save`. Accept it if we searched only one place, because the
            // file must then be there.
            (None, [node]) => Ok(Backup {
                name: name.clone(),
                node: node.clone(),
                ..Backup::default()
            }),
            (None, _) => Err(Error::with_remedy(
                format!("there is no scheduled backup {name}"),
                "to list the backups, run `kubectl berth restore --plan`; for a file that you copied to a node, name that node with --node",
            )),
        }
    }
}

fn location(servers: &Servers) -> Result<&str, Error> {
    servers.variable("BERTH_BACKUP_TO").ok_or_else(|| {
        Error::with_remedy(
            "the servers have no backup location configured",
            "set the Helm values under `backup` with `helm upgrade`, and copy a backup to that location",
        )
    })
}

/// Lists the backups in `location` on each of `places`, oldest first.
fn list(
    servers: &Servers,
    location: &str,
    places: &[Option<String>],
) -> Result<Vec<Backup>, Error> {
    let mut all = Vec::new();
    for node in places {
        note(&format!("looking for backups{}", node_suffix(node)));
        let task = Task {
            arguments: vec!["snapshot".into(), "list".into(), location.into()],
            node: node.clone(),
            ..Task::default()
        };
        let listing = task.run(servers)?.map_err(|reason| {
            Error::with_remedy(
                format!("cannot list the backups{}: {reason}", node_suffix(node)),
                "nothing was changed",
            )
        })?;
        let found = Vec::<Backup>::deserialize(&listing["backups"]).map_err(Error::Json)?;
        all.extend(found.into_iter().map(|backup| Backup {
            node: node.clone(),
            ..backup
        }));
    }
    all.sort_by_key(|backup| backup.saved_wall_ms);
    Ok(all)
}

/// Lists the scheduled backups, so that `recover` can warn if one is newer than the surviving
/// server's data. Errors are printed but not returned, because an unreachable backup store must not
/// block a recovery.
pub(super) fn backups_beside_recovery(servers: &Servers) -> Vec<Candidate> {
    let listed = location(servers)
        .and_then(|location| {
            list(
                servers,
                location,
                &Restore::default().places(servers, location)?,
            )
        })
        .inspect_err(|error| {
            note(&format!(
                "not comparing with the backups: {}",
                error.to_full_message()
            ))
        });
    let unusable = |backup: &Backup| Candidate {
        obstacle: Some("only `kubectl berth restore` takes a backup".to_owned()),
        ..backup.candidate()
    };
    listed.iter().flatten().map(unusable).collect()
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

impl Backup {
    fn candidate(&self) -> Candidate {
        let label = format!("the backup {}{}", self.name, node_suffix(&self.node));
        Candidate::backup(label, &self.cluster_id, self.revision, self.saved_wall_ms)
    }
}

fn node_suffix(node: &Option<String>) -> String {
    node.as_ref()
        .map_or_else(String::new, |node| format!(" on {node}"))
}
