//! Sets or removes a claim's description.

use super::{Context, Decided, Decision, ending};
use crate::command::DescribeClaim;
use crate::outcome::{Outcome, Refusal};
use crate::row::Claim;

pub(super) fn decide(context: &Context, command: &DescribeClaim) -> Decided {
    let missing = || Refusal::NotFound {
        what: "claim",
        name: command.name.to_string(),
    };
    let claim = context
        .ledger
        .claim_named(&command.name)
        .ok_or_else(missing)?;
    if claim.description == command.description {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let after = Claim {
        description: command.description.clone(),
        ..(**claim).clone()
    };
    Ok(Decision {
        changes: vec![ending::claim_change(claim, after)],
        outcome: Outcome::Done,
    })
}
