//! Merges unassign requests for the same ENI into one API call. Such requests are common, because
//! an ENI's static addresses may move to many nodes, each in its own cloud job.
//!
//! An unassign call has no idempotency token, so every job can treat the merged call's result as
//! its own.

use super::{CloudRequest, CloudState};
use berth_cloud::Call;
use berth_cloud::call::ADDRESSES_PER_CALL;
use berth_domain::row::Step;

impl CloudState {
    /// Merges other queued unassign requests into `request`, which the rate limiter has just
    /// allowed. Only requests for the same ENI are merged, and only as many as fit into one call.
    pub(super) fn merged(&mut self, request: CloudRequest) -> CloudRequest {
        let Some(mut call) = mergeable(&request).cloned() else {
            return request;
        };
        let mut parts = vec![request];
        let joins = |_: &_, other: &mut CloudRequest| {
            mergeable(other).is_some_and(|other| join(&mut call, other))
        };
        for (ticket, other) in self.queued.extract_if(.., joins) {
            self.budget.withdraw(ticket);
            parts.push(other);
        }
        CloudRequest::Merged(Box::new(call), parts)
    }
}

/// Returns the request's call if it is an unassign that may be merged. Retries are not merged,
/// because one invalid address fails the whole call.
fn mergeable(request: &CloudRequest) -> Option<&Call> {
    match request {
        CloudRequest::Step {
            at: (Step::UnassignIpv4 | Step::UnassignIpv6, 0),
            call,
            ..
        } => Some(call),
        _ => None,
    }
}

fn join(call: &mut Call, other: &Call) -> bool {
    use Call::{UnassignIpv6Addresses as Ipv6, UnassignPrivateIpAddresses as Ipv4};
    match (call, other) {
        (
            Ipv4 { eni, addresses },
            Ipv4 {
                eni: its,
                addresses: more,
            },
        ) => eni == its && append(addresses, more),
        (
            Ipv6 { eni, addresses },
            Ipv6 {
                eni: its,
                addresses: more,
            },
        ) => eni == its && append(addresses, more),
        _ => false,
    }
}

fn append<A: Clone>(addresses: &mut Vec<A>, more: &[A]) -> bool {
    let fits = addresses.len() + more.len() <= ADDRESSES_PER_CALL;
    if fits {
        addresses.extend_from_slice(more);
    }
    fits
}
