//! Serves an ADD while the servers' leader is unreachable.
//!
//! The servers lend each node some addresses in advance, called warm addresses. A pod gets one of
//! those if we are certain that it needs no static address. The assignment is queued on disk
//! together with the DELs, and later reported to the servers in the same order.

use berth_address::parse;
use berth_proto::v1::{
    AllocateRequest, AllocateResponse, LentSet, MainPlugin, Refusal, RefusalCode,
};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::call::Call;
use super::conflicts::{ATTEMPTS_MAX, find_conflict};
use crate::pods::record::{Allocation, Key, assigned};
use crate::pods::sandbox::Sandbox;
use crate::refusal::refusal;
use crate::session::outbox::{OfflineAdd, Pending};
use crate::session::warm_pool::{Offer, VSWITCH_ANNOTATION};

/// Assigns a warm (pre-allocated) address to the pod without the servers, or returns the reason why
/// that is impossible.
///
/// `offer` holds the addresses that this ADD already suggested to the servers. We try those first,
/// because the servers may have allocated them to this pod and only their response was lost.
pub(super) async fn bind(
    call: &Call,
    key: &Key,
    request: &AllocateRequest,
    offer: Option<Offer<'_>>,
) -> Result<AllocateResponse, String> {
    if let Some(why) = call.session.warm_pool.why_leader_is_needed(request) {
        return Err(why);
    }
    let fits = |set: &LentSet| fits(request, set);
    let mut next = offer.filter(|offer| fits(offer.set()));
    for _ in 0..ATTEMPTS_MAX {
        let given = next
            .take()
            .or_else(|| call.session.warm_pool.give(fits))
            .ok_or("no warm address is left on this node")?;
        let response = AllocateResponse {
            addresses: given.set().addresses.clone(),
            fencing: given.set().fencing.clone(),
            created: true,
            ..AllocateResponse::default()
        };
        if let Some(conflict) = find_conflict(call, &response).await {
            let address = conflict.address;
            let holder = conflict.host;
            warn!(%address, holder, "another host on the network already uses this warm address; skipping it. Stop that host, or exclude \
                the address from its vSwitch");
            continue;
        }
        if given.is_void() {
            continue;
        }
        enqueue(call, offline_add(request, &response)).await?;
        given.settle();
        let allocation = Allocation {
            sandbox: Sandbox::at(&call.sandbox).ok(),
            ..Allocation::offline(request, &response)
        };
        call.pods
            .update(|attachments| attachments.insert(key.clone(), allocation));
        info!(container = key.container_id, addresses = ?assigned(&response), left = call.session.warm_pool.len(), "the leader is \
            unreachable; assigned one of this node's warm addresses to a pod");
        return Ok(response);
    }
    Err("other hosts on the network already use the warm addresses that the agent tried for this pod".to_owned())
}

/// Returns true if a set of pre-allocated addresses suits the request. The addresses must be in the
/// requested vSwitch and in the configured ranges. If the pod's bridge already acts as a gateway,
/// they must also use that gateway.
fn fits(request: &AllocateRequest, set: &LentSet) -> bool {
    let vswitch = vswitch(request);
    let bridge = request
        .main_plugin
        .as_ref()
        .filter(|plugin| plugin.is_gateway && !plugin.addresses.is_empty());
    set.addresses.iter().all(|assigned| {
        let is_named = vswitch.is_empty() || assigned.vswitch == vswitch;
        let has_gateway = |plugin: &MainPlugin| plugin.addresses.contains(&assigned.gateway);
        is_named
            && is_in_range(request, &assigned.address)
            && (assigned.gateway.is_empty() || bridge.is_none_or(has_gateway))
    })
}

/// Returns true if the address is within the ranges of the network's CNI configuration, or if that
/// configuration has no ranges.
fn is_in_range(request: &AllocateRequest, address: &str) -> bool {
    let subnets = request
        .definition
        .iter()
        .flat_map(|definition| &definition.subnets);
    let texts = subnets.flat_map(|subnet| &subnet.ranges);
    let ranges: Vec<_> = texts
        .flat_map(|text| parse::ranges(text))
        .flatten()
        .collect();
    ranges.is_empty()
        || parse::address(address).is_ok_and(|at| ranges.iter().any(|range| range.contains(at)))
}

/// Returns the vSwitch named in the CNI configuration, or else in the pod's annotation. An empty
/// name means that any vSwitch will do.
fn vswitch(request: &AllocateRequest) -> &str {
    let own = request.annotations.as_ref().map(|known| &known.own);
    let annotated = own.and_then(|own| own.get(VSWITCH_ANNOTATION));
    match request.vswitch.as_str() {
        "" => annotated.map_or("", |name| name.trim()),
        named => named,
    }
}

fn offline_add(request: &AllocateRequest, response: &AllocateResponse) -> Pending {
    let given = OfflineAdd {
        request: Some(AllocateRequest {
            offered_addresses: Vec::new(),
            ..request.clone()
        }),
        response: Some(response.clone()),
        wall_time_ms: crate::clock::wall_ms(),
    };
    Pending {
        given: Some(given),
        ..Pending::default()
    }
}

/// Appends an ADD that was served without the leader to the queue for the servers. The entry is on
/// disk when this returns.
async fn enqueue(call: &Call, add: Pending) -> Result<(), String> {
    let session = call.session;
    let written = spawn_blocking(move || {
        session
            .outbox
            .push(add)
            .map_err(|error| error.to_string())?;
        // A failure to save the pool of warm addresses does not fail the ADD, because the queued
        // entry already marks the addresses as used.
        if let Err(reason) = session.warm_pool.flush() {
            warn!(%reason, "cannot save the list of warm addresses; check the disk that holds --state-dir");
        }
        Ok(())
    });
    written.await.unwrap_or_else(|panic| Err(panic.to_string()))
}

/// Adds an explanation to the error of an ADD that neither the servers nor the agent could serve.
/// `served` is the outcome of the request to the servers, and `why` is the reason that the agent
/// could not assign an address itself. The error is changed only if the servers were unavailable.
pub(super) fn add_offline_reason<T>(
    served: Result<T, Box<Refusal>>,
    why: &str,
) -> Result<T, Box<Refusal>> {
    served.map_err(|error| match error.code() {
        RefusalCode::Unavailable | RefusalCode::Busy | RefusalCode::OutcomeUnknown => {
            let message = format!(
                "cannot reach the leader of the Berth servers, and the node cannot assign this pod an address by itself: {why}. The pod \
                 waits until the leader responds. Last error: {}",
                error.message
            );
            refusal(RefusalCode::Unavailable, message)
        }
        _ => error,
    })
}
