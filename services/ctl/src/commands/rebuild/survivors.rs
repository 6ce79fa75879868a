//! Finds the servers' surviving data, both in their volumes and in the directories that the
//! operator has found on the nodes.

use berth_conventions::output::note;
use berth_disks::published::{CONFIG_MAP, DECIDED, FOLDERS, Location, UNDECIDED};
use berth_disks::{Candidate, Summary};
use serde::Deserialize;
use serde_json::{Value, json};

use super::servers::Servers;
use super::task::{OLD_DATA, Task};
use super::volumes;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, text};

pub struct Survivor {
    /// The location of the data: a PersistentVolume's name, or "HOSTNAME:PATH".
    pub place: String,
    /// True if the data is in a volume that is currently bound to a server's PersistentVolumeClaim.
    pub is_in_use: bool,
    pub candidate: Candidate,
}

/// The operator's list of the Berth data directories that it has found on the nodes. The list is
/// read from the operator's ConfigMap. It is empty if the operator is too old to publish one.
pub struct Published(Value);

impl Published {
    pub fn read(servers: &Servers) -> Result<Self, Error> {
        let map = servers.get("configmaps", CONFIG_MAP)?;
        Ok(Self(map.unwrap_or_default()["data"].clone()))
    }

    pub fn folders(&self) -> Vec<Location> {
        serde_json::from_str(text(&self.0[FOLDERS])).unwrap_or_default()
    }

    pub fn undecided(&self) -> Vec<String> {
        text(&self.0[UNDECIDED])
            .split_whitespace()
            .map(str::to_owned)
            .collect()
    }

    /// The operator waits for a user's decision if it finds a second ledger on the nodes, such as
    /// one from an earlier installation. This tells the operator that the user has decided.
    pub fn decide(&self, servers: &Servers) -> Result<(), Error> {
        if self.undecided().is_empty() {
            return Ok(());
        }
        let words = [DECIDED, UNDECIDED].map(|key| text(&self.0[key])).join(" ");
        servers.patch("configmaps", CONFIG_MAP, &json!({"data": {DECIDED: words}}))
    }
}

pub fn label(folder: &Location) -> String {
    format!("the folder {} on node {}", folder.path, folder.node)
}

/// Inspects the data of the stopped servers, and returns the usable candidates for a recovery. If
/// `is_other_ledger` is true, only data from a ledger other than the current one is inspected.
pub fn inspect(
    servers: &Servers,
    published: &Published,
    is_other_ledger: bool,
) -> Result<Vec<Survivor>, Error> {
    let mut survivors = Vec::new();
    let all = published.folders();
    let mut folders = Vec::from_iter(
        all.iter()
            .filter(|folder| folder.is_other_ledger || !is_other_ledger),
    );
    for volume in volumes::all(servers)? {
        let is_wanted =
            published.undecided().contains(&volume.name) || volume.is_in_use && !is_other_ledger;
        if !is_wanted {
            continue;
        }
        folders.retain(|folder| !folder.path.ends_with(&volume.name));
        let label = format!("the volume {} of {}", volume.name, volume.server);
        let is_gone =
            |hostname: &String| servers.nodes.iter().all(|node| node.hostname != *hostname);
        if let Some(hostname) = volume.hostname.filter(is_gone) {
            note(&format!(
                "skipping {label}: it was on the node {hostname}, which no longer exists"
            ));
            continue;
        }
        survivors.extend(
            read(servers, &volume.name, label)?.map(|candidate| Survivor {
                place: volume.name,
                is_in_use: volume.is_in_use,
                candidate,
            }),
        );
    }
    for folder in folders {
        let Some(node) = servers.nodes.iter().find(|node| node.name == folder.node) else {
            continue;
        };
        let place = format!("{}:{}", node.hostname, folder.path);
        let known = folder
            .summary
            .as_ref()
            .map(|own| Candidate::data(label(folder), own));
        let candidate = if node.is_cordoned || !node.is_reachable {
            let obstacle = "its node is cordoned or unreachable; uncordon it, or bring it back";
            note(&format!("skipping {}: {obstacle}", label(folder)));
            known.map(|known| Candidate {
                obstacle: Some(obstacle.to_owned()),
                ..known
            })
        } else if folder.summary.iter().any(|own| is_retired(own, &all)) {
            known
        } else {
            read(servers, &place, label(folder))?
        };
        survivors.extend(candidate.map(|candidate| Survivor {
            place,
            is_in_use: false,
            candidate,
        }));
    }
    Ok(survivors)
}

/// Returns true if `own` describes the data of a server that was later removed from the cluster. We
/// know that if newer data in `all` no longer lists that server as a member.
///
/// A recovery uses such data only as a last resort. So the caller relies on the operator's summary,
/// and does not read the data itself.
fn is_retired(own: &Summary, all: &[Location]) -> bool {
    let mut others = all.iter().flat_map(|folder| &folder.summary);
    others.any(|other| {
        other.is_related_to(own) && other.revision > own.revision && !other.has_member(own)
    })
}

fn read(servers: &Servers, place: &str, label: String) -> Result<Option<Candidate>, Error> {
    note(&format!("reading {label}"));
    let task = Task {
        arguments: vec!["recover".into(), "inspect".into(), OLD_DATA.into()],
        ..task_on(servers, place)?
    };
    let found = match task.run(servers)? {
        Ok(found) => found,
        Err(reason) => {
            note(&format!(
                "skipping {label}, which has no usable data: {reason}"
            ));
            return Ok(None);
        }
    };
    // Servers before 0.8.0 print no `summary` object, but have some of its fields at the top level.
    // Read the fields from there in that case.
    let mut summary =
        Summary::deserialize(found.get("summary").unwrap_or(&found)).map_err(Error::Json)?;
    summary.has_whole_history = items(&found["missing_history"]).next().is_none();
    Ok(Some(Candidate {
        last_term: found["last_term"].as_u64().unwrap_or_default(),
        ..Candidate::data(label, &summary)
    }))
}

/// Returns a helper task that mounts the data at `place`, which is a [`Survivor::place`].
pub fn task_on(servers: &Servers, place: &str) -> Result<Task, Error> {
    let folder = place.split_once(':');
    let old_volume = match folder {
        Some((_, path)) => json!({"hostPath": {"path": path, "type": "Directory"}}),
        None => json!({"persistentVolumeClaim": {"claimName": volumes::claim_of(servers, place)?}}),
    };
    Ok(Task {
        node: folder.map(|(hostname, _)| hostname.to_owned()),
        old_volume: Some(old_volume),
        ..Task::default()
    })
}
