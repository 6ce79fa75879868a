//! Handles the CNI command STATUS, which reports whether an ADD could be served now (CNI spec 1.1).
//! If the servers have no leader, the node is still ready as long as it has warm (pre-allocated)
//! addresses.
//!
//! Berth's installer also calls STATUS before it replaces another network plugin. That call runs
//! the stricter checks in [`preflight`].

use berth_proto::v1::{Refusal, StatusRequest, StatusResponse};
use tokio::task::spawn_blocking;

use super::allocate;
use super::call::Call;
use crate::features::{Parts, preflight};
use crate::refusal::from_client_error;

pub(super) async fn run(
    call: Call,
    parts: &'static Parts,
    mut request: StatusRequest,
) -> Result<StatusResponse, Box<Refusal>> {
    if let Some(problem) = request.network_problem {
        parts
            .network_problem
            .send_if_modified(|known| std::mem::replace(known, problem.clone()) != problem);
        return Ok(StatusResponse::default());
    }
    let is_opening = call.session.state.borrow().last_error().is_none();
    if is_opening {
        // If no attempt has failed yet, the agent may have only just started. Wait for its session,
        // which normally opens within milliseconds.
        call.session.epoch_by(call.deadline).await;
    }
    let warm = call.session.warm_pool.len();
    if call.session.is_leader_unreachable() && warm > 0 && request.displacement.is_none() {
        return Ok(StatusResponse {
            ready: true,
            reason: format!(
                "the leader is unreachable; new pods get this node's warm addresses ({warm} left)"
            ),
            ..StatusResponse::default()
        });
    }
    if !call.session.is_open() {
        return Ok(StatusResponse {
            reason: allocate::no_session(call.session).message,
            ..StatusResponse::default()
        });
    }
    request.node.clone_from(&call.session.identity.node);
    let plan = request.displacement.clone();
    let mut status = call
        .client
        .status(request)
        .await
        .map_err(from_client_error)?;
    if let (Some(plan), Some(checks)) = (plan, status.preflight.take()) {
        let found = spawn_blocking(move || preflight::obstacle(parts, &plan, &checks)).await;
        if let Some(reason) = found.unwrap_or_else(|error| Some(error.to_string())) {
            status.ready = false;
            status.exhausted = false;
            status.reason = reason;
        }
    }
    Ok(status)
}
