//! Verifies that a pod belongs to a KubeVirt VirtualMachineInstance (VMI). It also admits the
//! target pod of a live migration as a standby, which is a second sandbox for the same claim.
//!
//! KubeVirt names the target pod in `migrationState` only once that pod runs, which is after its
//! ADD. Until then, Berth accepts a weaker proof: the VMI lists the pod, and has a migration in
//! progress. That is enough to become a standby. The address moves to the pod only once
//! `migrationState` names it.

use super::super::claim::{holder, verdict};
use super::super::other_zone::check_zone;
use super::{Case, Choice, Decision, Found, Step, refuse, refused};
use crate::holder::Verdict;
use berth_domain::command::BindClaim;
use berth_domain::id::{PodIdentity, PodName, PodUid};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, Claim, ClaimState};
use berth_proto::v1::VmInstanceFact;
use berthd_facts::{INSTANCE, Object};
use berthd_replica::failure::Failure;
use berthd_replica::planted::{self, Planted};

/// A pod that has been verified to belong to a VirtualMachineInstance.
pub(super) struct Launcher {
    pub vm: String,
    pub instance: VmInstanceFact,
    pub is_target: bool,
}

pub(super) fn lists_pod(instance: &VmInstanceFact, pod: &PodIdentity) -> bool {
    let mut named = instance
        .migration
        .iter()
        .flat_map(|state| [&state.source_pod, &state.target_pod]);
    if instance.pod_uids.is_empty() {
        named.any(|name| name == pod.name.as_str())
    } else {
        instance.pod_uids.iter().any(|uid| uid == pod.uid.as_str())
    }
}

// === impl Case ===

impl Case<'_> {
    /// Verifies that the ADD's pod belongs to the VirtualMachineInstance `vm`. Returns a decision
    /// to wait if that cannot be verified yet.
    pub(super) fn launcher(&self, vm: &str) -> Step<Launcher> {
        let pod = &self.add.request.pod;
        let unproven = |why: &str| {
            let reason = format!(
                "VirtualMachineInstance {vm} {why}, and only pods that KubeVirt starts for it get its address; see `kubectl describe vmi \
                 {vm} -n {}`",
                pod.namespace
            );
            Err(self.wait(Failure::Refused(Refusal::Invalid {
                field: "the pod's owner",
                reason,
            })))
        };
        let instance = match self.object(INSTANCE, vm) {
            Object::Known(fact, _) => fact.instance.clone().unwrap_or_default(),
            Object::Gone(_) => return unproven("does not exist"),
            Object::Missing(reason) => return Err(self.await_facts(reason)),
            Object::Unreported => {
                let reason = "include no VirtualMachineInstances (berth-operator needs --objects and permission to list them)";
                return Err(self.await_facts(reason.into()));
            }
        };
        let is_trusted = planted::has(Planted::MigrationUnproven);
        let is_target = is_trusted || self.is_target(vm, &instance);
        if !lists_pod(&instance, pod) && !is_trusted {
            return unproven("does not list this pod in its status");
        }
        if !is_target
            && !instance.node.is_empty()
            && !self.node.name.matches_lenient(&instance.node)
        {
            return unproven(&format!(
                "runs on node {} and is not migrating to this pod",
                instance.node
            ));
        }
        let vm = vm.to_owned();
        Ok(Launcher {
            vm,
            instance,
            is_target,
        })
    }

    fn is_target(&self, vm: &str, instance: &VmInstanceFact) -> bool {
        let pod = &self.add.request.pod;
        match &instance.migration {
            Some(state) if state.target_pod == pod.name.as_str() => !state.failed,
            Some(state) if !state.target_pod.is_empty() && !state.arrived && !state.failed => false,
            _ => self
                .world
                .facts
                .is_migrating(&self.add.key.cluster, &pod.namespace, vm),
        }
    }

    /// Decides the ADD of a live migration's target pod. That pod becomes a standby, which shares
    /// the claim with the source pod. Returns `None` unless the pod is a migration target, and
    /// another pod of the same virtual machine holds the claim.
    pub(super) fn standby(&self, claim: &Claim, launcher: &Launcher) -> Step<Option<Decision>> {
        let ClaimState::Bound { key, .. } = &claim.state else {
            return Ok(None);
        };
        let is_source = |row: &&Allocation| {
            row.pod != self.add.request.pod && lists_pod(&launcher.instance, &row.pod)
        };
        let source = self.world.view.static_sandbox(key).filter(is_source);
        let Some(source) = source.filter(|_| launcher.is_target) else {
            return Ok(None);
        };
        if let Some(why) = self.obstacle() {
            let reason = format!(
                "{} cannot follow a live migration, because {why}; restart the virtual machine on the other node, or run it without a static address",
                claim.name
            );
            return Err(refuse("claim", reason));
        }
        check_zone(&claim.name, claim.vswitch, self.node, self.world)
            .map_err(|refusal| refused(refusal.into()))?;
        self.await_earlier_standby(claim)?;
        let names = PodName::new(&launcher.vm)
            .and_then(|vm| Ok((vm, PodUid::new(&launcher.instance.uid)?)));
        let (vm, instance) =
            names.map_err(|error| refuse("VirtualMachineInstance", error.to_string()))?;
        Ok(Some(Decision::Bind(Choice {
            vswitch: claim.vswitch,
            eni: None,
            addresses: claim.addresses.clone(),
            claim: BindClaim::Standby {
                claim: claim.id,
                vm,
                instance,
                source: source.pod.uid.clone(),
            },
            facts: self.known.version,
            found: Found::Given,
        })))
    }

    /// Returns the reason why an address on this interface could not follow a live migration, or
    /// `None` if it could.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        let plugin = self.add.request.plugin.as_ref();
        if self.node.pool.is_some() || self.node.eni_slots > 0 {
            Some(
                "the cloud assigns an ENI's address to one machine at a time, and takes seconds to move it",
            )
        } else if self.add.key.is_of_cluster_network()
            && plugin.is_some_and(|plugin| !plugin.routes_subnets)
        {
            Some(
                "another CNI plugin creates the pod's interface, so the old and the new pod would use the address at the same time",
            )
        } else if self.add.key.is_of_cluster_network()
            && plugin.is_some()
            && self.node.endpoint.is_none()
        {
            // A node has an endpoint only if it runs a current agent that receives route updates
            // from the servers.
            Some(
                "this node cannot update its routes when the virtual machine moves (that needs berth-cni as the main plugin, and an \
                 up-to-date agent with the overlay or --pod-cidr)",
            )
        } else {
            None
        }
    }

    /// Returns a decision to wait if a sandbox from the previous migration may still exist. The
    /// ledger checks this again.
    fn await_earlier_standby(&self, claim: &Claim) -> Step<()> {
        let settled_at_ms = claim.migration.as_ref().map_or(0, |row| row.settled_at_ms);
        if self.world.ledger_ms() < settled_at_ms {
            return Err(self.wait(Failure::HandOverPending {
                claim: claim.name.clone(),
                holder: "a pod that was just deleted".into(),
                retry_after_ms: settled_at_ms - self.world.ledger_ms(),
            }));
        }
        let Some(row) = claim
            .standby()
            .and_then(|key| self.world.view.static_sandbox(key))
        else {
            return Ok(());
        };
        let request = &self.add.request;
        let has_boots = !row.boot.as_str().is_empty() && !request.boot.as_str().is_empty();
        let is_replaced = row.node == self.node.id
            && (row.pod == request.pod || has_boots && row.boot != request.boot);
        if is_replaced || verdict(&row.key, self.world) == Verdict::Silenced {
            return Ok(());
        }
        Err(self.wait(Failure::HandOverAwaited {
            holder: format!("two pods of an earlier migration, including {}", holder(&row.key, row.node, self.world)),
            awaited: "that pod to be removed; if its node is lost, switch it off, and then delete the Node or taint it with node.kubernetes.io/out-of-service".into(),
            retry_after_ms: None,
        }))
    }
}
