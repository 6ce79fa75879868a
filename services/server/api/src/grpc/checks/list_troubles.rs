//! Lists the findings (detected problems) that the operator publishes as Kubernetes events. Before
//! release 0.5.0, `berthctl check` also based its result on this list.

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

/// The user agent prefixes of the releases whose clients do not support severities for findings.
const OLD_CLIENTS: [&str; 4] = ["berth/0.1.", "berth/0.2.", "berth/0.3.", "berth/0.4."];
/// The findings that `berthctl check` in old releases already gets through other calls. They must
/// not be listed here too, or they would appear twice. The same is true for problems reported by
/// agents.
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
    // A request with a cluster comes from the operator, for which a recent result is enough.
    // `berthctl check` names no cluster, and needs a fresh one.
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

/// Adapts a finding for an old release of `berthctl check`, or returns `None` to omit it.
///
/// Those releases only fail for reasons that they know, and they print only the message. So every
/// unacknowledged error is sent with the reason `Relabelled`, which they know.
fn for_old_check(finding: Finding) -> Option<Finding> {
    let is_open_error = finding.severity() == Severity::Error && finding.acknowledgement.is_none();
    let is_found = finding.is_from_agent || FOUND_BY_OLD_CHECK.contains(&finding.reason);
    (is_open_error && !is_found).then_some(Finding {
        reason: Reason::Relabelled,
        ..finding
    })
}
