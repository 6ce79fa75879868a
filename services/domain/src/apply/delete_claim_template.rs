//! Deletes a claim template and the claims of its slots, which releases their addresses.

use super::{Context, Decided, Decision, set_claim_template};
use crate::command::DeleteClaimTemplate;
use crate::outcome::{Outcome, Refusal};
use crate::row::Change;

pub(super) fn decide(context: &Context, command: &DeleteClaimTemplate) -> Decided {
    let Some(template) = context.ledger.claim_template(&command.name) else {
        return Err(Refusal::NotFound {
            what: "claim template",
            name: command.name.to_string(),
        });
    };
    let mut changes = vec![Change::ClaimTemplate {
        name: command.name.clone(),
        before: Some(template.clone()),
        after: None,
    }];
    for (_, claim) in set_claim_template::slots(context, Some(template)) {
        set_claim_template::delete_slot(context, &mut changes, claim)?;
    }
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}
