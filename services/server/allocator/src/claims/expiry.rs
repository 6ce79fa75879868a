//! Extends or deletes claims that no pod currently holds, according to their release policies.
//! Missing information about Kubernetes is never taken as proof that a claim's owner is gone.

use super::waiting::WaitingPods;
use super::{Due, Inputs};
use crate::request::slots::pod_of_slot;
use berth_domain::command::{Command, DeleteClaim, ExtendClaim, FactsVersion};
use berth_domain::id::{ClaimId, ClaimIdentity, Generation, Owners};
use berth_domain::row::{Claim, ClaimState, Policy};
use berth_domain::workload::stateful_set_of;
use berthd_facts::Lookup;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The grace period after a scale-down, before a claim that the workload no longer needs is
/// deleted. If the workload is scaled up again within this time, it keeps the address.
const SCALE_DOWN_GRACE_MS: u64 = 30_000;
/// How often a claim's TTL is extended. If a quarter of the TTL is shorter than this, that interval
/// is used instead. A claim may therefore expire up to one interval late, but never early.
const EXTENDED_EVERY_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The claims that their workloads no longer need after a scale-down. Each entry has the
    /// claim's generation, and the ledger time at which the claim was first seen to be surplus.
    surplus: BTreeMap<ClaimId, (Generation, u64)>,
    waiting: WaitingPods,
}

impl Expiry {
    pub fn due(&mut self, claims: &[Arc<Claim>], inputs: &Inputs<'_>) -> Vec<Due> {
        self.surplus
            .retain(|id, _| inputs.view.claim_by_id(*id).is_some());
        // Delete no claims during a recovery. Until all nodes have reported their pods, any claim
        // may still be in use.
        let may_end = inputs.view.recovering().is_none();
        let due = claims.iter().filter_map(|claim| match claim.policy {
            Policy::Ttl { ttl_ms } => self.extend_ttl_if_needed(claim, ttl_ms, inputs),
            Policy::Delete if may_end && !claim.has_unknown_use() => {
                let version = owner_deleted(claim, inputs)?;
                Some(delete_claim(
                    claim,
                    version,
                    "the claim's owner was deleted from Kubernetes",
                ))
            }
            Policy::OnScaleDown if may_end => self.delete_if_scaled_down(claim, inputs),
            _ => None,
        });
        due.collect()
    }

    fn delete_if_scaled_down(&mut self, claim: &Claim, inputs: &Inputs<'_>) -> Option<Due> {
        let seen = self.surplus.remove(&claim.id);
        let version = surplus(claim, inputs)?;
        let since_ms = match seen {
            Some((generation, since_ms)) if generation == claim.generation => since_ms,
            _ => inputs.ledger_ms,
        };
        self.surplus.insert(claim.id, (claim.generation, since_ms));
        (inputs.ledger_ms >= since_ms + SCALE_DOWN_GRACE_MS)
            .then(|| delete_claim(claim, version, "the claim's workload was scaled down"))
    }

    /// Returns a command that extends the claim's TTL, if one is needed. The TTL counts from the
    /// last time that a pod for the claim was seen, even if that pod has no sandbox.
    fn extend_ttl_if_needed(
        &mut self,
        claim: &Claim,
        ttl_ms: u64,
        inputs: &Inputs<'_>,
    ) -> Option<Due> {
        let ClaimState::Held { release_at_ms, .. } = claim.state else {
            return None;
        };
        let left_ms = release_at_ms?.saturating_sub(inputs.ledger_ms);
        if left_ms >= ttl_ms {
            return None;
        }
        let cluster = &claim.name.cluster;
        let step_ms = EXTENDED_EVERY_MS.min(ttl_ms / 4);
        let (for_ms, reason) = if self.waiting.has_pod_for(&claim.name, inputs) {
            (ttl_ms.saturating_add(step_ms), "a pod for the claim exists")
        } else if left_ms < step_ms && inputs.facts.is_awaited(cluster) {
            (
                2 * step_ms,
                "berth-operator does not report whether the claim's pod exists",
            )
        } else {
            return None;
        };
        let extend = ExtendClaim {
            claim: claim.id,
            policy: None,
            for_ms: Some(for_ms),
        };
        Some(Due {
            command: Command::ExtendClaim(extend),
            facts: inputs.facts.last_version(cluster),
            reason,
        })
    }
}

fn delete_claim(claim: &Claim, version: FactsVersion, reason: &'static str) -> Due {
    let delete = DeleteClaim {
        claim: claim.id,
        override_holder: false,
        policy_fired: true,
    };
    Due {
        command: Command::DeleteClaim(delete),
        facts: Some(version),
        reason,
    }
}

/// Checks whether the claim's owner has been deleted. The owner is the pod, virtual machine or
/// IPAMClaim that the claim is named after. Returns the version of the Kubernetes state that shows
/// the deletion, or `None` if no deletion is known.
fn owner_deleted(claim: &Claim, inputs: &Inputs<'_>) -> Option<FactsVersion> {
    let bound_at_ms = claim.life_cycle.as_ref().map_or(0, |row| row.bound_at_ms);
    match inputs.facts.pod_of_claim(&claim.name) {
        Some(Lookup::Gone(version)) => inputs
            .has_facts_since(&claim.name.cluster, bound_at_ms)
            .then_some(version),
        Some(_) => None,
        // The claim is not named after a pod, so there is no need to check that our copy of the
        // Kubernetes state is recent. A virtual machine gets its claim only after it has appeared
        // in that copy.
        None => inputs.facts.owner_deleted_version(&claim.name),
    }
}

/// Checks whether the claim's workload has been scaled down so far that it no longer needs the
/// claim. If so, returns the version of the Kubernetes state that shows this.
///
/// Returns `None` if the workload is missing altogether, because it may be about to be created
/// again. Kubernetes keeps the volumes of a deleted StatefulSet too.
fn surplus(claim: &Claim, inputs: &Inputs<'_>) -> Option<FactsVersion> {
    let Inputs { view, facts, .. } = inputs;
    let name = &claim.name;
    // Keep the claim if its owner is a custom resource, because the operator does not report custom
    // resources. The lookup below could find only an unrelated built-in workload with the same kind
    // and name.
    if claim.owners().is_some_and(Owners::has_group) {
        return None;
    }
    let (has_place, version) = match &name.identity {
        ClaimIdentity::Pod(_) | ClaimIdentity::Interface(_) => {
            owner_deleted(claim, inputs)?;
            let (set, ordinal) = stateful_set_of(name.pod()?)?;
            let (ordinals, version) = facts.ordinals(&name.cluster, &name.namespace, &set)?;
            (ordinals.contains(&ordinal), version)
        }
        ClaimIdentity::Slot { number, .. } => {
            let template = view.claim_template(&name.template()?)?;
            let workload = template.workload.as_str();
            let (ordinals, version) = facts.ordinals(&name.cluster, &name.namespace, workload)?;
            let replicas = ordinals.len();
            let has_replica = |number: &u32| {
                let pod = pod_of_slot(template, *number, *view).and_then(stateful_set_of);
                pod.is_some_and(|(_, ordinal)| ordinals.contains(&ordinal))
            };
            // Some replica may not have a slot (a numbered claim) of its own yet. In that case,
            // also keep the slots whose numbers are below the replica count.
            let is_needed = (*number as usize) < replicas
                && (0..template.slots).filter(has_replica).count() < replicas;
            (has_replica(number) || is_needed, version)
        }
        ClaimIdentity::Key(_)
        | ClaimIdentity::Vm(_)
        | ClaimIdentity::IpamClaim(_)
        | ClaimIdentity::Egress(_) => return None,
    };
    (!has_place).then_some(version)
}

#[cfg(test)]
mod tests;
