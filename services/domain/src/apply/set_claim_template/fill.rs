//! Assigns addresses to the slots of a claim template that have none, or whose addresses are
//! outside the template's ranges.

use crate::apply::{
    Context, Decided, Decision, create_claim, delete_claim, ending, given, invalid, is_adoptable,
};
use crate::command::{CreateClaim, SetClaimTemplate};
use crate::id::{ClaimId, ClaimIdentity, ClaimName};
use crate::ledger::Ledger;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Claim, ClaimState, ClaimTemplate};
use std::net::IpAddr;
use std::sync::Arc;

/// Returns the numbers of the slots that need new addresses to match `template`. Returns an error
/// if a pod uses an address that the template no longer allows.
pub fn slots_needing_addresses(
    ledger: &Ledger,
    template: &ClaimTemplate,
) -> Result<Vec<u32>, Refusal> {
    let mut open = Vec::new();
    for number in 0..template.slots {
        if let Some(claim) = ledger.claim_named(&template.name.slot(number)) {
            let Some(outside) = claim.addresses.iter().find(|at| !template.permits(&[**at])) else {
                continue;
            };
            if let ClaimState::Bound { key, .. } = &claim.state {
                let pod = ledger
                    .allocation(key)
                    .map_or("", |row| row.pod.name.as_str());
                return Err(Refusal::InUse {
                    what: "slot",
                    name: claim.name.to_string(),
                    by: format!(
                        "pod {pod} has {outside}, which the new addresses leave out; keep that address in the list, or scale the workload \
                         to 0 until the change is applied"
                    ),
                });
            }
        }
        open.push(number);
    }
    Ok(open)
}

/// Distributes the command's addresses over the slots that need new addresses, in order.
pub(super) fn fill_open_slots(
    context: &Context,
    changes: &mut Vec<Change>,
    template: &ClaimTemplate,
    command: &SetClaimTemplate,
) -> Result<(), Refusal> {
    let ledger = context.ledger;
    let vswitch = &context.vswitch(template.vswitch)?.row;
    let open = slots_needing_addresses(ledger, template)?;
    let families = vswitch.families().count();
    if command.addresses.len() != open.len() * families {
        let reason = format!(
            "{} address(es) were given, but the {} new slot(s) need {families} each",
            command.addresses.len(),
            open.len()
        );
        return Err(invalid("addresses", reason));
    }
    if !open.is_empty() {
        given::check_distinct(&command.addresses)?;
    }
    let sets = command.addresses.chunks_exact(families);
    for (place, (number, addresses)) in (0..=u8::MAX).zip(open.into_iter().zip(sets)) {
        let name = template.name.slot(number);
        let claim = new_slot(context, template, &name, place, addresses)?;
        // Look for a pod that already has the addresses for this slot of the template. A pod that
        // started before the vSwitch gained its second IP family has only one of the two addresses.
        // The slot then gets only that address.
        let mut holders = addresses.iter().filter_map(|at| ledger.holder(*at));
        let holder = holders.find(|row| {
            command.adopted.contains(&row.generation)
                && row.vswitch == vswitch.id
                && (row.addresses == addresses || vswitch.is_missing_added_family(&row.addresses))
                && name.admits(&row.key, &row.pod, ledger.version())
                && is_adoptable(ledger, row, &template.security_groups)
        });
        let before = ledger.claim_named(&name);
        if let Some(holder) = holder {
            if let Some(before) = before {
                super::delete_slot(context, changes, before)?;
            }
            changes.extend(create_claim::adopt(context, holder, claim)?);
        } else if let Some(before) = before {
            move_slot(context, changes, before, claim)?;
        } else {
            create_claim::hold(context, changes, vswitch, claim.id, addresses)?;
            changes.push(create_claim::claim_creation(claim));
        }
    }
    Ok(())
}

/// Re-creates the claim for a slot of a claim template, after its release policy has deleted it.
///
/// This applies only to templates with address ranges. In other templates, the next ADD re-creates
/// the claim. Returns `None` if the command is not for such a missing slot.
pub(in crate::apply) fn refill(context: &Context, command: &CreateClaim) -> Option<Decided> {
    let ClaimIdentity::Slot { number, .. } = command.name.identity else {
        return None;
    };
    let template = context.ledger.claim_template(&command.name.template()?)?;
    let has_ended = number < template.slots && context.ledger.claim_named(&command.name).is_none();
    (has_ended && !template.ranges.is_empty()).then(|| {
        let addresses = command.addresses.clone();
        let claim = new_slot(context, template, &command.name, 0, &addresses)?;
        let id = claim.id;
        let mut changes = Vec::new();
        create_claim::hold(
            context,
            &mut changes,
            &context.vswitch(claim.vswitch)?.row,
            id,
            &addresses,
        )?;
        changes.push(create_claim::claim_creation(claim));
        let outcome = Outcome::Claim { id, addresses };
        Ok(Decision { changes, outcome })
    })
}

fn new_slot(
    context: &Context,
    template: &ClaimTemplate,
    name: &ClaimName,
    place: u8,
    addresses: &[IpAddr],
) -> Result<Claim, Refusal> {
    given::check_families_complete(&context.vswitch(template.vswitch)?.row, addresses)?;
    if !template.permits(addresses) {
        let reason = format!(
            "are not in the list of claim template {}; choose from that list",
            template.name
        );
        return Err(invalid("addresses", reason));
    }
    let id = ClaimId::of(context.revision, place);
    Ok(Claim {
        vswitch: template.vswitch,
        addresses: addresses.to_vec(),
        security_groups: template.security_groups.clone(),
        ..create_claim::new_claim(context, id, name, template.policy)
    })
}

/// Gives an unused slot the addresses and the policy of `wanted`. The slot may keep its address of
/// one IP family, unless that address is on an ENI.
fn move_slot(
    context: &Context,
    changes: &mut Vec<Change>,
    before: &Arc<Claim>,
    wanted: Claim,
) -> Result<(), Refusal> {
    let held = Some(AddressState::Held {
        claim: before.id,
        on: None,
    });
    let mut new = wanted.addresses.clone();
    new.retain(|at| context.ledger.address_state(*at) != held);
    create_claim::hold(
        context,
        changes,
        &context.vswitch(before.vswitch)?.row,
        before.id,
        &new,
    )?;
    let mut left = (**before).clone();
    left.addresses.retain(|at| !wanted.addresses.contains(at));
    delete_claim::cool(context, changes, &left);
    let mut after = Claim {
        addresses: wanted.addresses,
        lost: None,
        ..left
    };
    ending::set_policy(context, &mut after, wanted.policy);
    changes.push(ending::claim_change(before, after));
    Ok(())
}
