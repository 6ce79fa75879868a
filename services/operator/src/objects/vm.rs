//! Converts KubeVirt's objects and IPAMClaims into reports for the servers. IPAMClaim is a standard
//! resource from the Kubernetes Network Plumbing Working Group. A cluster may not have the CRDs of
//! either project.

use std::collections::{BTreeMap, HashMap};

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{IpamClaimFact, VmInstanceFact, VmMigrationState, WorkloadFact};
use serde::Deserialize;
use serde_json::Value;

use super::workload::{PodTemplate, bare_workload_fact};
use super::{Metadata, Name, Object};
use crate::terms::Phase;

/// The pod annotation that lists the secondary networks that Multus attaches.
const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
const KUBEVIRT: &str = "kubevirt.io/v1";

/// A KubeVirt VirtualMachine. It persists across restarts, each of which creates a new instance.
#[derive(Clone, Debug, Deserialize)]
pub struct VirtualMachine {
    metadata: Metadata,
    #[serde(default)]
    spec: MachineSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct MachineSpec {
    /// The template of the machine's instances. KubeVirt copies its annotations to their pods.
    template: PodTemplate,
}

/// A KubeVirt VirtualMachineInstance, which is one run of a virtual machine.
#[derive(Clone, Debug, Deserialize)]
pub struct Instance {
    metadata: Metadata,
    #[serde(default)]
    status: Status,
}

/// A KubeVirt VirtualMachineInstanceMigration, which requests a live migration of an instance to
/// another node.
#[derive(Clone, Debug, Deserialize)]
pub struct Migration {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

/// An IPAMClaim, which requests that an interface keeps its addresses when its pod is replaced.
#[derive(Clone, Debug, Deserialize)]
pub struct IpamClaim {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

/// The `spec` fields that Berth uses from migrations and IPAMClaims. Fields that a kind lacks stay
/// empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    vmi_name: String,
    network: String,
    interface: String,
}

/// The `status` fields that Berth uses from instances, migrations and IPAMClaims. Fields that a
/// kind lacks stay empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    phase: Phase,
    node_name: String,
    active_pods: BTreeMap<String, String>,
    migration_state: Option<MigrationState>,
    ips: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct MigrationState {
    source_pod: String,
    target_pod: String,
    target_node_domain_ready_timestamp: Option<String>,
    completed: bool,
    failed: bool,
}

/// Returns the IPAMClaim that each of the pod's interfaces should use, according to the pod's
/// Multus annotation. The keys are interface names. As in Multus, an unnamed interface is called
/// `netN`, where N is its position in the annotation's list.
pub(super) fn ipam_claim_references(pod: &Metadata) -> HashMap<String, String> {
    // Ignore the annotation if it is not JSON. Its short, comma-separated form cannot reference an
    // IPAMClaim.
    let list = pod
        .annotations
        .get(NETWORKS)
        .and_then(|text| serde_json::from_str::<Vec<Value>>(text).ok());
    let reference = |(entry, position): (Value, usize)| {
        let text = |key: &str| {
            entry[key]
                .as_str()
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        let interface = text("interface").unwrap_or_else(|| format!("net{position}"));
        Some((interface, text("ipam-claim-reference")?))
    };
    list.into_iter()
        .flatten()
        .zip(1..)
        .filter_map(reference)
        .collect()
}

/// Implements the parts of `Object` that are the same for the four optional kinds in this module.
macro_rules! defined_by_others {
    () => {
        const IS_OPTIONAL: bool = true;

        fn metadata(&self) -> &Metadata {
            &self.metadata
        }

        fn gone(name: Name, _: String) -> Report {
            Report::Workload(bare_workload_fact::<Self>(name, true))
        }

        fn completeness_report(is_complete: bool) -> Option<Report> {
            let nameless = Metadata::default().key();
            Some(Report::Workload(bare_workload_fact::<Self>(
                nameless,
                !is_complete,
            )))
        }
    };
}

impl Object for VirtualMachine {
    const KIND: &str = "virtualmachines";
    const TYPE: (&str, &str) = (KUBEVIRT, "VirtualMachine");
    const PATH: &str = "/apis/kubevirt.io/v1/virtualmachines";
    defined_by_others!();

    fn fact(self) -> Report {
        let mut pod = self.spec.template.metadata;
        Report::Workload(WorkloadFact {
            pod_annotations: pod.take_berth_annotations(),
            pod_labels: pod.labels,
            ..bare_workload_fact::<Self>(self.metadata.key(), false)
        })
    }
}

impl Object for Instance {
    const KIND: &str = "virtualmachineinstances";
    const TYPE: (&str, &str) = (KUBEVIRT, "VirtualMachineInstance");
    const PATH: &str = "/apis/kubevirt.io/v1/virtualmachineinstances";
    defined_by_others!();

    fn fact(self) -> Report {
        let migration = self.status.migration_state.map(|state| VmMigrationState {
            arrived: state.completed || state.target_node_domain_ready_timestamp.is_some(),
            failed: state.failed,
            source_pod: state.source_pod,
            target_pod: state.target_pod,
        });
        Report::Workload(WorkloadFact {
            instance: Some(VmInstanceFact {
                uid: self.metadata.uid.clone(),
                node: self.status.node_name,
                pod_uids: self.status.active_pods.into_keys().collect(),
                migration,
            }),
            ..bare_workload_fact::<Self>(self.metadata.key(), false)
        })
    }
}

impl Object for Migration {
    const KIND: &str = "virtualmachineinstancemigrations";
    const TYPE: (&str, &str) = (KUBEVIRT, "VirtualMachineInstanceMigration");
    const PATH: &str = "/apis/kubevirt.io/v1/virtualmachineinstancemigrations";
    defined_by_others!();

    fn fact(self) -> Report {
        let has_ended = self.status.phase.has_ended();
        Report::Workload(WorkloadFact {
            migrates: self.spec.vmi_name,
            ..bare_workload_fact::<Self>(self.metadata.key(), has_ended)
        })
    }
}

impl Object for IpamClaim {
    const KIND: &str = "ipamclaims";
    const TYPE: (&str, &str) = ("k8s.cni.cncf.io/v1alpha1", "IPAMClaim");
    const PATH: &str = "/apis/k8s.cni.cncf.io/v1alpha1/ipamclaims";
    defined_by_others!();

    fn fact(self) -> Report {
        let kinds = [VirtualMachine::TYPE.1, Instance::TYPE.1];
        let mut owners = self.metadata.owner_references.iter();
        let vm = owners.find(|owner| kinds.contains(&owner.kind.as_str()));
        Report::Workload(WorkloadFact {
            ipam_claim: Some(IpamClaimFact {
                network: self.spec.network,
                interface: self.spec.interface,
                vm: vm.map(|owner| owner.name.clone()).unwrap_or_default(),
                addresses: self.status.ips,
            }),
            ..bare_workload_fact::<Self>(self.metadata.key(), false)
        })
    }
}
