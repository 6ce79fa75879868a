//! Finds the servers' scheduled backups: in shared storage, on the nodes, or on the servers' own
//! volumes.

use std::fmt;

use berth_disks::{BackupContents, Candidate};
use serde::Deserialize;

use crate::cluster::{BackupStore, Backups, Cluster, Node};
use crate::facts::Facts;
use crate::helper;
use crate::step::{Ending, Planned, Refusal, Step, refuse};
use crate::task::{Job, OLD_DATA, Place, Task};

/// The output of `berthd snapshot list`.
#[derive(Deserialize)]
struct Listing {
    backups: Vec<Backup>,
}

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

fn settings(cluster: &Cluster) -> Result<&Backups, Refusal> {
    cluster.backups.as_ref().ok_or_else(|| {
        Refusal::new(
            "the servers have no backup location configured",
            "set the Helm values under `backup` with `helm upgrade`, and copy a backup to that location",
        )
    })
}

/// Returns the folder or URL at which a helper pod finds the backups of `place`.
pub fn location(cluster: &Cluster, place: &Place) -> Planned<String> {
    Ok(match place {
        Place::Volume { .. } => format!("{OLD_DATA}/backups"),
        _ => settings(cluster)?.location.trim_end_matches('/').to_owned(),
    })
}

/// Returns the places to search for backups. If the user has named `nodes` or `volumes`, only
/// those are searched.
pub fn places(
    cluster: &Cluster,
    nodes: &[String],
    volumes: &[String],
    notes: &mut Vec<String>,
) -> Planned<Vec<Place>> {
    let Backups { location, store } = settings(cluster)?;
    for (kind, named, required) in [
        ("node", nodes, BackupStore::Nodes),
        ("volume", volumes, BackupStore::Volumes),
    ] {
        if !named.is_empty() && *store != required {
            return refuse(
                format!(
                    "--{kind} does not apply, because the backups in {location} are not stored on individual {kind}s"
                ),
                format!("omit --{kind}"),
            );
        }
    }
    match store {
        BackupStore::Shared => Ok(vec![Place::Shared]),
        BackupStore::Nodes => places_on_nodes(cluster, nodes, notes),
        BackupStore::Volumes => places_on_volumes(cluster, volumes, notes),
    }
}

fn places_on_nodes(
    cluster: &Cluster,
    named: &[String],
    notes: &mut Vec<String>,
) -> Planned<Vec<Place>> {
    if let Some(unknown) = named.iter().find(|name| cluster.node(name).is_none()) {
        return refuse(
            format!("node {unknown} does not exist"),
            "see `kubectl get nodes`",
        );
    }
    let volumes = cluster.server_volumes();
    let is_wanted = |node: &&Node| {
        if !named.is_empty() {
            return named.contains(&node.name);
        }
        let mut pod_nodes = cluster.pods.iter().flat_map(|pod| &pod.node);
        let mut hostnames = volumes.iter().flat_map(|(_, volume)| &volume.hostname);
        let mut folders = cluster.folders.iter();
        pod_nodes.any(|name| *name == node.name)
            || folders.any(|folder| folder.node == node.name)
            || hostnames.any(|hostname| *hostname == node.hostname)
    };
    let wanted = cluster.nodes.iter().filter(is_wanted);
    let usable = wanted.filter(|node| is_searchable(node, notes));
    Ok(Vec::from_iter(
        usable.map(|node| Place::Node(node.hostname.clone())),
    ))
}

/// Returns the PersistentVolumes to search for backups: the `named` ones, or else those that the
/// servers use now. A volume that a server used earlier is skipped by default. It could be in a
/// zone without nodes, where a helper pod would never start.
fn places_on_volumes(
    cluster: &Cluster,
    named: &[String],
    notes: &mut Vec<String>,
) -> Planned<Vec<Place>> {
    let all = cluster.server_volumes();
    let is_known = |name: &&String| all.iter().any(|(_, volume)| volume.name == **name);
    if let Some(unknown) = named.iter().find(|name| !is_known(name)) {
        return refuse(
            format!("no server has had a PersistentVolume {unknown}"),
            "see `kubectl get persistentvolumes`",
        );
    }
    let mut places = Vec::new();
    for (server, volume) in all {
        let name = &volume.name;
        let is_in_use = cluster.is_in_use(volume);
        // Also search the volume that an interrupted run had chosen. That run may have deleted its
        // PVC, so the volume no longer counts as in use.
        if named.is_empty() && !cluster.is_searched(volume) && cluster.survivor() != Some(name) {
            notes.push(format!(
                "skipping the backups on an earlier volume of {server}; to search it, add --volume {name}"
            ));
            continue;
        }
        if !named.is_empty() && !named.contains(name) {
            continue;
        }
        let mut pods = cluster.pods.iter();
        let pod = pods.find(|pod| is_in_use && pod.name == server);
        let node = cluster.nodes.iter().find(|node| {
            pod.is_some_and(|pod| pod.node.as_ref() == Some(&node.name))
                || volume.hostname.as_ref() == Some(&node.hostname)
        });
        if volume.hostname.is_some() && node.is_none() {
            notes.push(format!(
                "skipping the backups on the volume {name}, whose node no longer exists"
            ));
        } else if node.is_none_or(|node| is_searchable(node, notes)) {
            places.push(Place::Volume {
                name: name.clone(),
                mounted_on: node.map(|node| node.hostname.clone()),
            });
        }
    }
    Ok(places)
}

/// Returns true if a helper pod can start on the node. Otherwise, tells the user that its backups
/// are skipped.
fn is_searchable(node: &Node, notes: &mut Vec<String>) -> bool {
    if !node.can_run_helper() {
        notes.push(format!(
            "skipping the backups on node {}, which is cordoned or unreachable; to include them, uncordon the node or bring \
             it back, and run this command again",
            node.name
        ));
    }
    node.can_run_helper()
}

/// Lists the backups in each of `places`, oldest first.
pub fn list(facts: &Facts, places: &[Place], notes: &mut Vec<String>) -> Planned<Vec<Backup>> {
    let mut all = Vec::new();
    for place in places {
        let task = Task {
            job: Job::ListBackups(location(&facts.cluster, place)?),
            place: place.clone(),
        };
        let announcement = Some(format!("looking for backups{place}"));
        match helper::run(facts, task, announcement, notes)? {
            Ok(Listing { backups }) => all.extend(backups.into_iter().map(|backup| Backup {
                place: place.clone(),
                ..backup
            })),
            // A volume that has lost its data has no folder for backups either.
            Err(reason) if matches!(place, Place::Volume { .. }) => {
                notes.push(format!("found no backups{place}: {reason}"));
            }
            Err(reason) => {
                return refuse(
                    format!("cannot list the backups{place}: {reason}"),
                    "nothing was changed",
                );
            }
        }
    }
    all.sort_by_key(|backup| backup.saved_wall_ms);
    Ok(all)
}

/// Lists the scheduled backups, so that `recover` can warn if one is newer than the surviving
/// server's data. A failure is only noted, because an unreachable backup store must not block a
/// recovery.
pub fn beside_recovery(facts: &Facts, notes: &mut Vec<String>) -> Planned<Vec<Candidate>> {
    let places = places(&facts.cluster, &[], &[], notes);
    let backups = match places.and_then(|places| list(facts, &places, notes)) {
        Ok(backups) => backups,
        Err(step) => {
            let Step::Conclude(Ending::Refused(Refusal { cause, remedy })) = &*step else {
                return Err(step);
            };
            notes.push(format!("not comparing with the backups: {cause}; {remedy}"));
            Vec::new()
        }
    };
    let unusable = |backup: &Backup| Candidate {
        obstacle: Some("only `kubectl berth restore` takes a backup".to_owned()),
        ..backup.candidate()
    };
    Ok(backups.iter().map(unusable).collect())
}
