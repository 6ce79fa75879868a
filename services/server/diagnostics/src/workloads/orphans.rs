//! Finds claims that have outlived their workload or namespace. Only a person ends them, because a restore may bring that back.

use super::Workloads;
use crate::finding::{Finding, Subject};
use crate::reason::Reason;
use berth_client::annotations::is_of_peer;
use berth_domain::id::{ClaimIdentity, ClaimKey};
use berth_domain::row::{Claim, Policy};
use berthd_facts::annotations::{ADDRESS_ANNOTATION, CLAIM_ANNOTATION};
use berthd_facts::{Lookup, PodFact};

impl Workloads<'_> {
    /// What is gone, if the claim is an orphan: "StatefulSet/db" or "namespace shop". A template's slots are orphans all together.
    pub fn orphaned_by(&self, claim: &Claim) -> Option<String> {
        if !self.is_vacant(claim) {
            return None;
        }
        // The operator would create a declared claim again.
        self.missing_owner(claim)
            .filter(|_| !self.facts.is_declared(&claim.name))
    }

    /// A template has one finding of its own for all its slots.
    pub(crate) fn orphan_finding(&self, claim: &Claim) -> Option<Finding> {
        let name = &claim.name;
        if name.template().is_some() {
            return None;
        }
        let message = format!(
            "claim {name} keeps its address, but {} is gone; unless that will be restored, free the address with \
             `berthctl claim prune --namespace {}`, which first shows what it would delete",
            self.orphaned_by(claim)?,
            name.namespace
        );
        Some(Finding::new(
            Reason::ClaimOrphaned,
            Subject::named("Claim", name),
            message,
        ))
    }

    fn missing_owner(&self, claim: &Claim) -> Option<String> {
        let name = &claim.name;
        let missing = |workload: &str| {
            self.facts
                .missing_owner(&name.cluster, &name.namespace, workload)
        };
        let last_workload = claim.owners().map_or("", |owners| owners.workload());
        let ends_by_itself = matches!(claim.policy, Policy::Delete | Policy::Ttl { .. });
        match &name.identity {
            ClaimIdentity::Slot { .. } => {
                let row = self.ledger.claim_template(&name.template()?)?;
                let gone = missing(row.workload.as_str())?;
                (self.slots(row).any(Claim::had_a_holder) && self.is_idle(row)).then_some(gone)
            }
            _ if ends_by_itself || !claim.had_a_holder() => None,
            ClaimIdentity::Vm(_) => self
                .facts
                .without_owner(name)
                .map(|_| "its virtual machine".into()),
            ClaimIdentity::IpamClaim(_) => self
                .facts
                .without_owner(name)
                .map(|_| "its IPAMClaim".into()),
            ClaimIdentity::Key(key) => {
                let gone = missing(last_workload)?;
                let pods = self.pods(&name.cluster, &name.namespace);
                (!pods.iter().any(|pod| may_wait_for(&pod.fact, key))).then_some(gone)
            }
            _ if !matches!(self.facts.of_claim(name), Some(Lookup::Gone(_))) => None,
            // Only a StatefulSet's pods have this policy, so it needs no recorded owner.
            _ if last_workload.is_empty() && claim.policy == Policy::OnScaleDown => {
                let (set, _) = name.pod()?.as_str().rsplit_once('-')?;
                missing(&format!("StatefulSet/{set}"))
            }
            _ => missing(last_workload),
        }
    }
}

/// Errs on the side of keeping a claim: any named address may be the key's, on any interface.
fn may_wait_for(pod: &PodFact, key: &ClaimKey) -> bool {
    pod.annotations.iter().any(|(name, value)| {
        let is_address = name.starts_with(ADDRESS_ANNOTATION) || is_of_peer(name);
        is_address && !pod.has_address
            || name.starts_with(CLAIM_ANNOTATION) && value.eq_ignore_ascii_case(key.as_str())
    })
}
