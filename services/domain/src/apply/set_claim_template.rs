//! Creates a claim template and the claims for its slots, or changes an existing template's
//! settings.

mod selection;

mod fill;

pub(super) use fill::refill;
pub use fill::slots_needing_addresses;

use super::{
    Context, Decided, Decision, create_claim, delete_claim, ending, invalid, security_groups,
};
use crate::command::SetClaimTemplate;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Claim, ClaimState, ClaimTemplate};
use std::sync::Arc;

/// The maximum number of slots in a claim template. One command creates all their claims, and a
/// claim ID has only 8 bits to number the claims of one command. A command can also list at most
/// 512 addresses.
pub const SLOTS_MAX: u32 = 256;

pub(super) fn decide(context: &Context, command: &SetClaimTemplate) -> Decided {
    let template = &command.template;
    let known = context.ledger.claim_template(&template.name);
    check(context, template, known)?;
    let vswitch = &context.vswitch(template.vswitch)?.row;
    let template = &ClaimTemplate {
        security_groups: security_groups::validate_for_claim(vswitch, &template.security_groups)?,
        ..template.clone()
    };
    check_groups(template, known)?;
    let mut changes = Vec::new();
    if known.is_none_or(|before| **before != *template) {
        changes.push(Change::ClaimTemplate {
            name: template.name.clone(),
            before: known.cloned(),
            after: Some(Arc::new(template.clone())),
        });
    }
    for (number, claim) in slots(context, known) {
        if number >= template.slots {
            delete_slot(context, &mut changes, claim)?;
        } else if template.permits(&claim.addresses) {
            changes.extend(with_policy(context, claim, template));
        }
    }
    fill::fill_open_slots(context, &mut changes, template, command)?;
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

fn check(
    context: &Context,
    template: &ClaimTemplate,
    known: Option<&Arc<ClaimTemplate>>,
) -> Result<(), Refusal> {
    let slots = template.slots;
    if slots == 0 || slots > SLOTS_MAX {
        return Err(invalid(
            "slots",
            format!("must be 1 to {SLOTS_MAX}, but is {slots}"),
        ));
    }
    create_claim::check_policy(&template.name.slot(0), template.policy)?;
    selection::check(context, template, known)
}

/// Refuses to change an existing template's security groups, because its slots may be in use on
/// ENIs with the old groups.
fn check_groups(
    template: &ClaimTemplate,
    known: Option<&Arc<ClaimTemplate>>,
) -> Result<(), Refusal> {
    if known.is_some_and(|before| before.security_groups != template.security_groups) {
        let name = &template.name;
        let reason = format!(
            "cannot be changed for claim template {name}; delete it first, or create another template"
        );
        Err(invalid("security_groups", reason))
    } else {
        Ok(())
    }
}

/// Returns the template's slots that currently have a claim, each with its number.
pub(super) fn slots<'a>(
    context: &Context<'a>,
    template: Option<&Arc<ClaimTemplate>>,
) -> Vec<(u32, &'a Arc<Claim>)> {
    let count = template.map_or(0, |template| template.slots);
    let claim = |number| {
        let name = template?.name.slot(number);
        Some((number, context.ledger.claim_named(&name)?))
    };
    (0..count).filter_map(claim).collect()
}

fn with_policy(context: &Context, claim: &Arc<Claim>, template: &ClaimTemplate) -> Option<Change> {
    let policy = template.policy;
    if claim.policy == policy {
        return None;
    }
    let mut after = (**claim).clone();
    ending::set_policy(context, &mut after, policy);
    Some(ending::claim_change(claim, after))
}

/// Deletes the claim of a slot that is no longer needed. Returns an error if a pod still uses it.
pub(super) fn delete_slot(
    context: &Context,
    changes: &mut Vec<Change>,
    claim: &Arc<Claim>,
) -> Result<(), Refusal> {
    if let ClaimState::Bound { key, .. } = &claim.state {
        let pod = context.ledger.allocation(key);
        let pod = pod.map_or_else(String::new, |row| format!("pod {}, ", row.pod.name));
        return Err(Refusal::InUse {
            what: "slot",
            name: claim.name.to_string(),
            by: format!(
                "{pod}sandbox {} has the claim's address; scale the workload down first",
                key.container
            ),
        });
    }
    delete_claim::cool(context, changes, claim);
    changes.push(ending::claim_removal(claim));
    Ok(())
}

#[cfg(test)]
mod tests;
