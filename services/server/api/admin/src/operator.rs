//! Handles the admin call that stops pods from waiting for an absent operator.

use super::AdminService;
use berth_domain::command::Command;
use berth_domain::id::ClusterName;
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn dismiss(
    service: &AdminService,
    caller: &Caller,
    request: v1::DismissOperatorRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = decode::cluster_or_default(&request.cluster);
    let cluster = decode::name("cluster", name, ClusterName::new)?;
    // This read also confirms that this replica is the leader, which has the reports.
    let (version, revision) = service
        .read_ledger(false, |ledger| (ledger.version(), ledger.revision().0))
        .await?;
    let command = Command::SetReporter(service.backend.reads.facts().dismiss(&cluster)?);
    // During an upgrade, the ledger may not be able to store the dismissal yet. Pods must start
    // anyway, so the dismissal then applies only in this leader's memory.
    if version < command.min_version() {
        return Ok(v1::DeleteResponse { revision });
    }
    service.propose_for_revision(caller, change, command).await
}
