//! Finds the servers' scheduled backups: in shared storage, on the nodes, or on the servers' own
//! volumes.

use std::fmt;

use berth_conventions::output::note;
use berth_disks::{BackupContents, Candidate};
use serde::Deserialize;

use super::servers::{Progress, Servers};
use super::survivors::{self, Published};
use super::task::{OLD_DATA, Task};
use super::volumes::{self, Volume};
use crate::kubernetes::node::Node;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, name};

/// A place in which backups are stored. It determines on which node a helper pod must run to read
/// them, and which volume that pod must mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// S3 or a shared volume, which every node can read.
    #[default]
    Shared,
    /// A folder on the node with this hostname label.
    Node(String),
    /// The folder `backups` on a server's PersistentVolume.
    Volume {
        name: String,
        /// The hostname label of the node on which a server has mounted the volume. The helper pod
        /// must run there, because no other node can mount the volume at the same time.
        mounted_on: Option<String>,
    },
}

/// One backup in the output of `berthd snapshot list`.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Backup {
    pub name: String,
    pub saved_wall_ms: u64,
    pub revision: u64,
    pub cluster_id: String,
    /// A summary of the backup's ledger. `None` if the file cannot be read, or if the servers run a
    /// release that does not report it.
    pub contents: Option<BackupContents>,
    #[serde(skip)]
    pub place: Place,
}

impl Place {
    /// Returns the folder or URL at which a helper pod finds the backups.
    pub fn location(&self, servers: &Servers) -> Result<String, Error> {
        Ok(match self {
            Self::Volume { .. } => format!("{OLD_DATA}/backups"),
            _ => location(servers)?.trim_end_matches('/').to_owned(),
        })
    }

    /// Returns a helper task that runs `berthd` with access to this place.
    pub fn task(&self, servers: &Servers, arguments: Vec<String>) -> Result<Task, Error> {
        let mut task = Task::default();
        match self {
            Self::Shared => {}
            Self::Node(hostname) => task.node = Some(hostname.clone()),
            Self::Volume { name, mounted_on } => {
                task = survivors::task_on(servers, name)?;
                task.node.clone_from(mounted_on);
            }
        }
        Ok(Task { arguments, ..task })
    }
}

/// Formats the place as a suffix for a backup's name.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared => Ok(()),
            Self::Node(hostname) => write!(f, " on {hostname}"),
            Self::Volume { name, .. } => write!(f, " on the volume {name}"),
        }
    }
}

impl Backup {
    pub fn candidate(&self) -> Candidate {
        let label = format!("the backup {}{}", self.name, self.place);
        Candidate::backup(label, &self.cluster_id, self.revision, self.saved_wall_ms)
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, self.place)?;
        match &self.contents {
            Some(contents) => write!(
                f,
                " ({contents}, cluster version {})",
                contents.cluster_version
            ),
            None => Ok(()),
        }
    }
}

pub fn location(servers: &Servers) -> Result<&str, Error> {
    servers.variable("BERTH_BACKUP_TO").ok_or_else(|| {
        Error::with_remedy(
            "the servers have no backup location configured",
            "set the Helm values under `backup` with `helm upgrade`, and copy a backup to that location",
        )
    })
}

/// Returns the places to search for backups. If the user has named `nodes` or `volumes`, only
/// those are searched.
pub fn places(
    servers: &Servers,
    nodes: &[String],
    volumes: &[String],
) -> Result<Vec<Place>, Error> {
    let location = location(servers)?;
    let pod = &servers.stateful_set["spec"]["template"]["spec"];
    let is_on_nodes = items(&pod["volumes"])
        .any(|volume| volume["name"] == "backups" && volume["hostPath"].is_object());
    let is_on_volumes = items(&pod["containers"][0]["volumeMounts"])
        .any(|mount| mount["name"] == "data" && mount["mountPath"] == location);
    for (kind, is_given, applies) in [
        ("node", !nodes.is_empty(), is_on_nodes),
        ("volume", !volumes.is_empty(), is_on_volumes),
    ] {
        if is_given && !applies {
            return Err(Error::with_remedy(
                format!(
                    "--{kind} does not apply, because the backups in {location} are not stored on individual {kind}s"
                ),
                format!("omit --{kind}"),
            ));
        }
    }
    if is_on_nodes {
        places_on_nodes(servers, nodes)
    } else if is_on_volumes {
        places_on_volumes(servers, volumes)
    } else {
        Ok(vec![Place::Shared])
    }
}

fn places_on_nodes(servers: &Servers, named: &[String]) -> Result<Vec<Place>, Error> {
    let is_known = |name: &&String| servers.nodes.iter().any(|node| node.name == **name);
    if let Some(unknown) = named.iter().find(|name| !is_known(name)) {
        return Err(Error::with_remedy(
            format!("node {unknown} does not exist"),
            "see `kubectl get nodes`",
        ));
    }
    let volumes = volumes::all(servers)?;
    let folders = Published::read(servers)?.folders();
    let is_wanted = |node: &&Node| {
        if named.is_empty() {
            servers
                .pods
                .iter()
                .any(|pod| pod["spec"]["nodeName"] == *node.name)
                || folders.iter().any(|folder| folder.node == node.name)
                || volumes
                    .iter()
                    .any(|volume| volume.hostname.as_ref() == Some(&node.hostname))
        } else {
            named.contains(&node.name)
        }
    };
    let wanted = servers.nodes.iter().filter(is_wanted);
    let usable = wanted.filter(|node| can_run_helper(node));
    Ok(usable
        .map(|node| Place::Node(node.hostname.clone()))
        .collect())
}

/// Returns the PersistentVolumes to search for backups: the `named` ones, or else those that the
/// servers use now. A volume that a server used earlier is skipped by default. It could be in a
/// zone without nodes, where a helper pod would never start.
fn places_on_volumes(servers: &Servers, named: &[String]) -> Result<Vec<Place>, Error> {
    let all = volumes::all(servers)?;
    let is_known = |name: &&String| all.iter().any(|volume| volume.name == **name);
    if let Some(unknown) = named.iter().find(|name| !is_known(name)) {
        return Err(Error::with_remedy(
            format!("no server has had a PersistentVolume {unknown}"),
            "see `kubectl get persistentvolumes`",
        ));
    }
    let is_wanted = |volume: &Volume| {
        if !named.is_empty() {
            return named.contains(&volume.name);
        }
        // Also search the volume that an interrupted run had chosen. That run may have deleted its
        // PersistentVolumeClaim, so the volume no longer counts as in use.
        let survivor = Some(volume.name.clone());
        volume.is_in_use || servers.progress == Some(Progress::Stopped { survivor })
    };
    let mut places = Vec::new();
    for volume in all {
        if !is_wanted(&volume) {
            if named.is_empty() {
                note(&format!(
                    "skipping the backups on an earlier volume of {}; to search it, add --volume {}",
                    volume.server, volume.name
                ));
            }
            continue;
        }
        let mut pods = servers.pods.iter();
        let pod = pods.find(|pod| volume.is_in_use && name(pod) == volume.server);
        let node = servers.nodes.iter().find(|node| {
            pod.is_some_and(|pod| pod["spec"]["nodeName"] == *node.name)
                || volume.hostname.as_ref() == Some(&node.hostname)
        });
        if volume.hostname.is_some() && node.is_none() {
            note(&format!(
                "skipping the backups on the volume {}, whose node no longer exists",
                volume.name
            ));
        } else if node.is_none_or(can_run_helper) {
            places.push(Place::Volume {
                name: volume.name,
                mounted_on: node.map(|node| node.hostname.clone()),
            });
        }
    }
    Ok(places)
}

/// Returns true if a helper pod can start on the node. Otherwise, tells the user that its backups
/// are skipped.
fn can_run_helper(node: &Node) -> bool {
    let is_usable = node.is_reachable && !node.is_cordoned;
    if !is_usable {
        note(&format!(
            "skipping the backups on node {}, which is cordoned or unreachable; to include them, uncordon the node or bring \
             it back, and run this command again",
            node.name
        ));
    }
    is_usable
}

/// Lists the backups in each of `places`, oldest first.
pub fn list(servers: &Servers, places: &[Place]) -> Result<Vec<Backup>, Error> {
    let mut all = Vec::new();
    for place in places {
        note(&format!("looking for backups{place}"));
        let arguments = vec!["snapshot".into(), "list".into(), place.location(servers)?];
        let listing = match place.task(servers, arguments)?.run(servers)? {
            Ok(listing) => listing,
            // A volume that has lost its data has no folder for backups either.
            Err(reason) if matches!(place, Place::Volume { .. }) => {
                note(&format!("found no backups{place}: {reason}"));
                continue;
            }
            Err(reason) => {
                return Err(Error::with_remedy(
                    format!("cannot list the backups{place}: {reason}"),
                    "nothing was changed",
                ));
            }
        };
        let found = Vec::<Backup>::deserialize(&listing["backups"]).map_err(Error::Json)?;
        all.extend(found.into_iter().map(|backup| Backup {
            place: place.clone(),
            ..backup
        }));
    }
    all.sort_by_key(|backup| backup.saved_wall_ms);
    Ok(all)
}

/// Lists the scheduled backups, so that `recover` can warn if one is newer than the surviving
/// server's data. Errors are printed but not returned, because an unreachable backup store must not
/// block a recovery.
pub fn beside_recovery(servers: &Servers) -> Vec<Candidate> {
    let listed = places(servers, &[], &[])
        .and_then(|places| list(servers, &places))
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
