//! Lets a virtual machine keep the address that it already has when it gets a new claim. The
//! address may have been imported, or may belong to an earlier claim.

use super::instance::{Launcher, lists_pod};
use super::{Case, Decision, Plan, Step};
use crate::imported;
use berth_domain::command::{Command, TransferClaim};
use berth_domain::id::{ClaimName, VSwitchId};
use berth_domain::row::{Allocation, AllocationType, ClaimState, Policy};
use berth_proto::v1::VmInstanceFact;
use berthd_facts::{INSTANCE, Object};
use std::net::IpAddr;

fn allows(plan: &Plan, vswitch: VSwitchId, addresses: &[IpAddr]) -> bool {
    plan.candidates.iter().any(|row| row.id == vswitch)
        && plan.requested.iter().all(|at| addresses.contains(at))
}

impl Case<'_> {
    /// Lets a virtual machine keep an imported address during its first live migration. The address
    /// has no claim yet. So if the pod is the migration's target, this returns an `Err` with the
    /// decision to first create a claim for the source pod's address.
    pub(super) fn keep_imported(
        &self,
        name: &ClaimName,
        policy: Policy,
        plan: &Plan,
        launcher: &Launcher,
    ) -> Step<()> {
        let can_follow = launcher.is_target && self.obstacle().is_none();
        match self.imported_source(&launcher.instance) {
            Some(row) if can_follow && allows(plan, row.vswitch, &row.addresses) => Err(Box::new(
                Decision::Claim(imported::claim(row, name.clone(), policy).into()),
            )),
            _ => Ok(()),
        }
    }

    /// Returns true if this is a secondary interface on which the virtual machine has an imported
    /// address, and no PodNetworking rule forbids a claim for it.
    pub(super) fn has_imported_secondary(&self, vm: &str) -> bool {
        let Object::Known(fact, _) = self.object(INSTANCE, vm) else {
            return false;
        };
        let rule = self.known.rule.as_ref();
        !self.add.key.is_of_cluster_network()
            && rule.is_none_or(|rule| rule.spec.allocation != AllocationType::ElasticOnly)
            && fact
                .instance
                .as_ref()
                .is_some_and(|instance| self.imported_source(instance).is_some())
    }

    /// Finds the pod in which the virtual machine currently runs. Returns that pod's imported
    /// allocation for the same interface as the ADD's, if it has one.
    fn imported_source(&self, instance: &VmInstanceFact) -> Option<&Allocation> {
        let key = &self.add.key;
        let pod = &self.add.request.pod;
        let view = self.world.view;
        view.imported_launchers().find(|row| {
            (&row.key.cluster, &row.pod.namespace, &row.key.interface)
                == (&key.cluster, &pod.namespace, &key.interface)
                && row.pod != *pod
                && lists_pod(instance, &row.pod)
                && view
                    .node_by_id(row.node)
                    .is_some_and(|node| node.name.matches_lenient(&instance.node))
        })
    }

    /// Handles a virtual machine that already had a claim for this interface before it got an
    /// IPAMClaim. While a pod holds the old claim, the ADD uses that claim. Once no pod holds it,
    /// the claim is renamed to `to`. In both cases the decision is returned as an `Err`.
    pub(super) fn inherit(&self, to: &ClaimName, plan: &Plan, launcher: &Launcher) -> Step<()> {
        let earlier = self
            .of_vm(&launcher.vm)
            .and_then(|name| self.world.view.claim(&name))
            .filter(|claim| {
                claim.policy == Policy::Delete && allows(plan, claim.vswitch, &claim.addresses)
            });
        let decision = match earlier {
            None => None,
            Some(claim) if matches!(claim.state, ClaimState::Bound { .. }) => {
                self.existing(&claim.name, Some(launcher))?
            }
            Some(claim) => Some(Decision::Claim(Box::new(Command::TransferClaim(
                TransferClaim {
                    claim: claim.id,
                    to: to.clone(),
                    override_holder: false,
                },
            )))),
        };
        decision.map_or(Ok(()), |decision| Err(Box::new(decision)))
    }
}
