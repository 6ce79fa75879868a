//! Decides which pod owns an address if several pods use it after a restore. It also decides when
//! strays become normal allocations.
//!
//! A stray is a running sandbox that a node reported after the restore, and that does not fit the
//! restored ledger.

use super::Ledger;
use crate::apply::{Context, resolve_stray};
use crate::command::{Command, ConfirmNode, Proposal, Word};
use crate::event::EventGroup;
use crate::id::{Generation, NodeId, RequestId, Revision};
use crate::legacy;
use crate::planted::{self, Planted};
use crate::row::{
    Allocation, Change, Eni, NO_NODE, Node, RecoveryKind, ReportedBind, Stray, UNKNOWN_NODES,
};
use std::net::IpAddr;
use std::sync::Arc;

impl Ledger {
    /// Returns the stray that counts as the owner of this address, if any. A stray is a sandbox
    /// that a node reported after a restore, and that does not fit the ledger. The owner gets the
    /// address's traffic, and network policies apply to the address as they do to the owner.
    ///
    /// The owner is the only sandbox that uses the address. If there are several, it is the one
    /// that got the address last before the data was lost.
    pub fn stray_holder(&self, address: IpAddr) -> Option<&Arc<Stray>> {
        if planted::has(Planted::StraysForgotten) {
            return None;
        }
        let best = self.strays_at(address).max_by_key(|stray| rank(stray))?;
        let equals = self
            .strays_at(address)
            .filter(|other| rank(other) == rank(best));
        let gives_way = |bound: &Arc<Allocation>| {
            let is_unreported = self
                .recovery()
                .is_some_and(|row| row.waiting.contains(&bound.node));
            // A single node can trigger a recovery by claiming that the ledger was rolled back.
            // Such a node must not be able to take a dynamic address that another node has
            // confirmed as its own.
            let is_confirmed = bound.claim.is_none()
                && bound.node != best.node
                && self
                    .recovery()
                    .is_some_and(|row| row.kind == RecoveryKind::RolledBack);
            is_unreported
                || !is_confirmed && !is_standby(best) && self.is_outdated_by(bound.generation, best)
        };
        (equals.count() == 1 && self.holder(address).is_none_or(gives_way)).then_some(best)
    }

    /// Returns each address that is owned by a stray (see [`Self::stray_holder`]), together with
    /// that stray.
    pub fn stray_holders(&self) -> impl Iterator<Item = (IpAddr, &Arc<Stray>)> {
        let addresses = self.strays().flat_map(|stray| &stray.addresses);
        addresses.filter_map(|address| Some((*address, self.stray_holder(*address)?)))
    }

    /// Returns the sandboxes that this node reported after a restore, and that do not fit the
    /// ledger. Sandboxes that were reported before cluster version 7 are left out, because the
    /// agent no longer tracks them.
    pub fn node_strays(&self, node: NodeId) -> impl Iterator<Item = &Arc<Stray>> {
        self.strays()
            .filter(move |row| row.node == node && row.details.is_some())
    }

    /// Returns true if a pod uses the ENI, although the ledger does not list that pod's addresses
    /// on it.
    ///
    /// There are two such cases:
    /// - A node reported the pod after a restore, and it does not fit the ledger.
    /// - The pod runs on a machine that was removed as a node, and has registered again.
    pub fn has_unlisted_pod(&self, eni: &Eni) -> bool {
        let instance = eni.last_instance.as_ref().filter(|_| eni.node == NO_NODE);
        let node = instance.and_then(|id| self.node_identified(id));
        let pods = node
            .into_iter()
            .flat_map(|node| self.node_allocations(node.id));
        let strays = self.strays().filter_map(|stray| stray.details.as_ref());
        eni.id.is_some()
            && pods
                .map(|pod| &pod.eni)
                .chain(strays.map(|stray| &stray.eni))
                .any(|id| *id == eni.id)
    }

    /// Returns true if a pod other than the address's rightful owner may be sending from it after a
    /// restore.
    pub fn has_rival(&self, address: IpAddr) -> bool {
        self.strays_at(address).any(|stray| {
            self.stray_holder(address) != Some(stray)
                && !is_standby(stray)
                && !self.is_superseded(stray)
        })
    }

    /// Returns the nodes that had not reported when the last recovery closed. They may run pods
    /// that the ledger lacks.
    pub fn unreported_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        let closed = self.recovery().filter(|row| row.closed.is_some());
        closed
            .into_iter()
            .flat_map(|row| &row.waiting)
            .filter_map(|id| self.node(*id))
    }

    /// Returns true if the node can still report sandboxes that the restored ledger lacks. That is
    /// possible until the node opens its first session after the recovery. At that point, its agent
    /// accepts the ledger's list of sandboxes.
    pub fn accepts_late_report(&self, node: NodeId) -> bool {
        self.recovery().is_some()
            && self.session(node).is_none()
            && !legacy::decides_reports_at_once(self)
    }

    /// Returns true if the reported sandbox `stray` is newer than the allocation or claim with this
    /// generation. That requires the allocation or claim to come from the restored data, and the
    /// sandbox to have got its addresses later.
    pub(crate) fn is_outdated_by(&self, generation: Generation, stray: &Stray) -> bool {
        let is_restored = self
            .recovery()
            .is_some_and(|row| generation.0 <= row.copied.unwrap_or(row.follows).0);
        is_restored
            && stray
                .bind()
                .is_some_and(|bind| bind.generation > generation)
    }

    /// Returns true if the static address of a reported sandbox has since gone to a newer pod. Such
    /// a sandbox is harmless, because the address could only move with proof that this sandbox
    /// could no longer use it.
    pub(crate) fn is_superseded(&self, stray: &Stray) -> bool {
        let Some(bind) = stray.bind().filter(|bind| !bind.is_standby) else {
            return false;
        };
        stray.addresses.iter().any(|address| {
            let is_static = bind.claim.is_some()
                || bind.generation == ReportedBind::OLDEST && self.claim_with(*address).is_some();
            is_static
                && match self.stray_holder(*address) {
                    Some(holder) => rank(holder) > rank(stray),
                    None => self
                        .holder(*address)
                        .is_some_and(|row| row.claim.is_some() && row.generation > bind.generation),
                }
        })
    }

    /// Resolves strays where possible, by turning them into allocations or removing them. A stray
    /// is a reported sandbox that did not fit the restored ledger.
    ///
    /// This runs after each command. `groups[first..]` are that command's event groups. Each step
    /// appends its own event group, and sees the result of the previous step.
    ///
    /// Nothing happens until all nodes have reported, so that the order of the reports does not
    /// matter.
    pub(super) fn resolve_strays(&mut self, groups: &mut Vec<EventGroup>, first: usize) {
        if self.recoveries.strays_len() == 0
            || self.is_recovering()
            || legacy::decides_reports_at_once(self)
        {
            return;
        }
        let concerns_strays = |group: &&EventGroup| {
            group
                .changes
                .iter()
                .any(|change| self.concerns_strays(change))
        };
        let Some(cause) = groups[first..].iter().find(concerns_strays) else {
            return;
        };
        let proposal = resolution_proposal(cause);
        loop {
            let before = self.revision;
            for stray in Vec::from_iter(self.strays().cloned()) {
                groups.extend(self.resolve_one_step(&stray, &proposal));
            }
            if self.revision == before {
                return;
            }
        }
    }

    fn resolve_one_step(&mut self, stray: &Arc<Stray>, proposal: &Proposal) -> Option<EventGroup> {
        let revision = Revision(self.revision.0 + 1);
        let context = Context {
            ledger: self,
            revision,
            now_ms: self.ledger_time_ms,
            wall_ms: self.wall_time_ms,
        };
        let changes = resolve_stray(&context, stray)?;
        Some(self.commit_changes(revision, proposal.clone(), changes))
    }

    fn concerns_strays(&self, change: &Change) -> bool {
        match change {
            Change::Address { address, .. } => self.is_contested(*address),
            Change::Stray { .. }
            | Change::Recovery { .. }
            | Change::VSwitch { .. }
            | Change::Cluster { .. } => true,
            _ => false,
        }
    }
}

fn is_standby(stray: &Stray) -> bool {
    stray.bind().is_some_and(|bind| bind.is_standby)
}

/// Ranks the reported sandboxes that use the same address. The newest active sandbox ranks highest.
///
/// An older agent reports no generation. Its sandboxes still rank above those marked `OLDEST`. The
/// reason is that such an agent reports only sandboxes that the servers still listed, whereas
/// `OLDEST` means that they no longer did.
fn rank(stray: &Stray) -> impl Ord + use<> {
    let generation = stray.bind().map(|bind| bind.generation);
    (
        !is_standby(stray),
        generation != Some(ReportedBind::OLDEST),
        generation,
    )
}

/// Builds the proposal that the history shows for the steps that resolve reported sandboxes. The
/// steps appear as node reports. Their caller is the caller of the command that triggered them.
fn resolution_proposal(cause: &EventGroup) -> Proposal {
    Proposal {
        principal: cause.principal.clone(),
        request_id: RequestId::new("").expect("the empty id is valid"),
        trace_id: None,
        reason: cause.reason.clone(),
        facts: None,
        command: Command::ConfirmNode(ConfirmNode {
            node: UNKNOWN_NODES,
            word: Word::Report,
            live: Vec::new(),
        }),
    }
}
