//! Updates a claim with information that the leader has from Kubernetes or from the history, such
//! as whether a pod has used it.

use super::{Context, Decision, create_claim, delete_claim, ending};
use crate::command::{ClaimNote, NoteClaim};
use crate::outcome::Outcome;
use crate::row::{Claim, ClaimState, Policy};

pub(super) fn decide(context: &Context, command: &NoteClaim) -> Decision {
    let mut decision = Decision::nothing(Outcome::Done);
    let claim = context.ledger.claim(command.claim);
    let Some(claim) = claim.filter(|claim| claim.name == command.name) else {
        return decision;
    };
    let mut after = (**claim).clone();
    match &command.note {
        ClaimNote::IsNamed(false) if claim.is_provisional() && !context.ledger.is_recovering() => {
            delete_claim::delete_keeping_holder(context, &mut decision.changes, claim);
        }
        ClaimNote::IsNamed(is_named) if claim.had_a_holder() => {
            set_deadline(context, &mut after, *is_named);
        }
        ClaimNote::HadHolder(had_holder) if claim.has_unknown_use() => {
            after.life_cycle_mut().had_holder = *had_holder;
        }
        ClaimNote::RenamingWorkload(workload) if claim.had_a_holder() => {
            after.life_cycle_mut().renaming_workload = Some(workload.clone());
        }
        ClaimNote::Policy(asked) if claim.is_policy_assumed() => {
            let policy =
                create_claim::check_policy(&claim.name, *asked).map_or(claim.policy, |()| *asked);
            ending::set_policy(context, &mut after, policy);
        }
        ClaimNote::Ending if claim.name.template().is_none() && !claim.name.is_egress() => {
            after.life_cycle_mut().is_ending = true;
        }
        ClaimNote::GivesWay(generation)
            if *generation == claim.generation
                && claim.migration.is_none()
                && !context.ledger.is_recovering() =>
        {
            delete_claim::delete_keeping_holder(context, &mut decision.changes, claim);
        }
        _ => {}
    }
    if after != **claim {
        decision.changes.push(ending::claim_change(claim, after));
    }
    decision
}

/// Stops the claim's TTL if a pod or a pod template names the claim (`is_named`), and otherwise
/// restarts a stopped TTL. If an administrator has extended the deadline beyond the TTL, that
/// deadline is kept.
fn set_deadline(context: &Context, claim: &mut Claim, is_named: bool) {
    if let Policy::Ttl { ttl_ms } = claim.policy
        && let ClaimState::Held { release_at_ms, .. } = &mut claim.state
    {
        let due_ms = context.now_ms.saturating_add(ttl_ms);
        *release_at_ms = if is_named {
            release_at_ms.filter(|at_ms| *at_ms > due_ms)
        } else {
            release_at_ms.or(Some(due_ms))
        };
    }
}
