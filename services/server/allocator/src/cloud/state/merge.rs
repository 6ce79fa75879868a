//! Merges the unassigns of one ENI into one call. Its static addresses go to many nodes, each by a job of its own.
//!
//! An unassign has no token, so each job can take the merged call's outcome as its own.

use super::{CloudRequest, CloudState};
use berth_cloud::Call;
use berth_cloud::call::ADDRESSES_PER_CALL;
use berth_domain::row::Step;

impl CloudState {
    /// Adds to a granted request those that wait for the budget, and fit into its call.
    pub(super) fn merged(&mut self, request: CloudRequest) -> CloudRequest {
        let Some(mut call) = mergeable(&request).cloned() else {
            return request;
        };
        let mut parts = vec![request];
        let joins = |_: &_, other: &mut CloudRequest| {
            mergeable(other).is_some_and(|other| join(&mut call, other))
        };
        for (ticket, other) in self.asked.extract_if(.., joins) {
            self.budget.withdraw(ticket);
            parts.push(other);
        }
        CloudRequest::Merged(Box::new(call), parts)
    }
}

/// Only first attempts are merged, because one wrong address fails the whole call.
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
