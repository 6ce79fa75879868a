//! Sends DELs to the servers. Also reports the ADDs that the agent served by itself while the
//! servers were unreachable.
//!
//! A request is either sent at once, or waits its turn in the outbox, which is the agent's queue on
//! disk.

use std::io;
use std::time::Duration;

use berth_client::Error;
use berth_proto::v1::{Refusal, RefusalCode, ReleaseResponse, ReportBindRequest};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::clock::boot_time_ms;
use crate::kernel::fence::Fences;
use crate::pods::Pods;
use crate::pods::record::{Allocation, Key};
use crate::refusal::{from_client_error, refusal};
use crate::session::Session;
use crate::session::outbox::{OfflineAdd, Pending};
use crate::session::state::State;

/// The timeout for one attempt to reach the servers. It is long enough for a leader election, which
/// takes about a second. If a DEL times out, it is queued, so that the runtime does not have to
/// wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between delivery attempts while the servers are unreachable.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long after a DEL to wait for the main plugin to remove the pod's interface. If the interface
/// is still there by then, the plugin is hanging or was never called.
const LINK_REMOVAL_TIMEOUT_MS: u64 = 2_000;
/// How often to check whether the pod's interface is gone. Plugins normally remove it a few
/// milliseconds after our reply to the DEL.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The outcome of sending one request to the servers.
pub enum Delivery {
    /// The servers accepted the request.
    Accepted(ReleaseResponse),
    /// The servers rejected the request for good, so retrying is pointless.
    Refused(Box<Refusal>),
    /// The servers are unreachable, or do not accept this agent yet. The request should be retried.
    RetryLater(Box<Refusal>),
}

/// Sends the queued requests to the servers in order, forever. A request is retried until the
/// servers accept it or reject it for good.
pub async fn run(session: &'static Session, pods: &'static Pods, fences: Option<&'static Fences>) {
    let mut is_retrying = false;
    loop {
        session.outbox.wait_until_not_empty().await;
        let Some(pending) = session.outbox.first() else {
            continue;
        };
        let outcome = match &pending.given {
            Some(given) => report_offline_add(session, pods, given).await,
            None => {
                let link_gone = wait_for_addresses_gone(&pending).await;
                // After a restart, wait briefly for the node's session to open. Without a session,
                // the servers would not trust our report that the pod's interface is gone. Opening
                // the session also refreshes the agent's list of allocations.
                session.epoch_by(Instant::now() + REQUEST_TIMEOUT).await;
                let link_gone = link_gone
                    || block_addresses(session, pods, fences, &pending, !is_retrying).await;
                send_release(session, &pending, link_gone).await
            }
        };
        match outcome {
            Delivery::Accepted(_) => {}
            Delivery::Refused(refusal) => log_refusal(&pending, &refusal),
            Delivery::RetryLater(refusal) => {
                if !is_retrying {
                    info!(
                        reason = refusal.message,
                        "cannot deliver ADD and DEL requests to the servers now; they stay queued"
                    );
                }
                is_retrying = true;
                sleep(RETRY_PAUSE).await;
                continue;
            }
        }
        is_retrying = false;
        if let Ok(Err(reason)) = spawn_blocking(move || session.outbox.delivered()).await {
            warn!(%reason, "cannot remove delivered requests from the queue in --state-dir; they will be sent again after a restart, which \
                is harmless");
        }
    }
}

/// Logs a request that the servers rejected for good. Such a request is dropped, because retrying
/// it would block the rest of the queue.
pub fn log_refusal(pending: &Pending, refusal: &Refusal) {
    let container = pending
        .key()
        .map_or_else(String::new, |key| key.container_id);
    let reason = &refusal.message;
    match &pending.given {
        Some(given) => warn!(
            container,
            reason,
            addresses = given.addresses().join(", "),
            "the servers rejected the addresses that this pod got while they were unreachable; delete the pod so that its replacement gets \
             new ones"
        ),
        None => warn!(
            container,
            reason,
            "the servers rejected this DEL, and it will not be retried; if `berthctl allocation list` still shows the pod, check the node's \
             name and certificate"
        ),
    }
}

/// Returns true if the error is specific to this request, so that a retry cannot succeed.
///
/// A denial or a protocol error is final only if the agent has a session. Without a session, the
/// cause may be that the servers do not accept this agent yet.
fn is_final(session: &Session, error: &Error) -> bool {
    let has_session = session.is_open();
    match error {
        Error::Refused(refusal) => match refusal.code() {
            RefusalCode::Denied => has_session,
            RefusalCode::Recovering => false,
            _ => true,
        },
        Error::Protocol { .. } => has_session,
        _ => false,
    }
}

/// Reports to the servers the addresses that the agent gave to a pod while they were unreachable.
/// The report is dropped if the node has rebooted since, because the pod's sandbox is then gone.
async fn report_offline_add(session: &Session, pods: &Pods, given: &OfflineAdd) -> Delivery {
    let Some(mut request) = given.request.clone() else {
        return Delivery::Accepted(ReleaseResponse::default());
    };
    if request.boot_id != session.identity.boot_id {
        let message = "the node has rebooted since this queued CNI ADD, so the pod's sandbox no longer exists";
        return Delivery::Refused(refusal(RefusalCode::SessionOver, message));
    }
    let Some(epoch) = session.epoch_by(Instant::now() + REQUEST_TIMEOUT).await else {
        return Delivery::RetryLater(refusal(
            RefusalCode::Unavailable,
            "the agent has no session with the servers",
        ));
    };
    request.session_epoch = epoch;
    let key = request.attachment.as_ref().map(Key::from);
    let invoked_at_ms = request.invoked_at_ms;
    let delivered = |generation| {
        if let Some(key) = &key {
            pods.update(|all| all.delivered(key, invoked_at_ms, generation));
        }
    };
    let report = ReportBindRequest {
        request: Some(request),
        addresses: given.addresses(),
        wall_time_ms: given.wall_time_ms,
    };
    let outcome = match session
        .client
        .within(REQUEST_TIMEOUT)
        .report_bind(report)
        .await
    {
        Ok(response) => {
            delivered(Some(response.generation));
            Delivery::Accepted(ReleaseResponse::default())
        }
        Err(Error::Refused(refusal)) if refusal.code() == RefusalCode::SessionOver => {
            let why = refusal.message.clone();
            let over = |session: &mut State| session.ended(epoch, why, boot_time_ms());
            session.state.send_modify(over);
            Delivery::RetryLater(refusal)
        }
        Err(error) if is_final(session, &error) => {
            delivered(None);
            Delivery::Refused(from_client_error(error))
        }
        Err(error) => Delivery::RetryLater(from_client_error(error)),
    };
    session.warm_pool.touch(given.addresses());
    outcome
}

/// Sends a DEL to the servers. `link_gone` reports that the pod's interface no longer has the
/// addresses. The servers trust that report only if it comes with the node's session, so a DEL from
/// the current boot includes the session.
pub async fn send_release(session: &Session, pending: &Pending, link_gone: bool) -> Delivery {
    let Some(mut release) = pending.release.clone() else {
        return Delivery::Accepted(ReleaseResponse::default());
    };
    let is_of_this_boot = release.boot_id == session.identity.boot_id;
    release.session_epoch = if is_of_this_boot {
        session.epoch().unwrap_or(0)
    } else {
        0
    };
    release.link_gone = link_gone && release.session_epoch > 0;
    let mut client = session.client.within(REQUEST_TIMEOUT);
    if !pending.traceparent.is_empty() {
        client = client.traced(&pending.traceparent);
    }
    let mut outcome = client.release(release.clone()).await;
    if release.session_epoch > 0 && matches!(outcome, Err(Error::Refused(_))) {
        // The session may have ended while the request was in flight. Retry without it, because a
        // DEL is also valid without a session.
        release.session_epoch = 0;
        release.link_gone = false;
        outcome = client.release(release).await;
    }
    match outcome {
        Ok(response) => Delivery::Accepted(response),
        Err(error) if is_final(session, &error) => Delivery::Refused(from_client_error(error)),
        Err(error) => Delivery::RetryLater(from_client_error(error)),
    }
}

/// Checks whether a deleted pod's static addresses are gone from its network namespace. Returns
/// `None` if the DEL has no sandbox to check, or if the check fails.
pub async fn are_addresses_gone(pending: &Pending) -> Option<bool> {
    let sandbox = pending.sandbox.clone()?;
    let addresses = pending.static_addresses();
    let checked = spawn_blocking(move || sandbox.has_lost(&addresses)).await;
    match checked {
        Ok(Ok(gone)) => Some(gone),
        Ok(Err(reason)) => {
            info!(%reason, "cannot check whether a deleted pod's addresses are gone from its network namespace, so the agent assumes \
                that they are still in use; no action is needed");
            None
        }
        Err(_) => None,
    }
}

/// Returns true if a deleted pod's static addresses are gone from its network namespace. Waits
/// until two seconds after the DEL, because the main plugin may be about to remove the interface.
async fn wait_for_addresses_gone(pending: &Pending) -> bool {
    let invoked_at_ms = pending
        .release
        .as_ref()
        .map_or(0, |release| release.invoked_at_ms);
    // Timestamps count from the node's boot, so a DEL from an earlier boot can seem to be in the
    // future. In that case this returns `None`, and we do not wait.
    let age_ms = || boot_time_ms().checked_sub(invoked_at_ms);
    loop {
        match are_addresses_gone(pending).await {
            Some(false) if age_ms().is_some_and(|age_ms| age_ms < LINK_REMOVAL_TIMEOUT_MS) => {
                sleep(POLL_INTERVAL).await
            }
            gone => return gone == Some(true),
        }
    }
}

/// Blocks the static addresses of a deleted pod whose interface was not removed. Otherwise the old
/// interface would conflict with the next pod that gets those addresses.
///
/// Returns true if the addresses are now blocked. If they are not, the servers wait for their usual
/// delay before reusing them. A failure is logged only on the first attempt (`is_first`).
async fn block_addresses(
    session: &Session,
    pods: &'static Pods,
    fences: Option<&'static Fences>,
    pending: &Pending,
    is_first: bool,
) -> bool {
    let (Some(release), Some(sandbox)) = (&pending.release, &pending.sandbox) else {
        return false;
    };
    let Some(key) = pending.key() else {
        return false;
    };
    if release.boot_id != session.identity.boot_id {
        return false;
    }
    let addresses = pending.static_addresses();
    let container = key.container_id.clone();
    let sandbox = sandbox.clone();
    let invoked_at_ms = release.invoked_at_ms;
    let silenced = spawn_blocking(move || {
        let is_later = |known: &Allocation| known.invoked_at_ms > invoked_at_ms;
        let is_back = || pods.attachments().get(&key).is_some_and(is_later);
        match fences {
            Some(fences) => fences.silence(&key, &sandbox, &addresses, is_back),
            None => Err(io::Error::other(
                "this node cannot install fencing rules; the cause is at the start of the agent's log",
            )),
        }
    });
    match silenced.await {
        Ok(Ok(is_silent)) => is_silent,
        Ok(Err(reason)) if is_first => {
            warn!(container, %reason, "cannot block a deleted pod's static addresses, which may still be on its interface; they may \
                conflict with the next pod that gets them. Check that the container runtime has removed the deleted pod's sandbox");
            false
        }
        Ok(Err(_)) | Err(_) => false,
    }
}
