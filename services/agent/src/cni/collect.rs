//! Handles GC, which releases all of this node's allocations in one network, except those that the
//! runtime lists as valid.

use berth_proto::v1::{CollectRequest, CollectResponse, Refusal};

use super::call::Call;
use crate::refusal::{from_client_error, from_link_error};

/// The time limit for a GC, whose request has no deadline of its own. The runtime does not start
/// pods while a GC is running.
pub(super) const DEADLINE_MS: u64 = 30_000;

pub(super) async fn run(
    call: Call,
    mut request: CollectRequest,
) -> Result<CollectResponse, Box<Refusal>> {
    let identity = &call.session.identity;
    request.node.clone_from(&identity.node);
    request.boot_id.clone_from(&identity.boot_id);
    // Determine the stale allocations before calling the servers, so that allocations made during
    // the call are kept.
    let stale = call.pods.attachments().stale(&request);
    let collect = request.clone();
    call.kernel
        .links
        .with(move |node| node.detach(|link| is_stale(&collect, link)))
        .await
        .map_err(from_link_error)?;
    let response = call
        .client
        .collect(request)
        .await
        .map_err(from_client_error)?;
    // End the stale allocations on this node too, which blocks their static addresses. A runtime
    // that has lost its state may have left a running pod out of its list. That pod must stop using
    // its static address, because another pod can now get it.
    call.kernel.end(call.pods, stale).await;
    Ok(response)
}

fn is_stale(collect: &CollectRequest, link: &berth_datapath::Request) -> bool {
    let is_valid = collect.valid.iter().any(|attachment| {
        attachment.container_id == link.owner.container_id
            && attachment.interface == link.owner.interface
    });
    link.network == collect.network && link.invoked_at_ms <= collect.invoked_at_ms && !is_valid
}
