//! Starts a cloud job that removes unused addresses from an ENI. Each address must be warm
//! (pre-allocated), or belong to a claim that has no pod. Addresses that are in use or were just
//! released are never removed.

use super::{
    attached_eni, check_fits_one_call, check_whole_claim, detached, mark_releasing, new_job,
    start_job,
};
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
        recovering::check_not_recovering(context)?;
        detached::detached_eni(context, eni)?
    } else {
        context.node(node)?;
        // After a recovery, wait for the node's report, because a pod may use an address that looks
        // unused.
        recovering::check_node_reported(context, node)?;
        attached_eni(context, node, eni)?
    };
    check_fits_one_call(addresses)?;
    check_whole_claim(context, addresses)?;
    if addresses.contains(&eni.primary) {
        let reason = format!(
            "{} is the ENI's primary address, and can only be released by deleting the ENI",
            eni.primary
        );
        return Err(invalid("addresses", reason));
    }
    let job = new_job(context, eni, Work::Unassign, addresses.to_vec());
    let changes = mark_releasing(context, eni, &job)?;
    Ok(start_job(job, changes))
}
