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
    /// The ledger's revision, which grows with each change. A disaster recovery creates a new
    /// cluster and makes the revision jump ahead. So, of two clusters of one installation, the
    /// later one has the higher revision.
    pub revision: u64,
    /// The index of the last applied raft log entry. A membership change increases the index but
    /// not the revision.
    pub index: u64,
    pub changed_wall_ms: u64,
    pub has_whole_history: bool,
    pub member_id: u64,
    /// The name of the server that last ran on this data.
    pub server: String,
    pub voters: Vec<u64>,
    /// The previous set of voters while a membership change is in progress (raft's joint
    /// consensus). During such a change, an election needs a majority of both sets.
    pub voters_outgoing: Vec<u64>,
    pub learners: Vec<u64>,
}

impl Summary {
    /// Returns true if both summaries descend from the same installation.
    pub fn is_related_to(&self, other: &Self) -> bool {
        let founded = [self.founded_wall_ms, other.founded_wall_ms];
        !self.first_cluster_id.is_empty()
            && self.first_cluster_id == other.first_cluster_id
            && (founded[0] == founded[1] || founded.contains(&0))
    }

    /// Returns true if this cluster has replaced the cluster of `other` through a recovery.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.is_related_to(other)
            && self.cluster_id != other.cluster_id
            && self.revision > other.revision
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
