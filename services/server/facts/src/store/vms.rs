//! Stores the reported state of KubeVirt virtual machines, their instances and migrations, and of
//! IPAMClaims.

use super::list::FACTS_MAX;
use super::{Facts, Lookup, invalid};
use berth_domain::command::FactsVersion;
use berth_domain::id::{
    AttachmentKey, ClaimIdentity, ClaimName, ClusterName, Namespace, PodIdentity, PodName,
};
use berth_proto::v1::WorkloadFact;
use berth_proto::v1::facts_report::Report;
use berthd_replica::failure::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix of the name under which a VirtualMachine is reported.
pub(crate) const VM: &str = "VirtualMachine/";
/// The prefix of the name under which a VirtualMachineInstance is reported. The `owner` field of
/// the instance's pods has the same prefix.
pub const INSTANCE: &str = "VirtualMachineInstance/";
/// The prefix of the name under which an IPAMClaim is reported.
pub const IPAM_CLAIM: &str = "IPAMClaim/";
const MIGRATION: &str = "VirtualMachineInstanceMigration/";

/// One cluster's KubeVirt objects and IPAMClaims, keyed by namespace and "KIND/NAME".
#[derive(Default)]
pub(super) struct Vms(BTreeMap<(String, String), Arc<WorkloadFact>>);

/// The result of looking up a KubeVirt object or an IPAMClaim in the reported Kubernetes state.
#[derive(Clone, Debug)]
pub enum Object {
    /// Objects of this kind are not reported for the cluster.
    Unreported,
    /// The cluster's state is stale or still loading. Contains a human-readable reason.
    Missing(String),
    /// The object does not exist.
    Gone(FactsVersion),
    Known(Arc<WorkloadFact>, FactsVersion),
}

pub(super) fn is_vm_object(fact: &WorkloadFact) -> bool {
    [VM, INSTANCE, MIGRATION, IPAM_CLAIM]
        .iter()
        .any(|kind| fact.name.starts_with(kind))
}

/// Returns true if `report` shows that a migrating virtual machine has arrived at its target, or
/// that its migration has failed. The leader must then handle the migration immediately, because
/// the virtual machine receives no packets until it does.
pub(super) fn ends_a_migration(report: &Report) -> bool {
    let Report::Workload(WorkloadFact {
        instance: Some(instance),
        ..
    }) = report
    else {
        return false;
    };
    instance
        .migration
        .as_ref()
        .is_some_and(|state| state.arrived || state.failed)
}

// === impl Vms ===

impl Vms {
    pub(super) fn apply_report(&mut self, fact: WorkloadFact) -> Result<(), Failure> {
        let key = (fact.namespace.clone(), fact.name.clone());
        if fact.gone {
            self.0.remove(&key);
        } else if self.0.len() < FACTS_MAX || self.0.contains_key(&key) {
            self.0.insert(key, Arc::new(fact));
        } else {
            return Err(invalid(
                "report",
                format!(
                    "berth-operator reported more than {FACTS_MAX} virtual machine objects, which is the server's limit \
                     and cannot be raised; delete those that you no longer need"
                ),
            ));
        }
        Ok(())
    }
}

// === impl Facts ===

impl Facts {
    /// Looks up a KubeVirt object or an IPAMClaim. `kind` must be one of this module's name
    /// prefixes, such as [`VM`].
    pub fn object(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        kind: &str,
        name: &str,
    ) -> Object {
        let now_ms = self.now_ms();
        let state = self.state();
        let list = match state
            .clusters
            .get(cluster)
            .map(|known| known.usable(now_ms))
        {
            Some(Ok(Some(list))) => list,
            Some(Err(reason)) => return Object::Missing(reason),
            Some(Ok(None)) | None => return Object::Unreported,
        };
        match list
            .vms
            .0
            .get(&(namespace.to_string(), format!("{kind}{name}")))
        {
            Some(fact) => Object::Known(Arc::clone(fact), list.version()),
            None if list.vms.0.contains_key(&(String::new(), kind.to_owned())) => {
                Object::Gone(list.version())
            }
            None => Object::Unreported,
        }
    }

    /// Returns true if a migration of the virtual machine `vm` has been requested and has not
    /// finished.
    pub fn is_migrating(&self, cluster: &ClusterName, namespace: &Namespace, vm: &str) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let Some(Ok(Some(list))) = state
            .clusters
            .get(cluster)
            .map(|known| known.usable(now_ms))
        else {
            return false;
        };
        let from = list
            .vms
            .0
            .range((namespace.to_string(), MIGRATION.to_owned())..);
        from.take_while(|((object_namespace, name), _)| {
            object_namespace == namespace.as_str() && name.starts_with(MIGRATION)
        })
        .any(|(_, fact)| fact.migrates == vm)
    }

    /// Checks whether the virtual machine or IPAMClaim that owns a claim has been deleted. If so,
    /// returns the version of the report that shows this.
    ///
    /// A virtual machine counts as deleted only if both its VirtualMachine and its
    /// VirtualMachineInstance are gone. Either can exist alone: a stopped machine has no instance,
    /// and an instance can be created without a VirtualMachine.
    pub fn owner_deleted_version(&self, name: &ClaimName) -> Option<FactsVersion> {
        let gone = |kind, object: &PodName| match self.object(
            &name.cluster,
            &name.namespace,
            kind,
            object.as_str(),
        ) {
            Object::Gone(version) => Some(version),
            _ => None,
        };
        match &name.identity {
            ClaimIdentity::Vm(interface) => {
                gone(VM, &interface.vm).and(gone(INSTANCE, &interface.vm))
            }
            ClaimIdentity::IpamClaim(object) => gone(IPAM_CLAIM, object),
            _ => None,
        }
    }

    /// Records why a pod's ADD was refused, so that the reason can later be shown in the status of
    /// the pod's IPAMClaim. Does nothing unless the pod references an IPAMClaim for the same
    /// network and virtual machine.
    pub fn record_ipam_claim_refusal(
        &self,
        key: &AttachmentKey,
        pod: &PodIdentity,
        failure: &Failure,
    ) {
        if let Some(name) = self
            .ipam_claim_of(key, pod)
            .filter(|_| failure.event_reason().is_some())
        {
            let now_ms = self.now_ms();
            self.state()
                .observed
                .record_claim_failure(name, failure, now_ms);
        }
    }

    fn ipam_claim_of(&self, key: &AttachmentKey, pod: &PodIdentity) -> Option<ClaimName> {
        let Lookup::Known(fact, _) = self.pod(&key.cluster, &pod.namespace, &pod.name) else {
            return None;
        };
        let name = fact.ipam_claims.get(key.interface.as_str())?;
        let Object::Known(object, _) = self.object(&key.cluster, &pod.namespace, IPAM_CLAIM, name)
        else {
            return None;
        };
        let claim = object.ipam_claim.as_ref()?;
        let is_same_vm =
            claim.vm.is_empty() || fact.owner.strip_prefix(INSTANCE) == Some(&claim.vm);
        (is_same_vm && claim.network == key.network.as_str()).then_some(ClaimName {
            cluster: key.cluster.clone(),
            namespace: pod.namespace.clone(),
            identity: ClaimIdentity::IpamClaim(PodName::new(name).ok()?),
        })
    }

    /// Returns the IPAMClaims whose pods were recently refused an address, each with the reason.
    pub fn refused_ipam_claims(&self) -> Vec<(ClaimName, super::observed::Wait)> {
        let now_ms = self.now_ms();
        self.state().observed.refused_claims(now_ms)
    }
}
