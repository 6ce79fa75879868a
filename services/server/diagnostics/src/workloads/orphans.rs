//! Finds claims that have outlived their workload or namespace. Only a person ends them, because a restore may bring that back.

use super::Workloads;
use crate::finding::{Finding, Subject};
use berth_conventions::annotations::is_of_peer;
use berth_conventions::reason::Reason;
use berth_domain::id::{ClaimIdentity, ClaimKey};
use berth_domain::row::{Claim, Policy};
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{self, ADDRESS_ANNOTATION, CLAIM_ANNOTATION};
use berthd_facts::{Lookup, NamedPod};
use std::collections::BTreeMap;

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
            let gone = self
                .facts
                .missing_owner(&name.cluster, &name.namespace, workload)?;
            // Rows of release 0.6.0 lack the API group, so only its pods show that a custom resource exists.
            let is_its = |pod: &NamedPod| pod.fact.workload() == gone;
            (!self.pods(&name.cluster, &name.namespace).iter().any(is_its)).then_some(gone)
        };
        let last_workload = claim.owners().map_or("", |owners| owners.workload());
        let ends_by_itself = matches!(claim.policy, Policy::Delete | Policy::Ttl { .. });
        match &name.identity {
            ClaimIdentity::Slot { .. } => {
                let row = self.ledger.claim_template(&name.template()?)?;
                let gone = missing(&self.workload_of(row))?;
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
                // A key that a person has made belongs to its namespace, whichever workload used it last. So does any key while
                // the operator may not read CronJobs, which have no pods between their runs.
                let follows_workload =
                    claim.first_add_wall_ms != 0 && self.facts.has_all(&name.cluster, "CronJob");
                let gone = missing(if follows_workload { last_workload } else { "" })?;
                (!self.is_asked_for(claim, key)).then_some(gone)
            }
            _ if !matches!(self.facts.of_claim(name), Some(Lookup::Gone(_))) => None,
            // Only a StatefulSet's pods have this policy, so it needs no recorded owner.
            _ if last_workload.is_empty() && claim.policy == Policy::OnScaleDown => {
                let (set, _) = stateful_set_of(name.pod()?)?;
                missing(&set)
            }
            _ => missing(last_workload),
        }
    }

    /// Whether a pod or a pod template of the claim's namespace names its key or its address.
    fn is_asked_for(&self, claim: &Claim, key: &ClaimKey) -> bool {
        let name = &claim.name;
        let mut pods = self.pods(&name.cluster, &name.namespace).iter();
        pods.any(|pod| names(&pod.fact.annotations, claim, key))
            || self.annotated(&name.cluster).iter().any(|one| {
                one.namespace == name.namespace.as_str()
                    && names(&annotations::read(one.pod_annotations.clone()), claim, key)
            })
    }
}

/// Errs on the side of keeping a claim: any interface counts, any place in a list, and other address managers' annotations.
fn names(annotations: &BTreeMap<String, String>, claim: &Claim, key: &ClaimKey) -> bool {
    let has_address = |list: AddressList| {
        let mut ranges = list.ranges().into_iter();
        ranges.any(|range| claim.addresses.iter().any(|at| range.contains(*at)))
    };
    annotations.iter().any(|(name, value)| {
        let is_address = name.starts_with(ADDRESS_ANNOTATION) || is_of_peer(name);
        is_address && AddressList::parse(value).is_ok_and(has_address)
            || name.starts_with(CLAIM_ANNOTATION) && value.eq_ignore_ascii_case(key.as_str())
    })
}
