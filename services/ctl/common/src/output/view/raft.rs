//! Displays the servers' Raft state, as reported by each server and by the leader.

use berth_proto::v1;
use serde::Serialize;

use super::yes_or_no;
use crate::error::Error;
use crate::output::Document;
use crate::output::table;

/// The result of `berthctl raft status`: each server's report about itself, and the leader's view
/// of all members.
#[derive(Debug, Serialize)]
pub struct RaftStatus {
    /// The cluster's ID, as recorded in the ledger.
    pub cluster_id: String,
    /// The leader's member ID, or `None` if there is no leader.
    pub leader_id: Option<u64>,
    /// The leader's client endpoint, or `None` if there is no leader or its endpoint is unknown.
    pub leader_endpoint: Option<String>,
    /// The highest Raft term that any server reported.
    pub term: u64,
    /// The cluster's members according to the leader, or according to another server if the leader
    /// did not answer.
    pub members: Vec<Member>,
    /// The status of each server that answered.
    pub replicas: Vec<Replica>,
    /// The endpoints that did not answer, each with the error.
    pub unreachable: Vec<Unreachable>,
}

/// A member of the Raft cluster, as seen by one server.
#[derive(Debug, Serialize)]
pub struct Member {
    #[serde(flatten)]
    pub said: v1::Member,
    /// The highest log index that the member is known to have. Only the leader tracks this index,
    /// so it is `None` in another server's view. In JSON, this field replaces the field of the same
    /// name in `said`.
    pub matched_index: Option<u64>,
    /// Whether the member has responded to the leader recently. `None` unless this is the leader's
    /// view.
    pub recently_active: Option<bool>,
}

/// One server's own view of the Raft cluster.
#[derive(Debug, Serialize)]
pub struct Replica {
    pub endpoint: String,
    #[serde(flatten)]
    pub view: v1::ClusterStatusResponse,
    /// The members as this server sees them. This overrides the field of the same name in the
    /// flattened message.
    pub members: Vec<Member>,
}

/// An endpoint that did not answer the status request.
#[derive(Debug, Serialize)]
pub struct Unreachable {
    pub endpoint: String,
    /// The error message for this endpoint.
    pub why: String,
}

fn is_leader(view: &v1::ClusterStatusResponse) -> bool {
    view.leader_id != 0 && view.leader_id == view.member_id
}

fn members(view: &v1::ClusterStatusResponse) -> Vec<Member> {
    let member = |reported: &v1::Member| Member {
        matched_index: is_leader(view).then_some(reported.matched_index),
        recently_active: is_leader(view).then_some(reported.recently_active),
        said: reported.clone(),
    };
    view.members.iter().map(member).collect()
}

// === impl RaftStatus ===

impl RaftStatus {
    /// Combines the servers' answers. The answer with the highest Raft term determines the leader.
    pub fn new(
        views: Vec<(String, v1::ClusterStatusResponse)>,
        unreachable: Vec<(String, Error)>,
    ) -> Self {
        let rank =
            |view: &v1::ClusterStatusResponse| (view.term, view.leader_id != 0, is_leader(view));
        let newest = views
            .iter()
            .map(|(_, view)| view)
            .max_by_key(|view| rank(view))
            .cloned()
            .unwrap_or_default();
        let leader_id = Some(newest.leader_id).filter(|id| *id != 0);
        let leader = { newest.members.iter() }.find(|member| Some(member.id) == leader_id);
        let endpoint = leader.map(|member| member.client_endpoint.clone());
        let replicas = views.into_iter().map(|(endpoint, view)| Replica {
            endpoint,
            members: members(&view),
            view,
        });
        let unreachable = unreachable
            .into_iter()
            .map(|(endpoint, error)| Unreachable {
                endpoint,
                why: error.to_full_message(),
            });
        Self {
            leader_id,
            leader_endpoint: endpoint.filter(|endpoint| !endpoint.is_empty()),
            term: newest.term,
            members: members(&newest),
            cluster_id: newest.cluster_id,
            replicas: replicas.collect(),
            unreachable: unreachable.collect(),
        }
    }

    fn members_text(&self) -> String {
        let rows = self.members.iter().map(|member| {
            let said = &member.said;
            let role = if self.leader_id == Some(said.id) {
                "leader"
            } else {
                &said.role
            };
            let matched = member.matched_index.map(|index| index.to_string());
            vec![
                said.id.to_string(),
                said.name.clone(),
                role.to_owned(),
                said.client_endpoint.clone(),
                said.peer_endpoint.clone(),
                matched.unwrap_or_default(),
                member.recently_active.map(yes_or_no).unwrap_or_default(),
            ]
        });
        let header = [
            "ID", "NAME", "ROLE", "CLIENTS", "PEERS", "MATCHED", "ACTIVE",
        ];
        table::columns(&header, rows)
    }

    fn replicas_text(&self) -> String {
        let rows = self.replicas.iter().map(|replica| {
            let Replica { endpoint, view, .. } = replica;
            vec![
                endpoint.clone(),
                view.member_id.to_string(),
                view.role.clone(),
                view.term.to_string(),
                format!("{}..{}", view.first_index, view.commit_index),
                view.applied_index.to_string(),
                view.snapshot_index.to_string(),
                view.revision.to_string(),
                view.history_through_revision.to_string(),
                view.version.clone(),
            ]
        });
        let header = [
            "ASKED", "ID", "ROLE", "TERM", "LOG", "APPLIED", "SNAPSHOT", "REVISION", "HISTORY",
            "VERSION",
        ];
        table::columns(&header, rows)
    }
}

impl Document for RaftStatus {
    fn text(&self) -> String {
        let leader = self
            .leader_id
            .map_or("none".to_owned(), |id| id.to_string());
        let head = format!(
            "cluster {}, leader {leader}, term {}",
            self.cluster_id, self.term
        );
        let mut parts = vec![head, self.members_text(), self.replicas_text()];
        parts.extend(
            self.unreachable
                .iter()
                .map(|server| format!("{} did not answer: {}", server.endpoint, server.why)),
        );
        parts.join("\n\n")
    }
}

impl Document for v1::TransferLeadershipResponse {
    fn text(&self) -> String {
        format!("member {} is now the leader", self.leader_id)
    }
}
