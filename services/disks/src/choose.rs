//! Chooses the data directory or backup that a cluster is restored from after a disaster. This
//! module does no I/O.

use std::collections::BTreeMap;

use berth_proto::v1::LedgerPosition;

use crate::Summary;

/// A server's data directory or a backup that the cluster could be restored from.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// A description of the candidate for messages, such as "the backup NAME".
    pub label: String,
    pub summary: Summary,
    /// The raft term of the log's last entry. It is set only if `summary.revision` counts log
    /// entries that may not be committed yet, and is 0 otherwise.
    pub last_term: u64,
    pub is_backup: bool,
    /// The reason why the caller cannot use this candidate, or `None` if it is usable.
    pub obstacle: Option<String>,
}

impl Candidate {
    /// Creates a candidate for a server's data directory.
    pub fn data(label: String, summary: &Summary) -> Self {
        Self {
            label,
            summary: summary.clone(),
            ..Self::default()
        }
    }

    /// Creates a candidate for a scheduled backup, from the values in the backup's file name.
    pub fn backup(label: String, cluster_id: &str, revision: u64, saved_wall_ms: u64) -> Self {
        let summary = Summary {
            cluster_id: cluster_id.to_owned(),
            revision,
            changed_wall_ms: saved_wall_ms,
            has_whole_history: true,
            ..Summary::default()
        };
        Self {
            is_backup: true,
            ..Self::data(label, &summary)
        }
    }
}

/// Identifies the Berth installation to restore. The operator keeps a copy of Berth's address
/// claims in Kubernetes, and these values come from that copy.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    pub summary: Summary,
    /// The cluster ids that the installation is known to have had after its first id and before its
    /// current one. Each disaster recovery gives the cluster a new id.
    pub former_ids: Vec<String>,
}

impl From<LedgerPosition> for Lineage {
    fn from(position: LedgerPosition) -> Self {
        let summary = Summary {
            cluster_id: position.cluster_id,
            first_cluster_id: position.first_cluster_id,
            founded_wall_ms: position.founded_wall_ms,
            restored_wall_ms: Some(position.restored_wall_ms),
            recovered_revision: position.recovered_revision,
            revision: position.revision,
            ..Summary::default()
        };
        Self {
            summary,
            former_ids: Vec::new(),
        }
    }
}

/// The result of [`choose`]. Candidates are identified by their index in the input slice.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The usable data directories of the voters in the newest raft membership. The list is empty
    /// if there are too few of them to elect a leader. If it is not empty, the cluster can restart
    /// from these directories without losing data.
    pub majority: Vec<usize>,
    /// The candidate from which a rebuild of the cluster loses the least data. It is `None` if no
    /// candidate is usable. The only data left is then the copy of the address claims that the
    /// operator keeps in Kubernetes.
    pub source: Option<usize>,
    /// One message for each candidate that is newer than `source`, explaining why it is not used.
    pub unused: Vec<String>,
}

/// Chooses the data to restore the cluster from. Only candidates of the installation that `lineage`
/// identifies are considered. Without a `lineage`, the most recently changed installation is used.
pub fn choose(candidates: &[Candidate], lineage: Option<&Lineage>) -> Plan {
    let summary = |at: &usize| &candidates[*at].summary;
    let related = related_candidates(candidates, lineage);
    let known = related
        .iter()
        .map(summary)
        .chain(lineage.map(|copy| &copy.summary));
    let Some(latest) = latest(known) else {
        return Plan::default();
    };
    // Rank candidates as a raft election does: a later term wins over a longer log.
    let progress = |at: &usize| {
        let own = summary(at);
        let term = (own.cluster_id == latest.cluster_id).then_some(candidates[*at].last_term);
        (term, own.revision, own.index)
    };
    let (mut backups, mut folders): (Vec<usize>, Vec<usize>) =
        related.iter().partition(|at| candidates[**at].is_backup);
    folders.sort_by_key(progress);
    let newest = folders.last().map(summary);
    let newest = newest.filter(|newest| newest.cluster_id == latest.cluster_id);
    // If a raft member has several folders, count only the newest. An older folder lacks the votes
    // that the member has cast since.
    let mut voters = BTreeMap::new();
    for at in &folders {
        if newest.is_some_and(|newest| newest.has_voter(summary(at))) {
            voters.insert(summary(at).member_id, *at);
        }
    }
    let is_usable = |at: &usize| candidates[*at].obstacle.is_none();
    voters.retain(|_, at| is_usable(at));
    folders.retain(is_usable);
    backups.retain(is_usable);
    let present = Vec::from_iter(voters.values().map(summary));
    if !newest.is_some_and(|newest| newest.can_elect(&present)) {
        voters.clear();
    }

    let is_complete_member = |at: &&usize| {
        summary(at).has_whole_history && newest.is_some_and(|newest| newest.has_member(summary(at)))
    };
    let survivor = folders.iter().rfind(is_complete_member).or(folders.last());
    let history_through = survivor
        .map(summary)
        .filter(|own| own.has_whole_history)
        .map_or(0, |own| own.revision);
    let backup = backups
        .iter()
        .max_by_key(|at| summary(at).revision)
        .filter(|at| summary(at).revision > history_through);
    let source = backup.or(survivor).copied();
    Plan {
        majority: voters.into_values().collect(),
        source,
        unused: describe_unused(candidates, &related, source),
    }
}

/// Returns the summary with the highest revision, using the raft log index to break ties. A summary
/// is ignored if another one shows that a recovery has replaced its cluster.
pub fn latest<'a>(summaries: impl Iterator<Item = &'a Summary> + Clone) -> Option<&'a Summary> {
    let is_current = |own: &&Summary| !summaries.clone().any(|other| other.supersedes(own));
    let current = summaries.clone().filter(is_current);
    current.max_by_key(|own| (own.revision, own.index))
}

/// Returns the indexes of the candidates that belong to the installation being restored.
///
/// A backup's file name contains only a cluster id, and that id could belong to a test cluster from
/// a recovery drill. So a backup counts only if this installation is known to have used its id.
fn related_candidates(candidates: &[Candidate], lineage: Option<&Lineage>) -> Vec<usize> {
    let summaries = || candidates.iter().map(|candidate| &candidate.summary);
    let last_changed = summaries().max_by_key(|summary| summary.changed_wall_ms);
    let Some(reference) = lineage.map(|copy| &copy.summary).or(last_changed) else {
        return Vec::new();
    };
    let mut ids = vec![&reference.cluster_id, &reference.first_cluster_id];
    ids.extend(lineage.iter().flat_map(|copy| &copy.former_ids));
    let relatives = summaries().filter(|summary| summary.is_related_to(reference));
    ids.extend(relatives.map(|summary| &summary.cluster_id));
    let is_related = |own: &Summary| {
        if own.first_cluster_id.is_empty() || reference.first_cluster_id.is_empty() {
            // Backup names replace each underscore in the cluster id with a dash, so compare the
            // ids in that form.
            let plain = |id: &str| id.replace('_', "-");
            ids.iter().any(|id| plain(id) == plain(&own.cluster_id))
        } else {
            own.is_related_to(reference)
        }
    };
    Vec::from_iter((0..candidates.len()).filter(|at| is_related(&candidates[*at].summary)))
}

/// Returns a message for each candidate that is newer than `source`, explaining why it was not
/// chosen.
fn describe_unused(
    candidates: &[Candidate],
    related: &[usize],
    source: Option<usize>,
) -> Vec<String> {
    let chosen = source.map(|at| &candidates[at].summary);
    let describe = |(at, candidate): (usize, &Candidate)| {
        let own = &candidate.summary;
        let is_newer = chosen.is_none_or(|chosen| {
            if related.contains(&at) {
                own.revision > chosen.revision
            } else {
                own.changed_wall_ms > chosen.changed_wall_ms
            }
        });
        let cause = match &candidate.obstacle {
            _ if !related.contains(&at) => "nothing shows that it belongs to this installation",
            Some(obstacle) => obstacle,
            None if own.has_whole_history => "a later membership or term has overtaken it",
            None => "it lacks a part of the history",
        };
        is_newer.then(|| format!("{} has {own}, but {cause}", candidate.label))
    };
    candidates.iter().enumerate().filter_map(describe).collect()
}

#[cfg(test)]
mod tests;
