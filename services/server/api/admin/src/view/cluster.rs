//! Converts this replica's view of the raft cluster and its members to API messages.

use berth_domain::Ledger;
use berth_domain::id::MemberId;
use berth_domain::row::Member;
use berth_domain::version::supported_versions;
use berth_proto::v1;
use berth_proto::v1::{MemberRole, RaftRole};
use berth_raft::status::{RoleKind, Status};
use berthd_api::peer::Vitals;
use berthd_replica::codec::hex;
use std::sync::Arc;

pub(crate) fn cluster(ledger: &Ledger, status: &Status) -> v1::ClusterStatusResponse {
    let learners = &status.membership.learners;
    let ids = status.membership.voters.iter().chain(learners);
    v1::ClusterStatusResponse {
        cluster_id: ledger.cluster().to_string(),
        member_id: status.member,
        leader_id: status.role.leader.unwrap_or_default(),
        term: status.role.term,
        commit_index: status.commit,
        applied_index: status.applied,
        revision: ledger.revision().0,
        members: ids.map(|id| member(ledger, status, *id)).collect(),
        role: role(status, learners).into(),
        snapshot_index: status
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.index),
        first_index: status.first_index,
        history_through_revision: 0,
        version: String::new(),
        chain_head: hex(&ledger.chain().0),
        ledger_time_ms: ledger.ledger_time_ms(),
        cluster_version: ledger.version().0,
        lowest_version: supported_versions().lowest.0,
        highest_version: supported_versions().highest.0,
        member_versions: Vec::new(),
        version_waits_for: String::new(),
        changing: !status.membership.voters_outgoing.is_empty(),
    }
}

fn role(status: &Status, learners: &[u64]) -> RaftRole {
    match status.role.kind {
        RoleKind::Leader if status.role.ready => RaftRole::Leader,
        RoleKind::Leader => RaftRole::LeaderNotReady,
        RoleKind::Candidate => RaftRole::Candidate,
        RoleKind::Follower if learners.contains(&status.member) => RaftRole::Learner,
        RoleKind::Follower => RaftRole::Follower,
    }
}

fn member(ledger: &Ledger, status: &Status, id: u64) -> v1::Member {
    let row = ledger.member(MemberId(id)).map(|row| &**row);
    encode_member(row, status, id, None)
}

/// Lists the raft voters and learners, followed by the members that are only registered in the
/// ledger. Those are about to join raft, or about to be removed.
pub(crate) fn members(
    rows: &[Arc<Member>],
    status: &Status,
    vitals: impl Fn(MemberId) -> Option<Vitals>,
) -> Vec<v1::Member> {
    let parts = &status.membership;
    let voters = parts.voters.iter().chain(&parts.learners).copied();
    let rest = rows
        .iter()
        .map(|row| row.id.0)
        .filter(|id| !parts.voters.contains(id) && !parts.learners.contains(id));
    let row = |id| rows.iter().find(|row| row.id.0 == id).map(|row| &**row);
    voters
        .chain(rest)
        .map(|id| encode_member(row(id), status, id, vitals(MemberId(id))))
        .collect()
}

fn encode_member(
    row: Option<&Member>,
    status: &Status,
    id: u64,
    vitals: Option<Vitals>,
) -> v1::Member {
    let seen = status.members.iter().find(|seen| seen.member == id);
    let role = match (
        status.membership.voters.contains(&id),
        status.membership.learners.contains(&id),
    ) {
        (true, _) => MemberRole::Voter,
        (_, true) => MemberRole::Learner,
        _ => MemberRole::Registered,
    };
    let vitals = vitals.unwrap_or_default();
    let text = |field: fn(&Member) -> &str| row.map(field).unwrap_or_default().to_owned();
    v1::Member {
        id,
        name: text(|row| row.name.as_str()),
        client_endpoint: text(|row| row.client_endpoint.as_str()),
        peer_endpoint: text(|row| row.peer_endpoint.as_str()),
        role: role.into(),
        matched_index: seen.map_or(0, |seen| seen.matched),
        recently_active: seen.is_some_and(|seen| seen.recent_active),
        stays_learner: row.is_some_and(|row| row.stays_learner),
        sync_micros: vitals.sync_micros,
        history_revision: vitals.history.0,
    }
}
