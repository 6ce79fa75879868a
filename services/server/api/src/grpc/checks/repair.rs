//! Handles the call that applies one repair to the ledger.

use super::repair_commands;
use crate::grpc::decode;
use crate::grpc::principal::Caller;
use berth_proto::v1;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;

pub(super) async fn repair(
    backend: &Backend,
    caller: &Caller,
    request: v1::RepairRequest,
) -> Result<v1::RepairResponse, Failure> {
    let change = decode::change(request.change)?;
    let proposal = change.proposal(caller, repair_commands::command(request.mending)?);
    let answer = backend.admission.propose(proposal).await?;
    answer.result?;
    Ok(v1::RepairResponse {
        revision: answer.revision.0,
    })
}
