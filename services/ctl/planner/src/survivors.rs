//! Finds the servers' surviving data, both in their volumes and in the folders that the operator
//! has found on the nodes.

use berth_disks::published::Location;
use berth_disks::{Candidate, Summary};
use serde::Deserialize;

use crate::facts::Facts;
use crate::helper;
use crate::step::Planned;
use crate::task::{Job, Place, Task};

pub struct Survivor {
    pub place: Place,
    /// True if the data is in a volume that is currently bound to a server's PVC.
    pub is_in_use: bool,
    pub candidate: Candidate,
}

/// The output of `berthd recover inspect`.
#[derive(Deserialize)]
struct Inspection {
    last_term: u64,
    missing_history: Vec<(u64, u64)>,
    summary: Summary,
}

pub fn label(folder: &Location) -> String {
    format!("the folder {} on node {}", folder.path, folder.node)
}

/// Inspects the data of the stopped servers, and returns the candidates for a recovery. If
/// `is_other_ledger` is true, only data from a ledger other than the current one is inspected.
pub fn inspect(
    facts: &Facts,
    is_other_ledger: bool,
    notes: &mut Vec<String>,
) -> Planned<Vec<Survivor>> {
    let cluster = &facts.cluster;
    let mut survivors = Vec::new();
    let mut folders = Vec::from_iter(&cluster.folders);
    folders.retain(|folder| folder.is_other_ledger || !is_other_ledger);
    for (server, volume) in cluster.server_volumes() {
        let is_in_use = cluster.is_in_use(volume);
        let is_wanted = cluster.undecided.contains(&volume.name)
            || cluster.is_searched(volume) && !is_other_ledger;
        if !is_wanted {
            continue;
        }
        folders.retain(|folder| !folder.path.ends_with(&volume.name));
        let label = format!("the volume {} of {server}", volume.name);
        let is_gone =
            |hostname: &&String| cluster.nodes.iter().all(|node| node.hostname != **hostname);
        if let Some(hostname) = volume.hostname.as_ref().filter(is_gone) {
            notes.push(format!(
                "skipping {label}: it was on the node {hostname}, which no longer exists"
            ));
            continue;
        }
        let place = Place::Volume {
            name: volume.name.clone(),
            mounted_on: None,
        };
        let candidate = read(facts, &place, label, notes)?;
        survivors.extend(candidate.map(|candidate| Survivor {
            place,
            is_in_use,
            candidate,
        }));
    }
    for folder in folders {
        let Some(node) = cluster.node(&folder.node) else {
            continue;
        };
        let place = Place::Folder {
            hostname: node.hostname.clone(),
            path: folder.path.clone(),
        };
        let summary = folder.summary.as_ref();
        let known = summary.map(|summary| Candidate::data(label(folder), summary));
        let candidate = if !node.can_run_helper() {
            let obstacle = "its node is cordoned or unreachable; uncordon it, or bring it back";
            notes.push(format!("skipping {}: {obstacle}", label(folder)));
            known.map(|known| Candidate {
                obstacle: Some(obstacle.to_owned()),
                ..known
            })
        } else if summary.is_some_and(|summary| is_retired(summary, &cluster.folders)) {
            known
        } else {
            read(facts, &place, label(folder), notes)?
        };
        survivors.extend(candidate.map(|candidate| Survivor {
            place,
            is_in_use: false,
            candidate,
        }));
    }
    Ok(survivors)
}

/// Returns true if `data` belongs to a server that was later removed from the cluster. That is the
/// case if newer data in `all` no longer lists that server as a member.
///
/// A recovery uses such data only as a last resort. So the caller relies on the operator's summary,
/// and does not read the data itself.
fn is_retired(data: &Summary, all: &[Location]) -> bool {
    let mut others = all.iter().flat_map(|folder| &folder.summary);
    others.any(|other| {
        other.is_related_to(data) && other.revision > data.revision && !other.has_member(data)
    })
}

fn read(
    facts: &Facts,
    place: &Place,
    label: String,
    notes: &mut Vec<String>,
) -> Planned<Option<Candidate>> {
    let task = Task {
        job: Job::Inspect,
        place: place.clone(),
    };
    let announcement = Some(format!("reading {label}"));
    let found: Inspection = match helper::run(facts, task, announcement, notes)? {
        Ok(found) => found,
        Err(reason) => {
            notes.push(format!(
                "skipping {label}, which has no usable data: {reason}"
            ));
            return Ok(None);
        }
    };
    let mut summary = found.summary;
    summary.has_whole_history = found.missing_history.is_empty();
    Ok(Some(Candidate {
        last_term: found.last_term,
        ..Candidate::data(label, &summary)
    }))
}
