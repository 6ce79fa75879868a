//! Finds orphaned claims, whose workload or namespace no longer exists. They are only reported and
//! never deleted automatically, because a restore may bring the workload back.

use super::Workloads;
use crate::finding::{Finding, Subject};
use berth_conventions::annotations::is_from_other_ipam;
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::id::{ClaimIdentity, ClaimKey};
use berth_domain::row::{Claim, Policy};
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{self, ADDRESS_ANNOTATION, CLAIM_ANNOTATION};
use berthd_facts::{Lookup, NamedPod};
use std::collections::BTreeMap;

impl Workloads<'_> {
    /// If the claim is orphaned, returns the owner that no longer exists, such as "StatefulSet/db"
    /// or "namespace shop". The claims of a claim template only count as orphaned if none of them
    /// is in use.
    pub fn orphaned_by(&self, claim: &Claim) -> Option<String> {
        if !self.is_vacant(claim) {
            return None;
        }
        // A claim that a custom resource declares is not orphaned, because the operator would
        // create it again.
        self.missing_owner(claim)
            .filter(|_| !self.facts.is_declared(&claim.name))
    }

    /// Returns the finding for an orphaned claim. A template's slots are skipped, because the
    /// template gets one finding for all of them.
    pub(crate) fn orphan_finding(&self, claim: &Claim) -> Option<Finding> {
        let name = &claim.name;
        if name.template().is_some() {
            return None;
        }
        let gone = self.orphaned_by(claim)?;
        let message = if name.is_egress() {
            format!(
                "egress claim {name} keeps its address, but selects no pod, because {gone} was deleted. To use it in a new namespace of \
                 that name, apply its IPClaim again, or run `berthctl claim set {name}` with --pod-labels or --all-pods. To free the \
                 address, run `berthctl claim delete {name}`"
            )
        } else {
            format!(
                "claim {name} keeps its address, but {gone} is gone; unless that will be restored, free the address with \
                 `berthctl claim prune --namespace {}`, which first shows what it would delete",
                name.namespace
            )
        };
        Some(Finding::new(
            Reason::ClaimOrphaned,
            Subject::named(Kind::Claim, name),
            message,
        ))
    }

    fn missing_owner(&self, claim: &Claim) -> Option<String> {
        let name = &claim.name;
        let missing = |workload: &str| {
            let gone = self
                .facts
                .missing_owner(&name.cluster, &name.namespace, workload)?;
            // Also check that no pod belongs to this workload. Claims written by release 0.6.0 lack
            // the workload's API group. If the workload is a custom resource, only its pods then
            // show that it still exists.
            let belongs_to_workload = |pod: &NamedPod| pod.fact.workload() == gone;
            (!self
                .pods(&name.cluster, &name.namespace)
                .iter()
                .any(belongs_to_workload))
            .then_some(gone)
        };
        let last_workload = claim.owners().map_or("", |owners| owners.workload());
        let ends_by_itself = matches!(claim.policy, Policy::Delete | Policy::Ttl { .. });
        match &name.identity {
            ClaimIdentity::Slot { .. } => {
                let row = self.ledger.claim_template(&name.template()?)?;
                let gone = missing(&self.workload_of(row))?;
                (self.slots(row).any(Claim::had_a_holder) && self.is_idle(row)).then_some(gone)
            }
            ClaimIdentity::Egress(_) => {
                let egress = claim.egress.as_ref()?;
                (egress.is_suspended && !egress.is_ending)
                    .then(|| format!("namespace {}", name.namespace))
            }
            _ if ends_by_itself || !claim.had_a_holder() => None,
            ClaimIdentity::Vm(_) => self
                .facts
                .owner_deleted_version(name)
                .map(|_| "its virtual machine".into()),
            ClaimIdentity::IpamClaim(_) => self
                .facts
                .owner_deleted_version(name)
                .map(|_| "its IPAMClaim".into()),
            ClaimIdentity::Key(key) => {
                // This claim is named by a key instead of a pod. Decide whether its owner is the
                // workload that used it last, or its namespace.
                //
                // A claim that was created by hand belongs to the namespace. If the operator cannot
                // read CronJobs, all such claims do. A CronJob has no pods between its runs, so it
                // would look as if it were gone.
                let follows_workload = claim.first_add_wall_ms != 0
                    && self.facts.has_all(&name.cluster, &Kind::CronJob);
                let gone = missing(if follows_workload { last_workload } else { "" })?;
                (!self.is_asked_for(claim, key)).then_some(gone)
            }
            _ if !matches!(self.facts.pod_of_claim(name), Some(Lookup::Gone(_))) => None,
            // If no owner is recorded, derive it from the pod's name. It must be a StatefulSet,
            // because only those pods can have this release policy.
            _ if last_workload.is_empty() && claim.policy == Policy::OnScaleDown => {
                let (set, _) = stateful_set_of(name.pod()?)?;
                missing(&set)
            }
            _ => missing(last_workload),
        }
    }

    /// Returns true if a pod or a pod template in the claim's namespace has an annotation that
    /// names the claim's key or address.
    fn is_asked_for(&self, claim: &Claim, key: &ClaimKey) -> bool {
        let name = &claim.name;
        let mut pods = self.pods(&name.cluster, &name.namespace).iter();
        pods.any(|pod| mention_claim(&pod.fact.annotations, claim, key))
            || self.annotated(&name.cluster).iter().any(|workload| {
                workload.namespace == name.namespace.as_str()
                    && mention_claim(
                        &annotations::normalize(workload.pod_annotations.clone()),
                        claim,
                        key,
                    )
            })
    }
}

/// Returns true if these annotations name the claim's key or address. The check is generous, so
/// that a claim is not wrongly reported as orphaned. It accepts annotations for any interface, any
/// position in a list, and the annotations of other IPAM plugins.
fn mention_claim(annotations: &BTreeMap<String, String>, claim: &Claim, key: &ClaimKey) -> bool {
    let has_address = |list: AddressList| {
        let mut ranges = list.ranges().into_iter();
        ranges.any(|range| claim.addresses.iter().any(|at| range.contains(*at)))
    };
    annotations.iter().any(|(name, value)| {
        let is_address = name.starts_with(ADDRESS_ANNOTATION) || is_from_other_ipam(name);
        is_address && AddressList::parse(value).is_ok_and(has_address)
            || name.starts_with(CLAIM_ANNOTATION) && value.eq_ignore_ascii_case(key.as_str())
    })
}
