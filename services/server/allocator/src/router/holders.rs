//! Acts when [`crate::holder`] concludes that a pod which holds an address is gone or must be cut
//! off. It fences such pods, which means cutting them off from the network. It releases the
//! addresses of pods that are gone.
//!
//! The results of these proposals are ignored, because the checks run again every second and repeat
//! whatever failed.

use super::actors::TermActors;
use super::orphans::Suspect;
use super::sessions::release_for_dead_node;
use super::vms::ignore_result;
use crate::cloud::CheckMachine;
use crate::holder::{Judge, Proof, Verdict};
use crate::term::Holder;
use berth_domain::command::{Command, FenceChange, Release, SetFence};
use berth_domain::id::ClaimName;
use berth_domain::row::{Allocation, ClaimState, FencedBind, Node};

impl TermActors {
    /// Releases the addresses of pods that have been proven to be gone for long enough.
    pub(super) fn release_departed(&self, gone: Vec<Suspect>) {
        for gone in gone {
            self.release_holder(&gone.allocation, &gone.proof);
        }
    }

    /// For every claim that an ADD is waiting for, checks whether the pod that holds the claim is
    /// gone. All such claims are checked, because many different changes in Kubernetes can affect
    /// the answer.
    pub(super) fn hand_over_all(&self) {
        let mut awaited = Vec::from_iter(self.term.watchers.borrow().keys().cloned());
        awaited.sort();
        self.hand_over(&awaited);
    }

    pub(super) fn hand_over(&self, awaited: &[ClaimName]) {
        let view = self.term.view.borrow();
        let judge = Judge::new(&*view, &self.term.facts, &self.term.sessions);
        for claim in awaited.iter().filter_map(|name| view.claim(name)) {
            // Skip a claim that has a second (standby) sandbox from a live migration. The wait
            // until the old pod is cut off is tied to the claim's generation, and the standby would
            // replace that generation. In this case the old pod's address is released by its DEL
            // instead.
            if let ClaimState::Bound { key, .. } = &claim.state
                && claim.standby().is_none()
                && let Some(row) = view.static_sandbox(key)
            {
                self.follow_verdict(&judge, row);
            }
        }
    }

    /// Updates the list of nodes to probe, and continues the work on every fence. A fence is a
    /// record that an old pod must be cut off from the network. The work continues even if no pod
    /// is waiting for the address any more.
    pub(super) fn follow_fences(&self) {
        let view = self.term.view.borrow();
        let sessions = &self.term.sessions;
        if view.recovering().is_some() {
            return sessions.note_recovery();
        }
        let judge = Judge::new(&*view, &self.term.facts, sessions);
        sessions.set_silent_nodes(judge.silent_nodes());
        let mut fenced = Vec::from_iter(view.nodes().filter(|node| !node.fences.binds.is_empty()));
        fenced.sort_by_key(|node| node.id);
        for node in fenced {
            for bind in &node.fences.binds {
                let row = view.static_sandbox(&bind.key);
                match row.filter(|row| row.generation == bind.generation) {
                    Some(row) if self.is_awaited(row) => {}
                    Some(row) => self.follow_verdict(&judge, row),
                    None => self.remove_if_blocked(node, bind),
                }
            }
        }
    }

    fn is_awaited(&self, row: &Allocation) -> bool {
        let view = self.term.view.borrow();
        let claim = row.claim.and_then(|id| view.claim_by_id(id));
        claim.is_some_and(|claim| self.term.watchers.borrow().contains_key(&claim.name))
    }

    fn follow_verdict(&self, judge: &Judge<'_>, row: &Allocation) {
        let view = self.term.view.borrow();
        if view.recovering().is_some() {
            return;
        }
        let bind = Holder {
            node: row.node,
            generation: row.generation,
        };
        let is_pooled = view
            .node_by_id(row.node)
            .is_some_and(|node| node.pool.is_some());
        let is_machine_off = is_pooled && self.term.troubles.borrow().is_off(bind);
        match judge.verdict_for_awaited(row, is_machine_off) {
            Verdict::Gone(proof) => return self.release_holder(row, &proof),
            Verdict::Vetoed(proof) | Verdict::Block(proof) => self.fence(row, &proof, false),
            Verdict::Drop(proof) => self.fence(row, &proof, true),
            Verdict::Stays | Verdict::Unmet(_) | Verdict::Detach | Verdict::Silenced => {}
        }
        if let Some(cloud) = &self.cloud
            && is_pooled
            && self.term.makes_enis.get()
        {
            cloud.deliver(CheckMachine(bind));
        }
    }

    /// Releases the addresses of a pod that is gone. First it records a fence for the pod. If the
    /// node's agent comes back, the fence makes the agent block the pod's traffic.
    fn release_holder(&self, row: &Allocation, proof: &Proof) {
        let container = &row.key.container;
        tracing::info!(%container, reason = proof.reason, "releasing the addresses of a pod that is gone, although no CNI DEL arrived");
        self.fence(row, proof, false);
        let release = Release {
            pod_gone: proof.pod_gone,
            ..release_for_dead_node(&row.key, row.node, row.generation)
        };
        self.propose_with_reason(
            Command::Release(release),
            proof.facts,
            &proof.reason,
            ignore_result(),
        );
    }

    /// Proposes a fence for the allocation's pod, if one is needed. A fence is a ledger record that
    /// the pod must be cut off from the network. Only the node's agent can end a fence, so a node
    /// that never had an agent gets none.
    fn fence(&self, row: &Allocation, proof: &Proof, by_overlay: bool) {
        let view = self.term.view.borrow();
        let known = view
            .node_by_id(row.node)
            .and_then(|node| node.fences.find(row.generation));
        let is_needed = by_overlay
            || known.is_none() && row.claim.is_some() && view.session(row.node).is_some();
        if is_needed {
            let change = FenceChange::Add {
                key: (*row.key).clone(),
                generation: row.generation,
                by_overlay,
            };
            let command = Command::SetFence(SetFence {
                node: row.node,
                change,
            });
            self.propose_with_reason(command, proof.facts, &proof.reason, ignore_result());
        }
    }

    /// Removes the fence (the order to cut off a pod) for an allocation that has been released,
    /// once the node's agent confirms that it has blocked the pod.
    fn remove_if_blocked(&self, node: &Node, bind: &FencedBind) {
        let epoch = self
            .term
            .view
            .borrow()
            .session(node.id)
            .map(|row| row.epoch);
        let report = epoch.and_then(|epoch| self.term.sessions.fence_report(epoch));
        if !report.is_some_and(|report| report.blocked.contains(&bind.generation)) {
            return;
        }
        let reason = "the node's agent has blocked the old pod";
        let change = FenceChange::Remove(bind.generation);
        let command = Command::SetFence(SetFence {
            node: node.id,
            change,
        });
        self.propose_with_reason(command, None, reason, ignore_result());
    }
}
