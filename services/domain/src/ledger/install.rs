//! Installs changes into the ledger. This is the only code that modifies rows, indexes and
//! counters.
//!
//! Both new commands and replayed history go through it, so they always have the same effect.

use super::addresses::CompactState;
use super::{Ledger, copy};
use crate::address::{Family, address, number};
use crate::id::{AttachmentKey, NodeId, Revision, VSwitchId};
use crate::row::{AddressState, Allocation, Change, Phase, VSwitch};
use std::sync::Arc;

// === impl Ledger ===

impl Ledger {
    /// Installs the changes in order. An allocation's change must come before the changes of the
    /// addresses that are bound to it.
    pub(crate) fn install(&mut self, changes: &[Change]) {
        // This is the fast path for an ADD with one address. It reuses the allocation's slot
        // instead of looking it up again.
        if let [
            Change::Allocation {
                key,
                after: Some(row),
                ..
            },
            Change::Address {
                vswitch,
                address,
                after:
                    Some(AddressState::Bound {
                        node,
                        key: bound_key,
                        ..
                    }),
                ..
            },
        ] = changes
            && Arc::ptr_eq(key, bound_key)
        {
            let slot = self.install_allocation(key, Some(row));
            let place = slot.map(|slot| CompactState::Bound { node: *node, slot });
            return self.install_place(*vswitch, number(*address), place);
        }
        if changes.iter().any(copy::is_affected_by) {
            self.copy_changed_at = Revision(self.revision.0.saturating_add(1));
        }
        for change in changes {
            self.install_one(change);
        }
    }

    fn install_one(&mut self, change: &Change) {
        match change {
            Change::Address {
                vswitch,
                address,
                after,
                ..
            } => {
                self.install_address(*vswitch, number(*address), after.as_ref());
            }
            Change::Allocation { key, after, .. } => {
                self.install_allocation(key, after.as_ref());
            }
            Change::Claim { id, after, .. } => self.claims.set(*id, after.clone()),
            Change::Earmark { address, after, .. } => self.earmarks.set(*address, after.clone()),
            Change::PortBlocks(change) => {
                let after = self
                    .claim(change.claim)
                    .map(|row| Arc::new(change.apply_to(row)));
                self.claims.set(change.claim, after);
            }
            Change::Node { id, after, .. } => self.install_node(*id, after.clone()),
            Change::VSwitch { id, after, .. } => self.install_vswitch(*id, after.as_ref()),
            Change::Tombstone { key, after, .. } => {
                self.attachments.set_tombstone(key, after.clone());
            }
            Change::Request {
                principal,
                id,
                after,
                ..
            } => {
                self.requests.set(principal, id, after.clone());
            }
            Change::Cluster { after, .. } => self.cluster_row = *after,
            Change::Member { id, after, .. } => match after {
                Some(member) => Arc::make_mut(&mut self.members).insert(*id, member.clone()),
                None => Arc::make_mut(&mut self.members).remove(id),
            }
            .map_or((), drop),
            Change::Recovery { after, .. } => {
                if let Some(row) = after {
                    self.cluster = row.cluster.clone();
                }
                self.recoveries.last = after.clone();
            }
            Change::OwedReport { node, after, .. } => {
                self.recoveries.set_report_pending(*node, *after)
            }
            Change::NodePool { id, after, .. } => match after {
                Some(pool) => Arc::make_mut(&mut self.node_pools).insert(*id, pool.clone()),
                None => Arc::make_mut(&mut self.node_pools).remove(id),
            }
            .map_or((), drop),
            Change::PodNetworking { id, after, .. } => {
                self.set_pod_networking(*id, after.clone());
            }
            Change::ClaimTemplate { name, after, .. } => {
                self.set_claim_template(name, after.clone());
            }
            Change::Quota {
                cluster,
                namespace,
                after,
                ..
            } => self.set_quota((cluster.clone(), namespace.clone()), after.clone()),
            Change::Acknowledgement { finding, after, .. } => {
                self.set_acknowledgement(finding, after.clone())
            }
            Change::BgpPeer { name, after, .. } => self.set_bgp_peer(name, after.clone()),
            Change::Reporter { cluster, after, .. } => self.set_reporter(cluster, after.clone()),
            Change::Identity { name, after, .. } => self.set_identity(name, after.clone()),
            Change::Eni { number, after, .. } => self.enis.set(*number, after.clone()),
            Change::Job { id, after, .. } => self.enis.set_job(*id, after.clone()),
            Change::Session { node, after, .. } => self.set_session(*node, after.clone()),
            Change::Stray {
                node, key, after, ..
            } => self.recoveries.set_stray(*node, key, after.clone()),
        }
    }

    fn install_address(&mut self, vswitch: VSwitchId, number: u128, after: Option<&AddressState>) {
        let slot = |key: &AttachmentKey| self.attachments.slot(key);
        let place = after.and_then(|state| {
            CompactState::of(state, || match state {
                AddressState::Bound { key, .. } => slot(key),
                _ => None,
            })
        });
        self.install_place(vswitch, number, place);
    }

    /// Installs an allocation from a snapshot, and marks its addresses as bound to it.
    pub(super) fn install_bound(&mut self, row: &Arc<Allocation>) {
        let node = row.node;
        let slot = self.install_allocation(&row.key, Some(row));
        for address in &row.addresses {
            let place = slot.map(|slot| CompactState::Bound { node, slot });
            self.install_place(row.vswitch, number(*address), place);
        }
    }

    fn install_place(&mut self, vswitch: VSwitchId, number: u128, place: Option<CompactState>) {
        let after = place.as_ref().map_or(Phase::NeverUsed, CompactState::phase);
        let after_node = place.as_ref().and_then(CompactState::node);
        let before = self.addresses.set(number, place);
        let before_node = before.as_ref().and_then(CompactState::node);
        let before = before
            .as_ref()
            .map_or(Phase::NeverUsed, CompactState::phase);
        self.vswitches
            .record_transition(vswitch, Family::of(address(number)), before, after);
        if let Some(node) = before_node {
            self.nodes.remove_address(node, number, before);
        }
        if let Some(node) = after_node {
            self.nodes.add_address(node, number, after);
        }
    }

    fn install_allocation(
        &mut self,
        key: &Arc<AttachmentKey>,
        after: Option<&Arc<Allocation>>,
    ) -> Option<u32> {
        let (slot, before) = self.attachments.set_allocation(key, after.cloned());
        if let Some(before) = before {
            self.nodes.remove_allocation(before.node, before.generation);
            self.count_for_quota(&before, -1);
        }
        if let (Some(slot), Some(after)) = (slot, after) {
            self.nodes
                .add_allocation(after.node, after.generation, slot);
            self.count_for_quota(after, 1);
        }
        slot
    }

    fn install_node(&mut self, id: NodeId, after: Option<Arc<crate::row::Node>>) {
        self.nodes.set(id, after);
    }

    /// Stores or removes a vSwitch, and recomputes its counts. It drops the rows of all addresses
    /// that the vSwitch no longer contains or now excludes.
    fn install_vswitch(&mut self, id: VSwitchId, after: Option<&Arc<VSwitch>>) {
        let before = self.vswitches.get(id).map(|entry| entry.row.clone());
        let is_kept = |number: &u128| {
            let at = address(*number);
            after.is_some_and(|row| row.contains(at) && !row.excludes(at))
        };
        let subnets = before.iter().flat_map(|row| row.subnets());
        let used: Vec<u128> = subnets
            .flat_map(|subnet| self.addresses.in_subnet(subnet))
            .map(|(number, _)| number)
            .collect();
        let (stay, go): (Vec<u128>, Vec<u128>) = used.into_iter().partition(is_kept);
        for number in go {
            self.install_address(id, number, None);
        }
        self.vswitches.set(id, after.cloned());
        for number in stay {
            let place = self.addresses.get(number);
            let phase = place.map_or(Phase::NeverUsed, CompactState::phase);
            let family = Family::of(address(number));
            self.vswitches
                .record_transition(id, family, Phase::NeverUsed, phase);
        }
    }
}
