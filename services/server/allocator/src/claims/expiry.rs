//! Extends or deletes claims that no pod currently holds, according to their release policies.
//! Missing information about Kubernetes is never taken as proof that a claim's owner is gone.

use super::notes::note;
use super::waiting::WaitingPods;
use super::{Due, Inputs};
use crate::request::slots::pod_of_slot;
use berth_domain::command::{ClaimNote, Command, DeleteClaim, ExtendClaim, FactsVersion};
use berth_domain::id::{ClaimId, ClaimIdentity, Generation, Owners};
use berth_domain::row::{Claim, Policy};
use berth_domain::version::V13;
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::{Lookup, Namer};
use std::collections::BTreeMap;
use std::sync::Arc;

const NAMED: &str = "a pod or a pod template names the claim";
const UNNAMED: &str = "no pod or pod template names the claim any more";
/// The time between the moment at which a claim becomes surplus, and its deletion. A workload that
/// is scaled up or created again within this time keeps the address.
const GRACE_MS: u64 = 30_000;
/// How often a claim's TTL is extended. If a quarter of the TTL is shorter than this, that interval
/// is used instead. A claim may therefore expire up to one interval late, but never early.
const EXTENDED_EVERY_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The surplus claims: those that a scale-down has left over, and provisional ones that nothing
    /// names. Each entry has the claim's generation, and the ledger time at which the claim was
    /// first seen to be surplus.
    surplus: BTreeMap<ClaimId, (Generation, u64)>,
    waiting: WaitingPods,
}

impl Expiry {
    pub fn due(&mut self, claims: &[Arc<Claim>], inputs: &Inputs<'_>) -> Vec<Due> {
        self.surplus
            .retain(|id, _| inputs.view.claim_by_id(*id).is_some());
        let due = claims.iter().filter_map(|claim| self.check(claim, inputs));
        due.collect()
    }

    /// Returns the change that is due for a claim that no pod holds, if any.
    pub fn check(&mut self, claim: &Claim, inputs: &Inputs<'_>) -> Option<Due> {
        // Delete no claims during a recovery. Until all nodes have reported their pods, any claim
        // may still be in use.
        let may_end = inputs.view.recovering().is_none();
        match claim.policy {
            _ if claim.is_provisional() => {
                let is_surplus = may_end && is_unwanted(claim, inputs);
                self.has_grace_ended(claim, is_surplus, inputs)
                    .then(|| note_naming(claim, false, inputs))
            }
            Policy::Ttl { ttl_ms } => self.control_ttl(claim, ttl_ms, inputs),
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
        }
    }

    fn delete_if_scaled_down(&mut self, claim: &Claim, inputs: &Inputs<'_>) -> Option<Due> {
        let version = surplus(claim, inputs);
        let is_due = self.has_grace_ended(claim, version.is_some(), inputs);
        let version = version.filter(|_| is_due)?;
        Some(delete_claim(
            claim,
            version,
            "the claim's workload was scaled down",
        ))
    }

    /// Records whether the claim is surplus now. Returns true if it has been so for `GRACE_MS`.
    fn has_grace_ended(&mut self, claim: &Claim, is_surplus: bool, inputs: &Inputs<'_>) -> bool {
        let seen = self.surplus.remove(&claim.id);
        // Restart the grace period while the operator's reports may be outdated, because the claim
        // may be needed again by now.
        if !is_surplus || inputs.facts.may_miss_names(&claim.name.cluster) {
            return false;
        }
        let since_ms = match seen {
            Some((generation, since_ms)) if generation == claim.generation => since_ms,
            _ => inputs.ledger_ms,
        };
        self.surplus.insert(claim.id, (claim.generation, since_ms));
        inputs.ledger_ms >= since_ms + GRACE_MS
    }

    /// Returns a command that stops, starts or extends the claim's TTL, if one is needed. The TTL
    /// counts from the last time that something named the claim, or that a pod for it was seen.
    fn control_ttl(&mut self, claim: &Claim, ttl_ms: u64, inputs: &Inputs<'_>) -> Option<Due> {
        let cluster = &claim.name.cluster;
        let can_stop = inputs.view.version() >= V13 && claim.had_a_holder();
        let Some(release_at_ms) = claim.release_at_ms() else {
            let must_start =
                can_stop && !is_named(claim, inputs) && !inputs.facts.may_miss_names(cluster);
            return must_start.then(|| note_naming(claim, false, inputs));
        };
        let left_ms = release_at_ms.saturating_sub(inputs.ledger_ms);
        if left_ms >= ttl_ms {
            return None;
        }
        let is_named = is_named(claim, inputs);
        if is_named && can_stop {
            return Some(note_naming(claim, true, inputs));
        }
        let step_ms = EXTENDED_EVERY_MS.min(ttl_ms / 4);
        let (for_ms, reason) = if is_named {
            (ttl_ms.saturating_add(step_ms), NAMED)
        } else if self.waiting.has_pod_for(&claim.name, inputs) {
            (ttl_ms.saturating_add(step_ms), "a pod for the claim exists")
        } else if left_ms < step_ms && inputs.facts.may_miss_changes(cluster) {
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

/// Returns true if a pod or a pod template names the claim's key or address. If the claim belongs
/// to one pod, only that pod's StatefulSet counts, because other workloads could not use the claim.
fn is_named(claim: &Claim, inputs: &Inputs<'_>) -> bool {
    let name = &claim.name;
    let has_key = matches!(name.identity, ClaimIdentity::Key(_));
    let stateful_set = name.pod().and_then(stateful_set_of).map(|(set, _)| set);
    inputs.facts.is_key_named(name)
        || inputs
            .facts
            .is_address_named(name, &claim.addresses, |namer, _| {
                has_key || stateful_set.as_deref() == Some(&*namer.object)
            })
}

/// Returns true if no reported pod or pod template can use this provisional claim.
fn is_unwanted(claim: &Claim, inputs: &Inputs<'_>) -> bool {
    let Inputs { view, facts, .. } = inputs;
    let has_whole_entry = |_: &Namer, list: &AddressList| {
        let places = claim.addresses.iter().filter_map(|at| list.position(*at));
        places
            .filter_map(|place| list.nth(place))
            .any(|entry| entry.iter().all(|at| claim.addresses.contains(at)))
    };
    // If the vSwitch has become dual-stack, the claim is replaced by one with two addresses.
    let lacks_family = view
        .vswitch_by_id(claim.vswitch)
        .is_some_and(|row| row.is_missing_added_family(&claim.addresses));
    let is_wanted = facts.is_key_named(&claim.name)
        || !lacks_family && facts.is_address_named(&claim.name, &claim.addresses, has_whole_entry);
    !is_wanted
}

fn note_naming(claim: &Claim, is_named: bool, inputs: &Inputs<'_>) -> Due {
    Due {
        command: note(claim, ClaimNote::IsNamed(is_named)),
        facts: inputs.facts.last_version(&claim.name.cluster),
        reason: if is_named { NAMED } else { UNNAMED },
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
