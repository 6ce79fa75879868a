//! The description of one server's data. It is stored as JSON, so a field keeps its name.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A point of a ledger, with the members at that point. A backup or a copy has no members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub cluster_id: String,
    /// The cluster's id before all recoveries. Empty = unknown.
    pub first_cluster_id: String,
    /// Tells installations with one first id apart. 0 = unknown.
    pub founded_wall_ms: u64,
    /// The revision of the last recovery. 0 = there was none.
    pub recovered_revision: u64,
    /// A recovery makes the revision jump ahead, so it also orders the clusters of one installation.
    pub revision: u64,
    /// The last applied entry of the log. A change of the voters raises it, but not the revision.
    pub index: u64,
    pub changed_wall_ms: u64,
    pub has_whole_history: bool,
    pub member_id: u64,
    /// The name of the server that last ran on these data.
    pub server: String,
    pub voters: Vec<u64>,
    /// The former voters, while a change needs a majority of both sets.
    pub voters_outgoing: Vec<u64>,
    pub learners: Vec<u64>,
}

impl Summary {
    /// Whether both descend from one installation.
    pub fn is_related_to(&self, other: &Self) -> bool {
        let founded = [self.founded_wall_ms, other.founded_wall_ms];
        !self.first_cluster_id.is_empty()
            && self.first_cluster_id == other.first_cluster_id
            && (founded[0] == founded[1] || founded.contains(&0))
    }

    /// Whether a recovery has put this cluster in the place of the other one.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.is_related_to(other)
            && self.cluster_id != other.cluster_id
            && self.revision > other.revision
    }

    /// Whether the other data belong to a voter of this membership.
    pub fn has_voter(&self, other: &Self) -> bool {
        let mut voters = self.voters.iter().chain(&self.voters_outgoing);
        self.cluster_id == other.cluster_id && voters.any(|id| *id == other.member_id)
    }

    /// Whether the other data belong to a voter or a learner of this membership.
    pub fn has_member(&self, other: &Self) -> bool {
        self.has_voter(other)
            || self.cluster_id == other.cluster_id && self.learners.contains(&other.member_id)
    }

    /// Whether the members that pass the test could elect a leader.
    pub fn has_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
        let is_majority =
            |ids: &[u64]| ids.iter().filter(|id| counts(**id)).count() * 2 > ids.len();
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
