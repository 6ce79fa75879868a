//! Finds what a claim's row must remember, and the ledger cannot see.

use super::{Due, Inputs};
use crate::release_policy;
use crate::request::{AddressRequest, Interface, Pod};
use berth_domain::command::{ClaimNote, Command, NoteClaim};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimIdentity, WorkloadName};
use berth_domain::row::{Allocation, Change, Claim, ClaimState, Policy};
use berth_domain::workload::renames_pods;
use berthd_facts::annotations::Link;
use berthd_facts::{Lookup, PodFact};
use std::sync::Arc;

/// The pod's owner, if that gives every pod a new name.
pub(super) fn renaming_workload(fact: &PodFact) -> Option<WorkloadName> {
    renames_pods(&fact.qualified_owner()).then(|| WorkloadName::new(&fact.owner).ok())?
}

/// Whether the claim is for one pod's name, and is meant for a later pod of that name.
pub(super) fn outlives_its_pod(claim: &Claim) -> bool {
    claim.name.pod().is_some() && claim.policy != Policy::Delete
}

/// What the facts about its holder add to a claim.
pub(super) fn from_facts(claim: &Claim, inputs: &Inputs<'_>) -> Option<Due> {
    let ClaimState::Bound { key, .. } = &claim.state else {
        return None;
    };
    let holder = inputs.view.static_sandbox(key)?;
    let Lookup::Known(fact, version) =
        inputs
            .facts
            .pod(&key.cluster, &holder.pod.namespace, &holder.pod.name)
    else {
        return None;
    };
    let (found, reason) = if claim.is_policy_assumed() {
        let policy = asked_policy(claim, holder, &fact, inputs)?;
        (
            ClaimNote::Policy(policy),
            "a recovered claim gets the release policy that its pod asks for",
        )
    } else if outlives_its_pod(claim) && claim.renaming_workload().is_none() {
        (
            ClaimNote::RenamingWorkload(renaming_workload(&fact)?),
            "no later pod of the workload will have this name",
        )
    } else {
        return None;
    };
    Some(Due {
        command: note(claim, found),
        facts: Some(version),
        reason,
    })
}

/// The policy that the holder's ADD would give a new claim. Peers' annotations say nothing here: only an ADD shows whether its network heeds them.
fn asked_policy(
    claim: &Claim,
    holder: &Allocation,
    fact: &Arc<PodFact>,
    inputs: &Inputs<'_>,
) -> Option<Policy> {
    let key = &*holder.key;
    let pod = Pod::with_fact(
        &key.cluster,
        &holder.pod.namespace,
        &holder.pod.name,
        Arc::clone(fact),
        inputs.facts,
    );
    let request = AddressRequest::of(&pod, &Interface::named(Link::of(key)), inputs.view);
    match (request.asked.policy.checked().ok()?, &claim.name.identity) {
        (None, ClaimIdentity::Key(key)) => {
            key.address().and(Some(release_policy::OF_NAMED_ADDRESS))
        }
        (policy, _) => policy.copied(),
    }
}

/// Settles whether a claim [in doubt](Claim::is_in_doubt) had a holder under its present name. None = its history no longer says.
pub fn note_from_history(claim: &Claim, newest_first: &[EventGroup]) -> Option<Command> {
    let mut changes = newest_first
        .iter()
        .flat_map(|group| group.changes.iter().rev());
    let had_holder = changes.find_map(|change| match change {
        Change::Claim { id, before, .. } if *id == claim.id => match before {
            Some(row) if row.name == claim.name => {
                matches!(row.state, ClaimState::Bound { .. }).then_some(true)
            }
            // It was made or transferred here, and has lost no holder since.
            _ => Some(false),
        },
        _ => None,
    })?;
    Some(note(claim, ClaimNote::HadHolder(had_holder)))
}

fn note(claim: &Claim, note: ClaimNote) -> Command {
    Command::NoteClaim(NoteClaim {
        claim: claim.id,
        name: claim.name.clone(),
        note,
    })
}
