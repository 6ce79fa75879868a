//! Finds claims that keep an address which may never be used again. Berth only warns about them,
//! because deleting them needs a human decision.

use super::notes::{outlives_its_pod, renaming_workload};
use berth_domain::Ledger;
use berth_domain::id::ClaimName;
use berth_domain::row::{Claim, ClaimState, Policy};
use berthd_facts::{Facts, Lookup};

/// The characters that Kubernetes uses for the five-character suffix of a generated name.
const GENERATED_CHARACTERS: &str = "bcdfghjklmnpqrstvwxz2456789";

/// The kind of problem that a claim has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The claim is tied to a pod name that no future pod will have.
    Unusable,
    /// Berth cannot determine whether the claim should already have been deleted.
    InDoubt,
}

/// A warning about a claim that needs an administrator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub claim: ClaimName,
    pub kind: Kind,
    /// True if the claim is named after a pod that still exists. A Kubernetes event can then be
    /// attached to that pod.
    pub pod_exists: bool,
    /// A message that gives the cause and the remedy.
    pub message: String,
}

/// Returns the warnings for all claims, oldest claim first. There is at most one warning per claim.
pub fn warnings(ledger: &Ledger, facts: &Facts) -> Vec<Warning> {
    let found = ledger.claims().filter_map(|claim| {
        let pod = facts.pod_of_claim(&claim.name);
        let (kind, message) = match why_unusable(claim, pod.as_ref()) {
            Some(message) => (Kind::Unusable, message),
            None => (Kind::InDoubt, why_in_doubt(claim, pod.as_ref())?),
        };
        let pod_exists = matches!(pod, Some(Lookup::Known(..)));
        Some(Warning {
            claim: claim.name.clone(),
            kind,
            pod_exists,
            message,
        })
    });
    found.collect()
}

fn why_unusable(claim: &Claim, pod: Option<&Lookup>) -> Option<String> {
    if !outlives_its_pod(claim) {
        return None;
    }
    let name = &claim.name;
    let workload = match pod? {
        Lookup::Known(fact, _) => renaming_workload(fact),
        // The pod is gone, but the claim has a TTL and will expire by itself.
        _ if matches!(claim.policy, Policy::Ttl { .. }) => return None,
        _ => claim.renaming_workload().cloned(),
    };
    let cause = match workload {
        Some(workload) => format!(
            "no later pod can use claim {name}, because {workload} gives each pod a new name"
        ),
        // Do not warn while a pod holds the claim. That pod may be too new for the operator to have
        // reported it.
        None if matches!(claim.state, ClaimState::Bound { .. }) => return None,
        None if matches!(pod?, Lookup::Gone(_)) && looks_generated(name.pod()?.as_str()) => {
            format!(
                "probably no later pod can use claim {name}, because its pod is gone and had a generated name"
            )
        }
        None => return None,
    };
    Some(format!(
        "{cause}; give such pods a claim template or the annotation berth.io/claim, and free the address with \
         `berthctl claim delete {name}` once the pod is gone"
    ))
}

/// Returns true if the pod name looks as if Kubernetes generated it. This guess is used when the
/// pod's owner was never recorded. The name must contain a digit, which rules out "db-pgsql". Its
/// suffix must not be all digits, which rules out the StatefulSet pod "db-24567".
fn looks_generated(pod: &str) -> bool {
    pod.rsplit_once('-').is_some_and(|(_, suffix)| {
        suffix.len() == 5
            && suffix.chars().all(|c| GENERATED_CHARACTERS.contains(c))
            && !suffix.chars().all(|c| c.is_ascii_digit())
            && pod.chars().any(|c| c.is_ascii_digit())
    })
}

fn why_in_doubt(claim: &Claim, pod: Option<&Lookup>) -> Option<String> {
    if matches!(claim.state, ClaimState::Bound { .. })
        || !matches!(pod, None | Some(Lookup::Gone(_)))
    {
        return None;
    }
    let cause = if claim.has_unknown_use() {
        "ends with its pod, but is too old to record whether that pod was deleted or is still to come"
    } else if claim.is_policy_assumed() && claim.policy == Policy::Never {
        "was made again by a recovery, and lost its pod before Berth learnt its release policy"
    } else {
        return None;
    };
    let name = &claim.name;
    Some(format!(
        "claim {name} {cause}; free its address with `berthctl claim delete {name}`, or keep it with \
         `berthctl claim extend {name} --policy keep`"
    ))
}
