//! Lists the findings (detected problems) that the operator publishes as Kubernetes events.

use crate::grpc::decode::optional_name;
use berth_domain::id::ClusterName;
use berth_proto::v1;
use berthd_diagnostics::leader::{Freshness, LeaderFindings};
use berthd_diagnostics::lists;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;

pub(super) async fn list(
    findings: &LeaderFindings,
    request: v1::ListTroublesRequest,
) -> Result<v1::ListTroublesResponse, Failure> {
    let cluster = optional_name("cluster", &request.cluster, ClusterName::new)?;
    // A request with a cluster comes from the operator, for which a recent result is enough.
    // Other callers get a fresh one.
    let freshness = if cluster.is_some() {
        Freshness::Recent
    } else {
        Freshness::Fresh
    };
    let all = findings.get(freshness).await?;
    let mut found = all.of_objects;
    let mut pending = None;
    if let Some(cluster) = cluster {
        found.retain(|finding| ["", cluster.as_str()].contains(&finding.subject.cluster.as_str()));
    } else {
        pending = all.reports_pending;
    }
    let events = blocking(move || Ok(lists::first_events(&found))).await?;
    Ok(v1::ListTroublesResponse {
        troubles: events.into_iter().chain(pending).map(Into::into).collect(),
        not_compared: all.not_compared,
    })
}
