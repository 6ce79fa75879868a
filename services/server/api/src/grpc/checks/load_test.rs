//! Handles the call with which a load test checks the state of the cluster before it changes
//! anything.

use berth_proto::v1::GetLoadTestStatusResponse;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;

pub(super) async fn status(backend: &Backend) -> Result<GetLoadTestStatusResponse, Failure> {
    // Require the leader, because only the leader has the operators' reports.
    backend.reads.read(|_| ()).await?;
    let history = backend.reads.history();
    let deleted = history.floor().0.saturating_sub(1);
    Ok(GetLoadTestStatusResponse {
        reporting_clusters: backend.reads.facts().reporting_clusters(),
        history_events: history.through().0.saturating_sub(deleted),
        history_bytes: history.store.size_bytes(),
        history_limit_bytes: history.limit_bytes.unwrap_or(0),
    })
}
