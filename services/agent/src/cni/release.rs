//! Handles DEL. The release is either sent to the servers immediately, or queued on disk and sent
//! later. The DEL succeeds only after one of the two has happened.

use berth_proto::v1::{AttachmentKey, Refusal, RefusalCode, ReleaseRequest, ReleaseResponse};
use tokio::task::spawn_blocking;
use tracing::info;

use super::call::Call;
use crate::delivery::{self, Delivery};
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::pods::record::{Allocation, Key};
use crate::pods::sandbox::Sandbox;
use crate::refusal::{from_link_error, refusal};
use crate::session::Session;
use crate::session::outbox::{Error, Pending};

/// Handles a DEL. Cancels any running ADD for the interface, removes the interface, and then
/// releases its addresses.
pub(super) async fn run(
    call: Call,
    key: Key,
    mut request: ReleaseRequest,
) -> Result<ReleaseResponse, Box<Refusal>> {
    // Cancel any ADD that is still running for this interface, so that it cannot finish after this
    // DEL.
    call.pods.in_flight.end(&key);
    if let Some(flows) = call.flows {
        flows.read_before_del(&call.kernel.links, &key).await;
    }
    // Remove the interface before releasing its addresses, so that two pods never have the same
    // address.
    call.kernel
        .links
        .detach(&key, request.invoked_at_ms)
        .await
        .map_err(from_link_error)?;
    request.node.clone_from(&call.session.identity.node);
    request.boot_id.clone_from(&call.session.identity.boot_id);
    let mut all = ReleaseResponse::default();
    let matching_keys = call.pods.attachments().matching(&key);
    for key in matching_keys {
        request.attachment = Some(AttachmentKey::from(&key));
        let response = release_attachment(&call, key, request.clone()).await?;
        all.revision = all.revision.max(response.revision);
        all.released |= response.released;
    }
    if !all.released {
        info!(
            container = key.container_id,
            interface = key.interface,
            "received a DEL for a container that has no address; nothing to release"
        );
    }
    Ok(all)
}

/// Releases one attachment's addresses, either directly with the servers or through the queue, and
/// updates the agent's records.
pub(super) async fn release_attachment(
    call: &Call,
    key: Key,
    request: ReleaseRequest,
) -> Result<ReleaseResponse, Box<Refusal>> {
    let known = call.pods.attachments().get(&key).cloned();
    if let Some(known) = &known {
        // Withdraw the addresses' announcements before another pod can get them.
        call.announcer.refresh(&known.addresses).await;
    }
    let invoked_at_ms = request.invoked_at_ms;
    let pending = Pending {
        release: Some(request),
        traceparent: call.traceparent.clone(),
        ..pending_with_static_addresses(known, &call.sandbox)
    };
    let response = match try_send_release(call.session, &key, &pending).await {
        Some(response) => response,
        None => queue_release(call.session, pending).await?,
    };
    apply_release(call.session, call.pods, call.kernel, &key, invoked_at_ms);
    Ok(response)
}

/// Updates the agent's records after a DEL was sent or queued, and blocks the pod's static address
/// by closing its fence. Does nothing if the allocation comes from an ADD that started after the
/// DEL (`invoked_at_ms`).
pub(super) fn apply_release(
    session: &Session,
    pods: &Pods,
    kernel: &'static Kernel,
    key: &Key,
    invoked_at_ms: u64,
) {
    let Some(freed) = pods.update(|all| all.release(key, invoked_at_ms)) else {
        return;
    };
    // Mark the addresses as recently changed. The servers may already have sent a list of this
    // node's warm (pre-allocated) addresses that does not reflect this DEL.
    session
        .warm_pool
        .touch(freed.iter().map(ToString::to_string));
    let key = key.clone();
    // Do not wait for the fence to close, because it would soon expire by itself anyway.
    spawn_blocking(move || kernel.close_fence(&key));
}

/// Creates the queue entry for a DEL. If the pod has static addresses, the entry lists them and the
/// pod's sandbox, so that the agent can verify that they are gone.
///
/// Otherwise the entry is empty. Only a static address can have another pod waiting to take it
/// over.
fn pending_with_static_addresses(known: Option<Allocation>, netns_path: &str) -> Pending {
    let Some(known) = known.filter(|known| !known.claim.is_empty()) else {
        return Pending::default();
    };
    Pending {
        sandbox: known.sandbox.or_else(|| Sandbox::at(netns_path).ok()),
        addresses: known.addresses.iter().map(ToString::to_string).collect(),
        ..Pending::default()
    }
}

/// Tries to send the release to the servers now. Returns `None` if the caller must queue it in the
/// outbox instead, because:
/// - the servers are unavailable,
/// - earlier requests for this attachment are still queued, or
/// - the pod's interface still has its static addresses (some plugins remove the interface only
///   after we reply to the DEL).
async fn try_send_release(
    session: &Session,
    key: &Key,
    pending: &Pending,
) -> Option<ReleaseResponse> {
    let troubled = session.state.borrow().last_error().is_some();
    if troubled || session.outbox.has(key) {
        return None;
    }
    let addresses_gone = delivery::are_addresses_gone(pending).await;
    if addresses_gone == Some(false) {
        return None;
    }
    match delivery::send_release(session, pending, addresses_gone == Some(true)).await {
        Delivery::Accepted(response) => Some(response),
        // Report success even though the servers refused, because the runtime would otherwise
        // repeat the DEL forever.
        Delivery::Refused(refusal) => {
            delivery::log_refusal(pending, &refusal);
            Some(ReleaseResponse::default())
        }
        Delivery::RetryLater(_) => None,
    }
}

async fn queue_release(
    session: &'static Session,
    pending: Pending,
) -> Result<ReleaseResponse, Box<Refusal>> {
    let written = spawn_blocking(move || session.outbox.push(pending)).await;
    match written {
        Ok(Ok(())) => Ok(ReleaseResponse {
            // Only the servers know the revision, and the release is still queued for them.
            revision: 0,
            released: true,
        }),
        Ok(Err(error @ Error::Full)) => Err(refusal(RefusalCode::Busy, error.to_string())),
        Ok(Err(error)) => Err(refusal(RefusalCode::Unavailable, error.to_string())),
        Err(panic) => Err(refusal(RefusalCode::Unavailable, panic.to_string())),
    }
}
