//! One virtual machine, as KubeVirt would run it. A script says what happens to it.

use super::{Fleet, Sandbox, Stage, Wish, uid_text};
use crate::make;
use berth_proto::v1::{VmInstanceFact, VmMigrationState, WorkloadFact};
use berth_testkit_core::random::Random;
use std::collections::BTreeMap;

const NAME: &str = "guest";
const KINDS: [&str; 3] = [
    "VirtualMachine",
    "VirtualMachineInstance",
    "VirtualMachineInstanceMigration",
];

/// What Kubernetes has of it.
#[derive(Clone, Debug, Default)]
pub struct Vm {
    /// Its object is gone.
    pub is_deleted: bool,
    /// The number of its present instance.
    pub instance: u64,
    /// Where the instance says that the guest runs.
    pub node: usize,
    /// The pods that name it as their owner, each with its instance; none = it is forged.
    pub pods: BTreeMap<usize, Option<u64>>,
    /// A migration has been asked for, and has not ended.
    pub is_migrating: bool,
    /// Of the instance's running or last migration.
    pub state: Option<VmMigrationState>,
}

// === impl Fleet ===

impl Fleet {
    /// The instance that KubeVirt has started this pod for.
    pub fn instance_of(&self, pod: usize) -> Option<u64> {
        *self.vm.as_ref()?.pods.get(&pod)?
    }

    /// Whether these are source and target of a migration, between which the guest is at most in one.
    pub fn are_one_instance(&self, sandbox: &Sandbox, other: &Sandbox) -> bool {
        let instance = self.instance_of(sandbox.pod);
        instance.is_some() && instance == self.instance_of(other.pod) && sandbox.node != other.node
    }

    /// What the pod says of its owner, if it names the machine.
    pub fn vm_owner(&self, pod: usize) -> Option<String> {
        let names_it = self.vm.as_ref()?.pods.contains_key(&pod);
        names_it.then(|| format!("{}/{NAME}", KINDS[1]))
    }

    /// All facts about the machine, also those that are gone.
    pub fn vm_facts(&self) -> Vec<WorkloadFact> {
        let Some(vm) = &self.vm else {
            return Vec::new();
        };
        let listed = vm.pods.iter().filter(|(_, of)| **of == Some(vm.instance));
        let instance = VmInstanceFact {
            uid: format!("instance-{}", vm.instance),
            node: make::node_name(vm.node).to_string(),
            pod_uids: listed
                .filter_map(|(pod, _)| self.pods[*pod].uid.map(uid_text))
                .collect(),
            migration: vm.state.clone(),
        };
        let [machine, mut running, mut migration] = KINDS.map(|kind| WorkloadFact {
            namespace: make::namespace().to_string(),
            name: format!("{kind}/{NAME}"),
            gone: vm.is_deleted,
            ..WorkloadFact::default()
        });
        running.instance = Some(instance);
        (migration.migrates, migration.gone) = (NAME.into(), !vm.is_migrating);
        let complete = KINDS.map(|kind| WorkloadFact {
            name: format!("{kind}/"),
            ..WorkloadFact::default()
        });
        [machine, running, migration]
            .into_iter()
            .chain(complete)
            .collect()
    }

    /// The pod is deleted, and its kubelet ends the sandbox that it has.
    pub fn delete(&mut self, pod: usize, random: &mut Random, wishes: &mut Vec<Wish>) {
        (self.pods[pod].uid, self.pods[pod].absent_at) = (None, self.now);
        let is_there = |id: &_| {
            self.sandboxes
                .get(id)
                .is_some_and(|it| it.stage != Stage::Gone)
        };
        if let Some(id) = self.pods[pod].sandbox.filter(is_there) {
            self.kill(id, false, random, wishes);
        }
    }
}
