//! Summarizes a member's data, so that the possible sources for a recovery can be compared.

use berth_disks::Summary;
use berth_domain::Ledger;
use berth_domain::id::MemberId;
use berth_raft::log_store::Membership;

/// Builds the summary of a member's data from its ledger and membership. The fields that come from
/// the raft log and the history are left at their defaults.
pub fn summary_of(ledger: &Ledger, member_id: u64, membership: &Membership) -> Summary {
    let position = ledger.position();
    let member = ledger.member(MemberId(member_id));
    Summary {
        cluster_id: position.cluster.to_string(),
        first_cluster_id: position.first_cluster.to_string(),
        founded_wall_ms: position.founded_wall_ms,
        restored_wall_ms: Some(position.restored_wall_ms),
        recovered_revision: position.recovered.0,
        revision: position.revision.0,
        changed_wall_ms: ledger.wall_time_ms(),
        member_id,
        server: member.map(|row| row.name.to_string()).unwrap_or_default(),
        voters: membership.voters.clone(),
        voters_outgoing: membership.voters_outgoing.clone(),
        learners: membership.learners.clone(),
        ..Summary::default()
    }
}
