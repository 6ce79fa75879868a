//! Idle addresses leave their ENI, or the held ones of a claim. What is bound or resting never does.

use super::{begun, in_use, job, one_call, take_back, whole_claim};
use crate::apply::{Context, Decided, invalid, recovering};
use crate::id::EniNumber;
use crate::ledger::nodes;
use crate::row::Work;
use std::net::IpAddr;

pub(super) fn decide(
    context: &Context,
    node: &nodes::Entry,
    eni: EniNumber,
    addresses: &[IpAddr],
) -> Decided {
    // Its node has not said whether it is warm still.
    recovering::has_reported(context, node.row.id)?;
    let eni = in_use(context, node.row.id, eni)?;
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
