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
    if request.at_wall_ms == 0 && answer.state() == v1::AddressState::Free {
        add_waiting_claim(service, &mut answer).await?;
    }
    if request.at_wall_ms == 0 {
        add_current_user(service, &mut answer).await;
    }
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

/// Shows a free address as held if a claim waits for it, because no other pod or claim can get it.
async fn add_waiting_claim(
    service: &AdminService,
    answer: &mut v1::WhoHasResponse,
) -> Result<(), Failure> {
    let address = answer.address.parse().ok();
    let waiting = service
        .backend
        .reads
        .read_stale(move |ledger, _| ledger.earmark(address?)?.awaited_by.clone());
    if let Some(claim) = waiting.await? {
        answer.set_state(v1::AddressState::Held);
        answer.claim = claim.to_string();
    }
    Ok(())
}

/// Replaces the recorded reason for withholding an address with what the audit knows now. The user
/// may have changed since, and releases up to 0.9.0 recorded no reason. A warm address is included,
/// because it is not marked as foreign until its node's agent has returned it.
async fn add_current_user(service: &AdminService, answer: &mut v1::WhoHasResponse) {
    if [v1::AddressState::Foreign, v1::AddressState::Idle].contains(&answer.state())
        && let Ok(address) = answer.address.parse()
        && let Some(reason) = service.backend.auditor.withheld_reason(&[address]).await
    {
        answer.withheld_reason = reason;
    }
}
