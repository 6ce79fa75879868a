//! Handles `WhoHas`, which asks who had an address at a given time. The answer combines the
//! history, the nodes' flows and the pods of another network.

use super::{AdminService, flows, history, holdings, other_network};
use berth_proto::v1::{self, is_egress_claim};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn answer(
    service: &AdminService,
    caller: &Caller,
    request: v1::WhoHasRequest,
) -> Result<v1::WhoHasResponse, Failure> {
    let mut answer = history::state(service, &request).await?;
    holdings::add_possible_holders(service, &request, &mut answer).await?;
    // The address may be a source address that many pods share, because it belongs to a node or an
    // egress claim. If so, list those pods. A node's address is either outside all subnets, or has
    // the state excluded or foreign.
    let others = [
        v1::AddressState::Unspecified,
        v1::AddressState::Excluded,
        v1::AddressState::Foreign,
    ];
    if others.contains(&answer.state()) || is_egress_claim(&answer.claim) {
        answer.callers = flows::callers::at(service, caller, &request).await?;
    }
    if answer.vswitch.is_empty() && answer.callers.is_none() {
        answer.other_network =
            other_network::at(service, &answer.address, request.at_wall_ms).await?;
    }
    Ok(answer)
}
