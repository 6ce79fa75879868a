//! Starts a cloud job that removes unused addresses from an ENI. Each address must be warm
//! (pre-allocated), or belong to a claim that has no pod. Addresses that are in use or were just
//! released are never removed.

use super::{begun, detached, in_use, job, one_call, take_back, whole_claim};
use crate::apply::{Context, Decided, invalid, recovering};
use crate::id::{EniNumber, NodeId};
use crate::row::{NO_NODE, Work};
use std::net::IpAddr;

pub(super) fn decide(
    context: &Context,
    node: NodeId,
    eni: EniNumber,
    addresses: &[IpAddr],
) -> Decided {
    let eni = if node == NO_NODE {
        recovering::none_open(context)?;
        detached::kept(context, eni)?
    } else {
        context.node(node)?;
        // After a recovery, wait for the node's report, because a pod may use an address that looks
        // unused.
        recovering::has_reported(context, node)?;
        in_use(context, node, eni)?
    };
    one_call(addresses)?;
    whole_claim(context, addresses)?;
    if addresses.contains(&eni.primary) {
        let reason = format!(
            "{} is the ENI's primary address, and can only be released by deleting the ENI",
            eni.primary
        );
        return Err(invalid("addresses", reason));
    }
    let job = job(context, eni, Work::Unassign, addresses.to_vec());
    let changes = take_back(context, eni, &job)?;
    Ok(begun(job, changes))
}
