//! Implements `berthctl status`, which summarizes the cluster's health.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::status::Overview;
use berthctl_common::session::{PAGE_SIZE, Session};

const EXAMPLES: &str = "\
Examples:
  berthctl status
  berthctl status --watch
  berthctl status -o json | jq .warnings
  berthctl status -o json | jq -r '.beside[].pods_to_restart[]'

The exit status is 0 if nothing needs attention, and 1 otherwise. `berthctl check` is more thorough: it compares all replicas.";

/// Show the cluster's health on one screen: servers, nodes, subnets and warnings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Status {}

impl Status {
    /// Fetches the cluster's status from the leader. If that fails, falls back to the possibly
    /// stale data of any server.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let cluster = session.client().cluster_status(Default::default()).await?;
        if cluster.leader_id != 0
            && let Ok(overview) = overview(session, &cluster, false).await
        {
            return Ok(Box::new(overview));
        }
        Ok(Box::new(overview(session, &cluster, true).await?))
    }
}

async fn overview(
    session: &Session,
    cluster: &v1::ClusterStatusResponse,
    stale: bool,
) -> Result<Overview, Error> {
    let client = session.client();
    let warnings = client
        .list_warnings(v1::ListWarningsRequest { stale })
        .await?;
    let members = client
        .list_members(v1::ListMembersRequest { stale })
        .await?;
    let forecasts = v1::ListForecastsRequest {
        stale,
        ..Default::default()
    };
    let subnets = client.list_forecasts(forecasts).await?.forecasts;
    let leader = members
        .members
        .iter()
        .find(|member| member.id == members.leader_id && !stale);
    let (nodes, allocations) = nodes(session, stale).await?;
    Ok(Overview {
        is_all_right: !stale && !subnets.is_empty() && warnings.warnings.is_empty(),
        leader: leader.map(|member| member.name.clone()),
        servers: members
            .members
            .iter()
            .map(|member| member.name.clone())
            .collect(),
        voters: members
            .members
            .iter()
            .filter(|member| member.role() == v1::MemberRole::Voter)
            .count(),
        version: cluster.version.clone(),
        cluster_version: cluster.cluster_version,
        nodes,
        allocations,
        subnets,
        warnings: warnings.warnings,
        acknowledged: warnings.acknowledged,
        beside: warnings.beside,
        chosen_values: warnings.chosen_values,
    })
}

/// Returns the number of nodes, and the total number of their allocations.
async fn nodes(session: &Session, stale: bool) -> Result<(usize, u64), Error> {
    let request = v1::ListNodesRequest {
        page_size: PAGE_SIZE,
        page_token: String::new(),
        stale,
    };
    let nodes = session.client().list_all(request).await?.items;
    let allocations = nodes.iter().map(|node| u64::from(node.allocations)).sum();
    Ok((nodes.len(), allocations))
}
