//! Handles the admin call that raises the cluster version.

use super::AdminService;
use berth_domain::command::{Command, SetClusterVersion};
use berth_domain::version::ClusterVersion;
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetClusterVersionRequest,
) -> Result<v1::SetClusterVersionResponse, Failure> {
    let change = decode::change(request.change)?;
    if request.to == 0 {
        return Err(decode::invalid("to", "must be a cluster version of 1 or higher").into());
    }
    let to = ClusterVersion(request.to);
    let proposal = change.proposal(caller, Command::SetClusterVersion(SetClusterVersion { to }));
    let revision = berthd_leader::upgrade::raise_now(&service.backend, proposal, to).await?;
    Ok(v1::SetClusterVersionResponse {
        version: request.to,
        revision: revision.0,
    })
}
