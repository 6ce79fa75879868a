//! Displays the cluster version, and the versions that each server supports.

use berth_proto::v1;
use serde::Serialize;

use crate::output::Document;
use crate::output::table;

/// The result of `berthctl version show`: the cluster version, and the range of versions that each
/// server supports.
#[derive(Debug, Serialize)]
pub struct Versions {
    /// The cluster version, which determines the format of the Raft log.
    pub cluster_version: u32,
    pub asked_member: u64,
    /// The leader's member ID, or `None` if there is no leader.
    pub leader_id: Option<u64>,
    /// The cluster's members, ordered by ID.
    pub members: Vec<Member>,
    /// The reason why the cluster version has not been raised yet. `None` if there is no higher
    /// version, or the server gave no reason.
    pub waits_for: Option<String>,
}

/// The cluster versions that one server supports.
#[derive(Debug, Serialize)]
pub struct Member {
    /// The server's Raft member ID.
    pub id: u64,
    /// The server's configured name.
    pub name: String,
    /// The oldest cluster version that the server supports, or `None` if it has not reported that
    /// yet.
    pub lowest: Option<u32>,
    /// The newest cluster version that the server supports, or `None` if it has not reported that
    /// yet.
    pub highest: Option<u32>,
}

// === impl Versions ===

impl From<v1::ClusterStatusResponse> for Versions {
    fn from(view: v1::ClusterStatusResponse) -> Self {
        let reported_versions = |id: u64| {
            let is_for_member = |versions: &&v1::MemberVersions| versions.member_id == id;
            let versions = view.member_versions.iter().find(is_for_member);
            versions.filter(|versions| versions.highest > 0)
        };
        let member = |member: &v1::Member| Member {
            id: member.id,
            name: member.name.clone(),
            lowest: reported_versions(member.id).map(|versions| versions.lowest),
            highest: reported_versions(member.id).map(|versions| versions.highest),
        };
        Self {
            cluster_version: view.cluster_version,
            asked_member: view.member_id,
            leader_id: Some(view.leader_id).filter(|id| *id != 0),
            members: view.members.iter().map(member).collect(),
            waits_for: Some(view.version_waits_for).filter(|why| !why.is_empty()),
        }
    }
}

impl Document for Versions {
    fn text(&self) -> String {
        let rows = self.members.iter().map(|member| {
            let applies = match (member.lowest, member.highest) {
                (Some(lowest), Some(highest)) if lowest == highest => lowest.to_string(),
                (Some(lowest), Some(highest)) => format!("{lowest} to {highest}"),
                _ => "not reported yet".to_owned(),
            };
            vec![member.id.to_string(), member.name.clone(), applies]
        });
        let mut parts = vec![
            format!("cluster version {}", self.cluster_version),
            table::columns(&["ID", "NAME", "SUPPORTED VERSIONS"], rows),
        ];
        parts.extend(self.waits_for.clone());
        parts.join("\n\n")
    }
}

impl Document for v1::SetClusterVersionResponse {
    fn text(&self) -> String {
        let version = self.version;
        let revision = self.revision;
        format!("the cluster version is {version} as of revision {revision}")
    }
}
