//! Lists the findings that become Kubernetes events. Before 0.5.0, `berthctl check` took its verdict from this list too.

use crate::grpc::decode::optional_name;
use berth_conventions::reason::{Reason, Severity};
use berth_domain::id::ClusterName;
use berth_proto::v1;
use berthd_diagnostics::finding::Finding;
use berthd_diagnostics::leader::{Freshness, LeaderFindings};
use berthd_diagnostics::lists;
use berthd_diagnostics::usage::warnings;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use tonic::metadata::MetadataMap;

/// The user agents of the releases that know no severities.
const OLD_CLIENTS: [&str; 4] = ["berth/0.1.", "berth/0.2.", "berth/0.3.", "berth/0.4."];
/// Their `check` finds these by other calls, as it does the agents' problems.
const FOUND_BY_OLD_CHECK: &[Reason] = &[
    Reason::AddressMissing,
    Reason::ExtraAddress,
    Reason::DuplicateNodeName,
    Reason::GatewayTaken,
    Reason::NoStaticAddress,
    Reason::UnknownAnnotation,
    Reason::Recovering,
];

pub(super) fn is_old_client(headers: &MetadataMap) -> bool {
    let agent = headers
        .get("user-agent")
        .and_then(|value| value.to_str().ok());
    agent.is_some_and(|agent| OLD_CLIENTS.iter().any(|old| agent.starts_with(old)))
}

pub(super) async fn list(
    backend: &Backend,
    findings: &LeaderFindings,
    request: v1::ListTroublesRequest,
    is_old_client: bool,
) -> Result<v1::ListTroublesResponse, Failure> {
    let cluster = optional_name("cluster", &request.cluster, ClusterName::new)?;
    // The operator names its cluster, and a check does not.
    let freshness = if cluster.is_some() {
        Freshness::Recent
    } else {
        Freshness::Fresh
    };
    let all = findings.get(freshness).await?;
    let mut found = all.of_objects;
    let mut pending = None;
    if let Some(cluster) = cluster {
        found.retain(|one| ["", cluster.as_str()].contains(&one.subject.cluster.as_str()));
    } else {
        pending = all.reports_pending;
        if is_old_client {
            found.extend(warnings::list(backend, &Vec::new(), Vec::new()).await?);
            found.extend(all.of_holders);
            found = found.into_iter().filter_map(for_old_check).collect();
        }
    }
    let events = blocking(move || Ok(lists::first_events(&found))).await?;
    Ok(v1::ListTroublesResponse {
        troubles: events.into_iter().chain(pending).map(Into::into).collect(),
        not_compared: all.not_compared,
    })
}

/// An old `check` fails only for reasons that it knows, and prints only their messages. So it gets every error under such a reason.
fn for_old_check(finding: Finding) -> Option<Finding> {
    let is_open_error = finding.severity() == Severity::Error && finding.acknowledgement.is_none();
    let is_found = finding.is_from_agent || FOUND_BY_OLD_CHECK.contains(&finding.reason);
    (is_open_error && !is_found).then_some(Finding {
        reason: Reason::Relabelled,
        ..finding
    })
}
