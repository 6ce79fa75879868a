//! Lists the findings that become Kubernetes events. Before 0.5.0, `berthctl check` took its verdict from this list too.

use crate::grpc::decode::optional_name;
use berth_domain::id::ClusterName;
use berth_proto::v1;
use berthd_diagnostics::finding::Finding;
use berthd_diagnostics::reason::{Reason, Severity};
use berthd_diagnostics::usage::warnings;
use berthd_diagnostics::{audit, lists, objects};
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_watch::network_policy::NetworkPolicies;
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
    policies: &NetworkPolicies,
    request: v1::ListTroublesRequest,
    is_old_client: bool,
) -> Result<v1::ListTroublesResponse, Failure> {
    let cluster = optional_name("cluster", &request.cluster, ClusterName::new)?;
    let mut found = objects::list(backend, policies, cluster.as_ref()).await?;
    let mut pending = None;
    // The operator names its cluster.
    if cluster.is_none() {
        pending = objects::reports_pending(backend).await?;
        if is_old_client {
            found.extend(warnings::list(backend, &Vec::new(), Vec::new()).await?);
            found = found.into_iter().filter_map(for_old_check).collect();
        }
    }
    let events = blocking(move || Ok(lists::first_events(&found))).await?;
    Ok(v1::ListTroublesResponse {
        troubles: events.into_iter().chain(pending).map(Into::into).collect(),
        not_compared: audit::not_compared(backend).await?,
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
