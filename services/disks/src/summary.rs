//! Describes the data of one server. The description is stored on disk as JSON, so its fields must
//! not be renamed.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Describes a copy of the ledger, which is Berth's replicated database: its cluster, its revision,
/// and the raft members at that revision. The member fields are empty for a backup and for the
/// operator's copy in Kubernetes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub cluster_id: String,
    /// The cluster's original id, before any recovery gave it a new one. Empty if unknown.
    pub first_cluster_id: String,
    /// The time at which the installation was created, or 0 if unknown. It distinguishes
    /// installations that have the same `first_cluster_id`.
    pub founded_wall_ms: u64,
    /// The ledger revision of the last recovery, or 0 if there has been none.
    pub recovered_revision: u64,
    /// The time at which a recovery created this cluster, or 0 for the installation's first
    /// cluster. `None` if the summary was written by a release before 0.9.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_wall_ms: Option<u64>,
    /// The ledger's revision, which grows with each change. A recovery makes it jump ahead.
    pub revision: u64,
    /// The index of the last applied raft log entry. A membership change increases the index but
    /// not the revision.
    pub index: u64,
    pub changed_wall_ms: u64,
    pub has_whole_history: bool,
    pub member_id: u64,
    /// The name of the server that owns this data. The other raft members reach this member by that
    /// name, so no other server can use the data.
    pub server: String,
    pub voters: Vec<u64>,
    /// The previous set of voters while a membership change is in progress (raft's joint
    /// consensus). During such a change, an election needs a majority of both sets.
    pub voters_outgoing: Vec<u64>,
    pub learners: Vec<u64>,
    /// The error from a server's last attempt to open this data. Empty if the attempt succeeded.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub damage: String,
}

impl Summary {
    /// Returns true if both summaries descend from the same installation.
    pub fn is_related_to(&self, other: &Self) -> bool {
        let founded = [self.founded_wall_ms, other.founded_wall_ms];
        !self.first_cluster_id.is_empty()
            && self.first_cluster_id == other.first_cluster_id
            && (founded[0] == founded[1] || founded.contains(&0))
    }

    /// Returns true if this cluster has replaced the cluster of `other` through a recovery. The
    /// cluster with the later recovery time is the newer one. The node agents use the same rule.
    pub fn supersedes(&self, other: &Self) -> bool {
        let is_later = match self.restored_wall_ms.zip(other.restored_wall_ms) {
            Some((own_ms, other_ms)) => own_ms > other_ms,
            None => self.seems_later_than(other),
        };
        self.is_related_to(other) && self.cluster_id != other.cluster_id && is_later
    }

    /// Estimates whether this cluster is newer than `other`. It is the fallback for when one of the
    /// summaries has no recovery time. Comparing revisions alone is not enough, because a restored
    /// backup can have a lower revision than the cluster that it replaces.
    fn seems_later_than(&self, other: &Self) -> bool {
        let other_ms = other
            .changed_wall_ms
            .max(other.restored_wall_ms.unwrap_or_default());
        let has_outlived = other.recovered_revision == 0 || self.changed_wall_ms >= other_ms;
        self.restored_wall_ms
            .is_some_and(|own_ms| own_ms > other_ms)
            || self.revision > other.revision && has_outlived
    }

    /// Returns true if the cluster `current` has replaced this summary's cluster. No server is then
    /// allowed to use the old data. A cluster is replaced in two cases:
    /// - A recovery created `current` as its successor.
    /// - `current` belongs to a new installation, which was created after the old data last
    ///   changed.
    pub fn is_replaced_by(&self, current: &Self) -> bool {
        let is_earlier_installation =
            !current.is_related_to(self) && self.changed_wall_ms < current.founded_wall_ms;
        current.supersedes(self) || self.revision > 0 && is_earlier_installation
    }

    /// Returns a copy of this summary in which the fields that change with every ledger write are
    /// zero. Two such copies are equal if the cluster, its members and the state of the data are
    /// the same.
    pub fn without_progress(&self) -> Self {
        Self {
            revision: 0,
            index: 0,
            changed_wall_ms: 0,
            ..self.clone()
        }
    }

    /// Returns true if the raft members whose data is in `folders` can elect a leader. Each folder
    /// stores its own list of voters. An election needs both of these conditions:
    /// - The members form a majority of the voters in this summary.
    /// - At least one member can win according to its own list. That list must name the member as a
    ///   voter, and the members must form a majority of the list. This condition can fail if a disk
    ///   was restored to an older state.
    pub fn can_elect(&self, folders: &[&Self]) -> bool {
        let is_present = |id| folders.iter().any(|folder| folder.member_id == id);
        let can_win = |own: &&Self| own.has_voter(own) && own.has_majority(is_present);
        self.has_majority(is_present) && folders.iter().any(can_win)
    }

    /// Returns true if `other` describes the data of a member that this summary lists as a voter.
    pub fn has_voter(&self, other: &Self) -> bool {
        let mut voters = self.voters.iter().chain(&self.voters_outgoing);
        self.cluster_id == other.cluster_id && voters.any(|id| *id == other.member_id)
    }

    /// Returns true if `other` describes the data of a member that this summary lists as a voter or
    /// learner.
    pub fn has_member(&self, other: &Self) -> bool {
        self.has_voter(other)
            || self.cluster_id == other.cluster_id && self.learners.contains(&other.member_id)
    }

    /// Returns true if the voters for which `is_available` returns true are enough to elect a
    /// leader.
    pub fn has_majority(&self, is_available: impl Fn(u64) -> bool) -> bool {
        let is_majority =
            |ids: &[u64]| ids.iter().filter(|id| is_available(**id)).count() * 2 > ids.len();
        is_majority(&self.voters)
            && (self.voters_outgoing.is_empty() || is_majority(&self.voters_outgoing))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster_id.escape_debug();
        write!(f, "cluster {cluster} at revision {}", self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a restored backup replaces a rebuilt cluster with a higher revision, whichever release wrote the summaries.
    #[test]
    fn the_later_recovery_wins() {
        let cluster = |id: &str, revision, restored_ms: u64, is_time_known: bool| Summary {
            cluster_id: id.into(),
            first_cluster_id: "first".into(),
            recovered_revision: revision,
            revision,
            restored_wall_ms: is_time_known.then_some(restored_ms),
            changed_wall_ms: restored_ms + 5,
            ..Summary::default()
        };
        for [is_rebuilt_new, is_restored_new] in
            [[true, true], [true, false], [false, true], [false, false]]
        {
            let rebuilt = cluster("rebuilt", 900, 10, is_rebuilt_new);
            let restored = cluster("restored", 500, 20, is_restored_new);
            assert!(!rebuilt.supersedes(&restored));
            assert_eq!(restored.supersedes(&rebuilt), is_restored_new);
        }
    }
}
