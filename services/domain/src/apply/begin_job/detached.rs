//! Starts cloud jobs for detached ENIs. Such ENIs keep unused static addresses, so that the cloud
//! does not give them to anything else.

use super::{
    assign, check_fits_one_call, check_paired, check_whole_claim, check_whole_claims, create_eni,
    new_job, reserve, start_job, vpc_vswitch,
};
use crate::apply::{Context, Decided, invalid};
use crate::id::EniNumber;
use crate::outcome::Refusal;
use crate::row::{Eni, EniKind, EniState, NO_NODE, Work};
use std::net::IpAddr;
use std::sync::Arc;

/// The cloud's limit for addresses of one IP family on a detached ENI, including the primary
/// address.
pub const DETACHED_ADDRESSES_MAX: u32 = 10;

/// Starts a job that creates a detached ENI. The ENI gets either the addresses of one claim, or a
/// spare primary address so that several claims' addresses can be added later.
pub(super) fn create(context: &Context, asked: &create_eni::EniRequest) -> Decided {
    let vswitch = vpc_vswitch(context, asked.vswitch)?;
    check_fits_one_call(asked.addresses)?;
    check_whole_claim(context, asked.addresses)?;
    let is_a_claims = is_claimed(context, asked.addresses);
    if asked.kind != EniKind::Secondary || !is_a_claims && asked.addresses.len() != 1 {
        let reason = "a new ENI without a node must be an ordinary one, with one address or with those of one claim";
        return Err(invalid("addresses", reason));
    }
    create_eni::plan_eni(context, NO_NODE, vswitch, asked)
}

pub(super) fn assign(context: &Context, number: EniNumber, addresses: &[IpAddr]) -> Decided {
    let eni = detached_eni(context, number)?;
    let vswitch = vpc_vswitch(context, eni.vswitch)?;
    check_paired(vswitch, addresses)?;
    check_whole_claims(context, addresses)?;
    // If the ENI's primary address is static, the whole ENI must be able to move to that claim's
    // pod. Addresses of other claims would prevent that, so do not add any.
    let is_shareable = eni.kind == EniKind::Secondary && !is_claimed(context, &[eni.primary]);
    if !is_claimed(context, addresses) || !is_shareable {
        let reason = "an ENI without a node takes only a claim's addresses, and only if it is not one pod's own";
        return Err(invalid("addresses", reason));
    }
    assign::check_room(context, eni, addresses, DETACHED_ADDRESSES_MAX)?;
    let job = new_job(context, eni, Work::Assign, addresses.to_vec());
    let changes = reserve(context, vswitch, &job)?;
    Ok(start_job(job, changes))
}

/// Returns the ENI with this number, or an error unless it is detached and not being attached or
/// deleted.
pub(super) fn detached_eni<'a>(
    context: &Context<'a>,
    number: EniNumber,
) -> Result<&'a Arc<Eni>, Refusal> {
    let eni = context.ledger.eni(number);
    eni.filter(|eni| eni.state == EniState::Kept)
        .ok_or_else(|| Refusal::NotFound {
            what: "detached ENI",
            name: number.to_string(),
        })
}

fn is_claimed(context: &Context, addresses: &[IpAddr]) -> bool {
    addresses
        .iter()
        .any(|at| context.ledger.claim_with(*at).is_some())
}

#[cfg(test)]
mod tests;
