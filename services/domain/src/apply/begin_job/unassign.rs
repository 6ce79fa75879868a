//! Idle addresses leave their ENI, or the held ones of a claim. What is bound or resting never does.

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
        // Its node has not said whether it is warm still.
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
