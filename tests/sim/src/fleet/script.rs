//! What a script has kubelets, runtimes and machines do, where dice do it otherwise.

use super::{Fleet, SandboxId, Stage, Wish};
use berth_testkit_core::random::Random;

// === impl Fleet ===

impl Fleet {
    /// The pod's object is made, on this machine, and its kubelet starts it. What ran before lives on: it was deleted by force.
    pub fn schedule(&mut self, pod: usize, node: usize) {
        self.last_uid += 1;
        let (uid, now) = (self.last_uid, self.now);
        let pod = &mut self.pods[pod];
        (pod.uid, pod.node, pod.sandbox) = (Some(uid), node, None);
        (pod.absent_at, pod.rest_until) = (now, now);
    }

    /// The kubelet ends this sandbox, whose pod is deleted if it was its newest, and says so. Its link goes as late as it may.
    pub fn end(&mut self, id: SandboxId, random: &mut Random, wishes: &mut Vec<Wish>) {
        let (now, latest) = (self.now, self.now + 2_000 / self.moment_ms);
        let pod = self.sandboxes[&id].pod;
        let pod = &mut self.pods[pod];
        if pod.sandbox == Some(id) {
            (pod.uid, pod.absent_at) = (None, now);
        }
        self.kill(id, true, random, wishes);
        if let Some(sandbox) = self.sandboxes.get_mut(&id) {
            sandbox.link_until = Some(latest);
        }
    }

    /// The kubelet has given this sandbox up, and makes another for the same pod; nobody has said a word of it yet.
    pub fn give_up(&mut self, id: SandboxId) {
        let now = self.now;
        if let Some(sandbox) = self.sandboxes.get_mut(&id) {
            (sandbox.link_until, sandbox.may_end, sandbox.stage) = (Some(now), true, Stage::Gone);
        }
        self.let_go(id);
    }

    /// The runtime starts the container again, under the same id, once its DEL is acknowledged.
    pub fn start_again(&mut self, id: SandboxId, random: &mut Random, wishes: &mut Vec<Wish>) {
        let (pod, key) = (self.sandboxes[&id].pod, self.sandboxes[&id].key.clone());
        self.kill(id, true, random, wishes);
        self.pods[pod].again = Some(key);
    }

    /// The runtime says, perhaps once more, that this sandbox ends.
    pub fn say_deleted(&mut self, id: SandboxId, random: &mut Random, wishes: &mut Vec<Wish>) {
        self.send_delete(id, random, wishes);
    }

    /// The machine boots anew, and its kubelet makes new sandboxes for its pods.
    pub fn boot(&mut self, machine: usize, random: &mut Random, wishes: &mut Vec<Wish>) {
        self.reboot(machine, random, wishes);
    }

    /// The sandbox of a pod that has its addresses; none = it has none that its kubelet knows of.
    pub fn live(&self, pod: usize) -> Option<SandboxId> {
        let id = self.pods[pod].sandbox?;
        (self.sandboxes.get(&id)?.stage == Stage::Live).then_some(id)
    }
}
