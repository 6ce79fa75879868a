//! Gets the addresses for a CNI ADD. The agent forwards the request to the leader of the Berth
//! servers, within the node's session. It then checks that no other host on the network uses the
//! addresses.
//!
//! A static address needs two more steps. The agent sets up its fence, which blocks the address if
//! the node's lease on it expires. It also announces the address to the neighbours.
//!
//! If the leader is unreachable, a pod without a static address gets one of the node's
//! pre-allocated addresses: see `offline`.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_proto::v1::{
    AllocateRequest, AllocateResponse, Fencing, PodIdentity, Refusal, RefusalCode,
};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::call::Call;
use super::conflicts::{
    ATTEMPTS_MAX, conflict_refusal, find_conflict, release_conflicting_address,
};
use super::{offline, outside};
use crate::clock::boot_time_ms;
use crate::features::announce::conflict::Conflict;
use crate::kernel::fence::Fences;
use crate::kernel::neighbour;
use crate::pods::Pods;
use crate::pods::record::{Allocation, Key, assigned};
use crate::pods::sandbox::{Sandbox, inside};
use crate::refusal::{from_client_error, refusal};
use crate::session::Session;
use crate::session::state::State;
use crate::session::warm_pool::texts;

/// The maximum age of an ADD that the agent accepts. No runtime waits longer than this, so nobody
/// needs the result of an older ADD.
///
/// Serving an older ADD would also be unsafe: a DEL may have cancelled it, and the servers may no
/// longer remember that DEL.
const AGE_MAX_MS: u64 = 120_000;
/// How long an ADD waits for queued DELs to reach the servers. The DELs go first, because the new
/// pod may need a static address that one of them releases. Two seconds is also the longest that a
/// queued DEL waits for its pod's interface to disappear.
const QUEUED_DELS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an ADD may take before the agent checks whether the servers' leader is still reachable.
/// A leader election takes only about a second. So if an ADD takes longer than this, either the
/// leader is waiting for the cloud, or there is no leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// After an address conflict, the agent requests another address only if this much time is left
/// before the deadline. With less time, the response would arrive too late.
const RETRY_MIN_TIME_LEFT: Duration = Duration::from_millis(500);

const SUPERSEDED: &str = "this attempt to start the pod is outdated: its static address has since been assigned to a newer instance of the pod; no action is \
     needed";

const REPORTED_WITHOUT: &str = "the servers began a recovery while this pod got its address; the container runtime will try again";

/// The servers' successful response to an ADD, together with two values recorded when the request
/// was sent.
struct Granted {
    response: AllocateResponse,
    invoked_at_ms: u64,
    /// The value of the counter [`Session::reports`] when the request was sent. The counter grows
    /// whenever the agent reports its pods to servers that are recovering their data. If that
    /// happened in the meantime, the report lacks this allocation, so the ADD must fail.
    reports: u64,
}

/// Gets the addresses for a pod's interface, and records them. The request goes to the leader,
/// together with a suggested warm (pre-allocated) address. If the leader is unreachable, the agent
/// tries to assign a warm address itself.
pub(super) async fn run(
    call: Call,
    key: Key,
    mut request: AllocateRequest,
) -> Result<AllocateResponse, Box<Refusal>> {
    let age_ms = boot_time_ms().saturating_sub(request.invoked_at_ms);
    if age_ms > AGE_MAX_MS {
        let message = format!(
            "rejected an ADD that started {age_ms} ms ago (the limit is {AGE_MAX_MS} ms), because the container runtime no longer waits \
             for it; if this recurs, check whether the node is overloaded"
        );
        return Err(refusal(RefusalCode::DeadlineTooShort, message));
    }
    request.node.clone_from(&call.session.identity.node);
    request.boot_id.clone_from(&call.session.identity.boot_id);
    if let Some(response) = call.pods.attachments().offline_response(&key) {
        // This repeats an ADD that the agent served without the servers and has not yet reported to
        // them, so return the same response.
        return Ok(response);
    }
    call.scanner.before_add(&key.network, call.deadline).await;
    if !call.session.is_leader_unreachable() {
        let wait = QUEUED_DELS_TIMEOUT.min(call.deadline.duration_since(Instant::now()));
        call.session.outbox.wait_until_empty(wait).await;
    }
    let mut offer = if call.session.is_leader_unreachable() {
        None
    } else {
        call.session.offer().await
    };
    let offered = offer.iter().flat_map(|offer| texts(offer.set()));
    request.offered_addresses = offered.collect();
    let served = {
        let mut served = pin!(request_conflict_free_addresses(&call, request.clone()));
        let alone = tokio::select! {
            biased;
            served = &mut served => Some(served),
            () = wait_until_leader_unreachable(call.session) => None,
        };
        match alone {
            Some(served) => served,
            None => match offline::bind(&call, &key, &request, offer.take()).await {
                Ok(response) => return Ok(response),
                // The agent cannot serve this pod itself. Keep waiting for the forwarded request,
                // because a leader may return before the deadline.
                Err(why) => offline::add_offline_reason(served.await, &why),
            },
        }
    };
    let granted = served?;
    if let Some(offer) = offer {
        offer.settle();
        call.session.refill();
    }
    finish_add(call, key, request.pod, granted).await
}

/// Waits until the servers' leader is known to be unreachable.
///
/// To find that out, it triggers a session renewal every two seconds. Only a leader with a quorum
/// can confirm a renewal. So a confirmed renewal shows that the leader is just slow to serve the
/// ADD.
async fn wait_until_leader_unreachable(session: &'static Session) {
    let mut state = session.state.subscribe();
    loop {
        let alone = async { state.wait_for(State::is_leader_unreachable).await.is_ok() };
        if timeout(LEADER_CHECK_INTERVAL, alone).await == Ok(true) {
            return;
        }
        session.renew_soon();
    }
}

/// Requests addresses from the servers until it gets some that no other host on the network uses. A
/// conflicting address is returned to the servers before the next attempt.
async fn request_conflict_free_addresses(
    call: &Call,
    mut request: AllocateRequest,
) -> Result<Granted, Box<Refusal>> {
    let mut conflicts: Vec<Conflict> = Vec::new();
    loop {
        let granted = send_allocate(call, &mut request).await?;
        let response = &granted.response;
        // Before probing the network, end any older allocation of these addresses on this node. The
        // pod's previous sandbox may still be using them, because its DEL can arrive late or never.
        let earlier = {
            let attachments = call.pods.attachments();
            attachments.superseded_by(&assigned(response), response.generation)
        };
        call.kernel.end(call.pods, earlier).await;
        outside::wait_for_settings(call, response).await;
        let Some(conflict) = find_conflict(call, response).await else {
            return Ok(granted);
        };
        // If the answer came from the MAC of a cluster node, there may be no real conflict: a
        // switch may just remember the pod's previous node. In that case, accept a static address
        // if the pod cannot get a different one:
        // - the caller requested this exact address, or
        // - the servers returned the same address again. They do that if the address was already
        //   reserved for this pod, but may choose another for a new reservation.
        let is_repeat = conflicts
            .iter()
            .any(|known| known.address == conflict.address);
        let is_requested = !request.requested_addresses.is_empty();
        let is_static = !response.claim.is_empty();
        if conflict.may_be_stale && is_static && (is_repeat || is_requested) {
            return Ok(granted);
        }
        if conflict.may_be_stale {
            info!(address = %conflict.address, host = conflict.host, "a node's MAC answers for this address; asking the servers whether the pod can have another one");
        } else {
            warn!(
                address = conflict.address.to_string(),
                host = conflict.host,
                "another host on the network already uses this address; returning it to the servers. Stop that host, or, if no claim has the \
             address, exclude it from its vSwitch"
            );
        }
        let is_back = release_conflicting_address(call, &request, response, &conflict).await;
        if is_repeat {
            return Err(conflict_refusal(&conflicts, is_static));
        }
        conflicts.push(conflict);
        // Give up if the address could not be released. The servers would treat the next request as
        // a repeat, and assign the same address again.
        //
        // Also give up after too many attempts, near the deadline, or if the caller requested this
        // exact address.
        let is_over = !is_back || conflicts.len() >= ATTEMPTS_MAX;
        let is_late = Instant::now() + RETRY_MIN_TIME_LEFT > call.deadline;
        if is_over || is_late || is_requested {
            let is_fixed = is_requested || is_static && conflicts.len() == 1;
            return Err(conflict_refusal(&conflicts, is_fixed));
        }
        // Give the retry a new timestamp, so that the servers order it after the release that was
        // just sent.
        request.invoked_at_ms = boot_time_ms();
        request.offered_addresses.clear();
    }
}

/// Sends an ADD to the leader within the node's session. If the session has ended, waits for a new
/// one and sends the request again.
async fn send_allocate(
    call: &Call,
    request: &mut AllocateRequest,
) -> Result<Granted, Box<Refusal>> {
    loop {
        let Some(epoch) = call.session.epoch_by(call.deadline).await else {
            return Err(no_session(call.session));
        };
        request.session_epoch = epoch;
        let reports = call.session.reports.load(Ordering::SeqCst);
        let refusal = match call.client.allocate(request.clone()).await {
            Ok(response) => {
                return Ok(Granted {
                    response,
                    invoked_at_ms: request.invoked_at_ms,
                    reports,
                });
            }
            Err(error) => from_client_error(error),
        };
        if refusal.code() == RefusalCode::Recovering {
            // The cluster was restored after this session was opened. Renew now, so that the agent
            // notices the restore and reports the node's pods.
            call.session.renew_soon();
        }
        if refusal.code() != RefusalCode::SessionOver {
            return Err(refusal);
        }
        // The session ended while the request was in flight. Record that, wait for a new session,
        // and retry.
        let why = refusal.message.clone();
        let over = |session: &mut State| session.ended(epoch, why, boot_time_ms());
        call.session.state.send_modify(over);
        if !call.session.renewed_by(call.deadline).await {
            return Err(refusal);
        }
    }
}

/// Builds the error for a call that cannot be forwarded to the servers because the agent has no
/// session with them.
pub(super) fn no_session(session: &Session) -> Box<Refusal> {
    let state = session.state.borrow();
    let trouble = state
        .last_error()
        .unwrap_or("the agent is still connecting");
    let message = format!(
        "berth-agent on this node has no session with the Berth servers: {trouble}. The agent keeps trying to open one"
    );
    refusal(RefusalCode::Unavailable, message)
}

/// Completes an ADD that the servers have granted, by recording the allocation. A static address is
/// also announced to the neighbours, and gets a fence: rules that block it if the node's lease
/// expires.
///
/// Nothing is rolled back on failure, because the runtime then sends a DEL or retries.
async fn finish_add(
    call: Call,
    key: Key,
    pod: Option<PodIdentity>,
    granted: Granted,
) -> Result<AllocateResponse, Box<Refusal>> {
    let Granted {
        response,
        invoked_at_ms,
        reports,
    } = granted;
    let allocation = Allocation {
        sandbox: Sandbox::at(&call.sandbox).ok(),
        ..Allocation::new(&response, pod, invoked_at_ms)
    };
    call.pods.update(|attachments| {
        if call.session.reports.load(Ordering::SeqCst) != reports {
            return Err(refusal(RefusalCode::Recovering, REPORTED_WITHOUT));
        }
        if attachments.is_superseded(&allocation.addresses, allocation.generation) {
            return Err(refusal(RefusalCode::Tombstone, SUPERSEDED));
        }
        attachments.insert(key.clone(), allocation.clone());
        Ok(())
    })?;
    if allocation.claim.is_empty() {
        return Ok(response);
    }
    let prepared = {
        let key = key.clone();
        let allocation = allocation.clone();
        spawn_blocking(move || {
            prepare_static_address(call.pods, call.kernel.fences.as_ref(), &key, &allocation)
        })
        .await
    };
    let needs_renewal = prepared
        .unwrap_or_else(|panic| Err(panic.to_string()))
        .map_err(|reason| refusal(RefusalCode::Unavailable, reason))?;
    if needs_renewal && !wait_for_open_fence(&call, &key).await {
        let reason = "cannot activate the pod's static address: its vSwitch uses fencing \"lease\", and the node's session was not renewed \
            in time; see `berthctl session list`";
        return Err(refusal(RefusalCode::Unavailable, reason));
    }
    if response.created && !response.standby && response.fencing() != Fencing::Cloud {
        announce(key.interface, allocation);
    }
    Ok(response)
}

/// Renews the node's session, which should open the pod's fence. The fence is a set of nftables
/// rules that block the pod's static address until then. Returns true if the fence opened before
/// the call's deadline.
async fn wait_for_open_fence(call: &Call, key: &Key) -> bool {
    let fences = call.kernel.fences.as_ref();
    let key = key.clone();
    // Check on a blocking thread, because the fences' lock is held while nftables rules are being
    // changed.
    let is_open = move || fences.is_some_and(|fences| fences.are_open(std::iter::once(&key)));
    call.session.renewed_by(call.deadline).await && spawn_blocking(is_open).await.unwrap_or(false)
}

/// Prepares a static address for use, and saves the sandbox's record to disk.
///
/// If the address may be used only under a lease, this also installs a fence: nftables rules that
/// block its traffic. Returns true in that case. The caller must then renew the node's session,
/// which opens the fence.
fn prepare_static_address(
    pods: &Pods,
    fences: Option<&Fences>,
    key: &Key,
    allocation: &Allocation,
) -> Result<bool, String> {
    let Some(sandbox) = &allocation.sandbox else {
        return if allocation.lease && fences.is_some() {
            Err("cannot set up fencing for the pod's static address: berth-agent got no usable path to the pod's network namespace \
                (CNI_NETNS); check that the agent's container mounts the node's /run with mountPropagation HostToContainer".into())
        } else {
            Ok(false)
        };
    };
    pods.flush().map_err(|reason| {
        format!("cannot save the pod's record in berth-agent's --state-dir: {reason}; check the disk that holds that directory")
    })?;
    let Some(fences) = fences else {
        return Ok(false);
    };
    if !allocation.is_fenced() {
        // Some runtimes, such as podman, reuse a sandbox. An earlier DEL may have left rules in it
        // that block the address, so remove those rules.
        let is_inherited = pods.attachments().is_inherited(sandbox);
        if is_inherited || fences.has_silenced(key, sandbox) {
            let lifted = fences.lift(key, sandbox);
            lifted.map_err(|reason| {
                format!(
                    "cannot remove the fencing rules that block the pod's static address: {reason}; if this persists, re-create the pod"
                )
            })?;
        }
        return Ok(false);
    }
    fences
        .install(key, sandbox, &allocation.addresses)
        .map_err(|reason| {
            format!("cannot set up fencing for the pod's static address: {reason}; if this persists, re-create the pod, or set the \
                vSwitch's fencing to manual")
        })?;
    // Another task may have ended the allocation while we installed the fence, so check that its
    // record still exists. That task first removes the record, and then closes any installed fence.
    // So either it sees our fence, or we see here that the record is missing.
    let known = pods.attachments().get(key).map(|known| known.generation);
    if known != Some(allocation.generation) {
        fences.forget(key);
        return Err(SUPERSEDED.to_owned());
    }
    Ok(true)
}

/// Announces a static address with gratuitous ARP or neighbour advertisements. This runs in the
/// background, because the main plugin puts the address on the interface only after it has our
/// reply.
fn announce(interface: String, allocation: Allocation) {
    let Some(sandbox) = allocation.sandbox else {
        return;
    };
    spawn_blocking(move || {
        let announced = inside(&sandbox.path, || {
            neighbour::announce(&interface, &allocation.addresses)
        });
        match announced.and_then(|announced| announced) {
            Ok(true) => {}
            Ok(false) => info!(
                interface,
                "the pod's static address did not appear on its interface in time, so no gratuitous ARP or neighbour advertisement was sent; \
                 other hosts may not reach the pod until their ARP caches expire"
            ),
            Err(reason) => {
                info!(interface, %reason, "cannot send a gratuitous ARP or neighbour advertisement for the pod's static address; other \
                    hosts may not reach the pod until their ARP caches expire")
            }
        }
    });
}
