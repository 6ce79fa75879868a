//! Finds claims that keep an address which no pod may ever want again. Only a person can decide to end them.

use super::notes::{outlives_its_pod, renaming_workload};
use berth_domain::Ledger;
use berth_domain::id::ClaimName;
use berth_domain::row::{Claim, ClaimState, Policy};
use berthd_facts::{Facts, Lookup};

/// Kubernetes ends a generated name with five of these.
const GENERATED_CHARACTERS: &str = "bcdfghjklmnpqrstvwxz2456789";

/// What is wrong with a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// No later pod will have its name.
    Unusable,
    /// Berth cannot tell whether it should have ended.
    InDoubt,
}

/// A claim that needs a person.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub claim: ClaimName,
    pub kind: Kind,
    /// Whether the pod in the claim's name can get an event.
    pub pod_exists: bool,
    /// The cause, and what to do.
    pub message: String,
}

/// At most one for each claim, the oldest claim first.
pub fn warnings(ledger: &Ledger, facts: &Facts) -> Vec<Warning> {
    let found = ledger.claims().filter_map(|claim| {
        let pod = facts.of_claim(&claim.name);
        let (kind, message) = match unusable(claim, pod.as_ref()) {
            Some(message) => (Kind::Unusable, message),
            None => (Kind::InDoubt, in_doubt(claim, pod.as_ref())?),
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

fn unusable(claim: &Claim, pod: Option<&Lookup>) -> Option<String> {
    if !outlives_its_pod(claim) {
        return None;
    }
    let name = &claim.name;
    let workload = match pod? {
        Lookup::Known(fact, _) => renaming_workload(fact),
        // It ends by itself.
        _ if matches!(claim.policy, Policy::Ttl { .. }) => return None,
        _ => claim.renaming_workload().cloned(),
    };
    let cause = match workload {
        Some(workload) => format!(
            "no later pod can use claim {name}, because {workload} gives each pod a new name"
        ),
        // The holder may be newer than the facts.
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

/// For a pod whose owner was never recorded. The tests for digits spare "db-pgsql" and a StatefulSet's "db-24567".
fn looks_generated(pod: &str) -> bool {
    pod.rsplit_once('-').is_some_and(|(_, suffix)| {
        suffix.len() == 5
            && suffix.chars().all(|c| GENERATED_CHARACTERS.contains(c))
            && !suffix.chars().all(|c| c.is_ascii_digit())
            && pod.chars().any(|c| c.is_ascii_digit())
    })
}

fn in_doubt(claim: &Claim, pod: Option<&Lookup>) -> Option<String> {
    if matches!(claim.state, ClaimState::Bound { .. })
        || !matches!(pod, None | Some(Lookup::Gone(_)))
    {
        return None;
    }
    let cause = if claim.is_in_doubt() {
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
