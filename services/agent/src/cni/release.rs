//! DEL: told to the servers now, or written down and told later. Acknowledged only after one of both.

use berth_proto::v1::{AttachmentKey, Refusal, RefusalCode, ReleaseRequest, ReleaseResponse};
use tokio::task::spawn_blocking;
use tracing::info;

use super::call::Call;
use crate::delivery::{self, Delivery};
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::pods::record::{Allocation, Key};
use crate::pods::sandbox::Sandbox;
use crate::refusal::{of_link, refusal};
use crate::session::Session;
use crate::session::outbox::{Error, Pending};

pub(super) async fn run(
    call: Call,
    key: Key,
    mut request: ReleaseRequest,
) -> Result<ReleaseResponse, Box<Refusal>> {
    // What this DEL overtakes must not be finished after it.
    call.pods.in_flight.end(&key);
    if let Some(flows) = call.flows {
        flows.read_before_del(&call.kernel.links, &key).await;
    }
    // The link goes before its address is anybody else's.
    call.kernel
        .links
        .detach(&key, request.invoked_at_ms)
        .await
        .map_err(of_link)?;
    request.node.clone_from(&call.session.identity.node);
    request.boot_id.clone_from(&call.session.identity.boot_id);
    let mut all = ReleaseResponse::default();
    let meant = call.pods.attachments().matching(&key);
    for key in meant {
        request.attachment = Some(AttachmentKey::from(&key));
        let one = end(&call, key, request.clone()).await?;
        all.revision = all.revision.max(one.revision);
        all.released |= one.released;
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

pub(super) async fn end(
    call: &Call,
    key: Key,
    request: ReleaseRequest,
) -> Result<ReleaseResponse, Box<Refusal>> {
    let known = call.pods.attachments().get(&key).cloned();
    if let Some(known) = &known {
        // Withdrawn before anybody else can get them.
        call.announcer.refresh(&known.addresses).await;
    }
    let invoked_at_ms = request.invoked_at_ms;
    let waiting = Pending {
        release: Some(request),
        traceparent: call.traceparent.clone(),
        ..looked_for(known, &call.sandbox)
    };
    let response = match tell(call.session, &key, &waiting).await {
        Some(response) => response,
        None => write_down(call.session, waiting).await?,
    };
    released(call.session, call.pods, call.kernel, &key, invoked_at_ms);
    Ok(response)
}

/// Applies an accepted DEL that was invoked then. A later ADD of the same attachment stays.
pub(super) fn released(
    session: &Session,
    pods: &Pods,
    kernel: &'static Kernel,
    key: &Key,
    invoked_at_ms: u64,
) {
    let Some(freed) = pods.update(|all| all.release(key, invoked_at_ms)) else {
        return;
    };
    // A list of warm addresses that is under way may be older than this DEL.
    session
        .warm_pool
        .touch(freed.iter().map(ToString::to_string));
    let key = key.clone();
    // Nobody needs to wait: the fence would soon close by itself.
    spawn_blocking(move || kernel.close_fence(&key));
}

/// Only a static address has a next holder who waits for it.
fn looked_for(known: Option<Allocation>, said: &str) -> Pending {
    let Some(known) = known.filter(|known| !known.claim.is_empty()) else {
        return Pending::default();
    };
    Pending {
        sandbox: known.sandbox.or_else(|| Sandbox::at(said).ok()),
        addresses: known.addresses.iter().map(ToString::to_string).collect(),
        ..Pending::default()
    }
}

/// None if it has to be written down: the servers are away, earlier ones wait, or the addresses still stand on the pod's interface, as
/// under plugins that take it away only after this was answered.
async fn tell(session: &Session, key: &Key, waiting: &Pending) -> Option<ReleaseResponse> {
    let troubled = session.state.borrow().trouble().is_some();
    if troubled || session.outbox.has(key) {
        return None;
    }
    let link_gone = delivery::look(waiting).await;
    if link_gone == Some(false) {
        return None;
    }
    match delivery::tell(session, waiting, link_gone == Some(true)).await {
        Delivery::Yes(response) => Some(response),
        // A runtime repeats a DEL until it succeeds.
        Delivery::Refused(refusal) => {
            delivery::say_refused(waiting, &refusal);
            Some(ReleaseResponse::default())
        }
        Delivery::NotNow(_) => None,
    }
}

async fn write_down(
    session: &'static Session,
    waiting: Pending,
) -> Result<ReleaseResponse, Box<Refusal>> {
    let written = spawn_blocking(move || session.outbox.push(waiting)).await;
    match written {
        Ok(Ok(())) => Ok(ReleaseResponse {
            revision: 0, // the servers' to say
            released: true,
        }),
        Ok(Err(error @ Error::Full)) => Err(refusal(RefusalCode::Busy, error.to_string())),
        Ok(Err(error)) => Err(refusal(RefusalCode::Unavailable, error.to_string())),
        Err(panic) => Err(refusal(RefusalCode::Unavailable, panic.to_string())),
    }
}
