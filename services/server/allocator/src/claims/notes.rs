//! Fills in information that a claim lacks, from Kubernetes or from the history of changes. The
//! ledger cannot derive this information itself, so it must be stored in the claim.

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

/// Returns the workload that owns the pod, if that workload gives every new pod a new name (as a
/// Deployment does).
pub(super) fn renaming_workload(fact: &PodFact) -> Option<WorkloadName> {
    renames_pods(&fact.qualified_owner()).then(|| WorkloadName::new(&fact.owner).ok())?
}

/// Returns true if the claim is tied to one pod name, and is kept after that pod is deleted so that
/// a later pod of the same name can use it.
pub(super) fn outlives_its_pod(claim: &Claim) -> bool {
    claim.name.pod().is_some() && claim.policy != Policy::Delete
}

/// Returns a command that copies missing information from the claim's current pod into the claim.
/// Returns `None` if nothing is missing. The information is one of these:
/// - The release policy, if the claim was provisional or was recreated during a recovery.
/// - The pod's workload, if that workload never reuses pod names.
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
            "the claim gets the release policy that its pod asks for",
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

/// Returns the release policy that the pod `holder` requests, as if a CNI ADD were creating its
/// claim now. Annotations meant for other CNI plugins are ignored. Only a real ADD would show
/// whether the pod's network honours them.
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
    let request = AddressRequest::of(
        &pod,
        &Interface::named(Link::from_attachment(key)),
        inputs.view,
    );
    match (request.asked.policy.checked().ok()?, &claim.name.identity) {
        (None, ClaimIdentity::Key(key)) => {
            key.address().and(Some(release_policy::OF_NAMED_ADDRESS))
        }
        (policy, _) => policy.copied(),
    }
}

/// Searches the history to find out whether a pod has ever held the claim under its current name.
/// Returns a command that stores the answer in the claim, or `None` if the history no longer has
/// the answer. Only [claims created by older versions](Claim::is_in_doubt) lack this information.
pub fn note_from_history(claim: &Claim, newest_first: &[EventGroup]) -> Option<Command> {
    let mut changes = newest_first
        .iter()
        .flat_map(|group| group.changes.iter().rev());
    let had_holder = changes.find_map(|change| match change {
        Change::Claim { id, before, .. } if *id == claim.id => match before {
            Some(row) if row.name == claim.name => {
                matches!(row.state, ClaimState::Bound { .. }).then_some(true)
            }
            // This change created the claim or gave it its current name, and no later change shows
            // a pod that held it.
            _ => Some(false),
        },
        _ => None,
    })?;
    Some(note(claim, ClaimNote::HadHolder(had_holder)))
}

pub(super) fn note(claim: &Claim, note: ClaimNote) -> Command {
    Command::NoteClaim(NoteClaim {
        claim: claim.id,
        name: claim.name.clone(),
        note,
    })
}
