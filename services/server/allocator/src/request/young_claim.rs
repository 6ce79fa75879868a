//! Detects a race in which a pod starts just before its claim template or PodNetworking rule is
//! applied. The pod's ADD then creates a claim that ignores the template or rule.

use super::{AddressRequest, Rows, Wanted};
use berth_conventions::kind::Kind;
use berth_domain::id::ClaimIdentity;
use berthd_facts::Facts;
use berthd_facts::declared::is_created_with_resource;

impl AddressRequest {
    /// Returns true if the pod's claim should be ended the next time that the pod starts. Two
    /// conditions must hold:
    /// - Only one sandbox has ever used the claim.
    /// - The claim was created just before a claim template that selects the pod, or just before a
    ///   rule that gives the pod other vSwitches.
    pub fn should_end_own_claim(&self, rows: &impl Rows, facts: &Facts) -> bool {
        let Some(claim) = self
            .existing
            .as_ref()
            .filter(|claim| matches!(claim.name.identity, ClaimIdentity::Pod(_)))
        else {
            return false;
        };
        let made = claim.id.revision();
        let is_of_its_release = |namespace: &str, kind: Kind, name: &str| {
            let object = facts.applied(&claim.name.cluster, namespace, kind, name);
            object.is_some_and(|object| {
                !object.fact.is_edited
                    && is_created_with_resource(claim, object.fact.created_wall_ms)
            })
        };
        match (self.asked.shared.get(), &self.rule) {
            _ if claim.generation.0 != made.0 => false,
            (Some(Wanted::Slot(template)), _) => {
                let name = &template.name;
                rows.claim_row(&name.slot(0))
                    .is_some_and(|slot| slot.id.revision() > made)
                    && is_of_its_release(
                        name.namespace.as_str(),
                        Kind::IPClaimTemplate,
                        name.name.as_str(),
                    )
            }
            (None, Some(rule)) if self.asked.vswitch.get().is_none() => {
                let vswitches = &rule.spec.vswitches;
                !vswitches.is_empty()
                    && !vswitches.contains(&claim.vswitch)
                    && rule.id.0 > made.0
                    && is_of_its_release("", Kind::PodNetworking, rule.name.as_str())
            }
            _ => false,
        }
    }
}
