//! Collects the changes of a merge step. Such a step reuses the logic of several commands, and each
//! part must see the result of the previous ones.

use crate::apply::Context;
use crate::apply::ending::{self, Ending};
use crate::id::Revision;
use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::{AddressState, Allocation, Change, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

/// A clone of the ledger, and the changes that have been installed in it so far.
pub(super) struct Draft<'a> {
    context: &'a Context<'a>,
    ledger: Ledger,
    changes: Vec<Change>,
    /// The last revision that the ledger and the copy have in common.
    shared: Revision,
}

impl<'a> Draft<'a> {
    pub(super) fn new(context: &'a Context<'a>, shared: Revision) -> Self {
        Self {
            context,
            ledger: context.ledger.clone(),
            changes: Vec::new(),
            shared,
        }
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the revision that the command will get.
    pub(super) fn revision(&self) -> Revision {
        self.context.revision
    }

    pub(super) fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    /// Runs `decide` on the clone, and installs its changes there.
    pub(super) fn step(&mut self, decide: impl FnOnce(&Context) -> Vec<Change>) {
        let changes = decide(&self.current());
        self.install(changes);
    }

    /// Like [`Self::step`], for logic that can refuse.
    pub(super) fn try_step(
        &mut self,
        decide: impl FnOnce(&Context) -> Result<Vec<Change>, Refusal>,
    ) -> Result<(), Refusal> {
        let changes = decide(&self.current())?;
        self.install(changes);
        Ok(())
    }

    fn current(&self) -> Context<'_> {
        Context {
            ledger: &self.ledger,
            revision: self.context.revision,
            now_ms: self.context.now_ms,
            wall_ms: self.context.wall_ms,
        }
    }

    fn install(&mut self, changes: Vec<Change>) {
        self.ledger.install(&changes);
        self.changes.extend(changes);
    }

    /// Returns true if the pod started at or before the last revision that the ledger and the copy
    /// have in common.
    pub(super) fn is_shared(&self, pod: &Allocation) -> bool {
        pod.generation.0 <= self.shared.0
    }

    /// Call this for a pod whose address the copy uses for something else. If the pod started
    /// before the histories diverged, it must have ended in the lost changes, so its
    /// allocation is released. The pod is kept if it has a claim, or if its node has already
    /// reported in this recovery.
    pub(super) fn release_if_ended(&mut self, pod: &Arc<Allocation>) {
        let recovery = self.ledger.recovery();
        let is_unreported = recovery.is_some_and(|row| row.waiting.contains(&pod.node));
        if self.is_shared(pod) && is_unreported && pod.claim.is_none() {
            self.step(|context| {
                let mut changes = Vec::new();
                ending::end(context, &mut changes, pod, Ending::default());
                changes.push(ending::allocation_removal(pod));
                changes
            });
        }
    }

    /// Frees the vSwitch's addresses for which `is_removed` is true, if they are only pre-allocated
    /// or belong to pods that have ended. They would otherwise block the change to the vSwitch.
    pub(super) fn vacate(&mut self, vswitch: &VSwitch, is_removed: impl Fn(IpAddr) -> bool) {
        let rows = self.ledger.addresses(vswitch.id);
        for (address, state) in Vec::from_iter(rows.filter(|(at, _)| is_removed(*at))) {
            if let Some(pod) = self.ledger.holder(address).cloned() {
                self.release_if_ended(&pod);
            } else if let AddressState::Idle { eni: None, .. }
            | AddressState::Lent { eni: None, .. } = state
            {
                let since = self.revision();
                let free = Some(AddressState::Free { since });
                self.install(vec![Change::address(
                    vswitch.id,
                    address,
                    Some(state),
                    free,
                )]);
            }
        }
    }
}
