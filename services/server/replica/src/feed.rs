//! Sorts the changes to the ledger into one batch for each actor that needs them. Each actor uses
//! its batch to keep its own view of the ledger up to date.
//!
//! The changes keep their order, and each carries its revision. An actor that has just loaded its
//! view from the ledger can therefore skip the changes that it already has. This module does no IO.

use crate::planted::{self, Planted};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimId, ClaimName, NodeId, Revision, VSwitchId};
use berth_domain::row::{AddressState, Change, Eni};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most applied log entries that may wait to be distributed to the actors. The raft thread
/// never blocks on this queue. If entries are dropped, the receiver reloads its state from the
/// ledger.
pub const APPLIED_MAX: usize = 8_192;

/// A notification from the raft thread that the ledger has changed.
#[derive(Clone, Debug)]
pub enum Applied {
    /// The events that one log entry produced, grouped by revision.
    Groups(Arc<[EventGroup]>),
    /// A snapshot from another replica has replaced the ledger.
    Snapshot,
}

/// A change to the ledger, paired with the revision that made it.
pub type RevisionedChange = (Revision, Change);

/// A batch of ledger changes, grouped by the actor that needs them.
#[derive(Debug, Default)]
pub struct Batches {
    /// For each vSwitch, the changes to its addresses and to its own row.
    pub vswitches: BTreeMap<VSwitchId, Vec<RevisionedChange>>,
    /// For each node, the changes to its allocations, addresses, ENIs and cloud jobs, and to its
    /// own row.
    pub nodes: BTreeMap<NodeId, Vec<RevisionedChange>>,
    /// The changes for the shared lookup tables of nodes, vSwitches, claims and other ledger rows.
    /// They include changes to allocations, and to addresses that are reserved for a claim.
    pub rows: Vec<RevisionedChange>,
    /// The changes for the cloud actor: ENIs, cloud jobs, and the rows from which cloud API calls
    /// are built.
    pub cloud: Vec<RevisionedChange>,
    /// The changes that every vSwitch actor and every node actor needs. They describe the progress
    /// of a disaster recovery.
    pub everyone: Vec<RevisionedChange>,
    /// The names of the claims that changed. Requests that wait for one of these claims must check
    /// it again.
    pub claims: Vec<ClaimName>,
    /// The claims (static address reservations) whose address changed its state or its location.
    /// Requests that wait for one of these claims must check it again.
    pub moved: Vec<ClaimId>,
    /// The last revision whose changes are included, or 0 if the batch is empty.
    pub revision: Revision,
}

// === impl Batches ===

impl Batches {
    pub fn add_groups(&mut self, groups: &[EventGroup]) {
        for group in groups {
            self.revision = group.revision;
            for change in &group.changes {
                self.add_change(group.revision, change);
            }
        }
    }

    fn add_change(&mut self, revision: Revision, change: &Change) {
        match change {
            Change::Address {
                vswitch,
                before,
                after,
                ..
            } => {
                let held = reserving_claim(before).or(reserving_claim(after));
                if let Some(claim) = held {
                    self.rows.push((revision, change.clone()));
                    self.moved.push(claim);
                }
                self.vswitches
                    .entry(*vswitch)
                    .or_default()
                    .push((revision, change.clone()));
                for node in nodes(tracking_node(before), tracking_node(after)) {
                    self.nodes
                        .entry(node)
                        .or_default()
                        .push((revision, change.clone()));
                }
            }
            Change::Allocation { before, after, .. } => {
                if after
                    .as_ref()
                    .or(before.as_ref())
                    .is_some_and(|row| row.claim.is_some() && row.eni.is_some())
                {
                    self.cloud.push((revision, change.clone()));
                }
                let node = |row: &Option<std::sync::Arc<berth_domain::row::Allocation>>| {
                    row.as_ref().map(|row| row.node)
                };
                for node in nodes(node(before), node(after)) {
                    self.nodes
                        .entry(node)
                        .or_default()
                        .push((revision, change.clone()));
                }
                self.rows.push((revision, change.clone()));
            }
            Change::Node { id, .. } => {
                self.nodes
                    .entry(*id)
                    .or_default()
                    .push((revision, change.clone()));
                self.rows.push((revision, change.clone()));
                self.cloud.push((revision, change.clone()));
            }
            Change::VSwitch { id, .. } => {
                self.vswitches
                    .entry(*id)
                    .or_default()
                    .push((revision, change.clone()));
                self.rows.push((revision, change.clone()));
                self.cloud.push((revision, change.clone()));
            }
            Change::Claim { before, after, .. } => {
                let row = after.as_ref().or(before.as_ref());
                self.claims.extend(row.map(|row| row.name.clone()));
                self.rows.push((revision, change.clone()));
            }
            Change::Earmark { before, after, .. } => {
                if let Some(row) = after.as_ref().or(before.as_ref()) {
                    let batch = self.vswitches.entry(row.vswitch).or_default();
                    batch.push((revision, change.clone()));
                }
                self.rows.push((revision, change.clone()));
            }
            Change::PodNetworking { .. } | Change::ClaimTemplate { .. } => {
                self.rows.push((revision, change.clone()));
            }
            Change::Recovery { .. } | Change::OwedReport { .. } => {
                self.rows.push((revision, change.clone()));
                self.cloud.push((revision, change.clone()));
                self.everyone.push((revision, change.clone()));
            }
            Change::Eni { before, after, .. } => {
                let node = |row: &Option<Arc<Eni>>| row.as_ref().map(|row| row.node);
                self.add_cloud_change(revision, change, nodes(node(before), node(after)));
            }
            Change::Job { before, after, .. } => {
                let rows = before.iter().chain(after);
                let affected_nodes: BTreeSet<NodeId> = rows
                    .flat_map(|row| [Some(row.node), row.from.as_ref().map(|from| from.node)])
                    .flatten()
                    .collect();
                self.add_cloud_change(revision, change, affected_nodes.into_iter());
            }
            Change::Cluster { .. } | Change::NodePool { .. } | Change::Session { .. } => {
                self.rows.push((revision, change.clone()));
                self.cloud.push((revision, change.clone()));
            }
            Change::Reporter { .. } => self.rows.push((revision, change.clone())),
            Change::Tombstone { .. }
            | Change::Request { .. }
            | Change::Identity { .. }
            | Change::PortBlocks(_)
            | Change::BgpPeer { .. }
            | Change::Acknowledgement { .. }
            | Change::Quota { .. }
            | Change::Member { .. }
            | Change::Stray { .. } => {}
        }
    }

    fn add_cloud_change(
        &mut self,
        revision: Revision,
        change: &Change,
        nodes: impl Iterator<Item = NodeId>,
    ) {
        for node in nodes {
            let batch = self.nodes.entry(node).or_default();
            batch.push((revision, change.clone()));
        }
        self.rows.push((revision, change.clone()));
        self.cloud.push((revision, change.clone()));
    }
}

/// Returns the changes whose revision is later than `seen`, without their revisions.
pub fn changes_after(changes: Vec<RevisionedChange>, seen: Revision) -> Vec<Change> {
    let later = changes.into_iter().filter(|(revision, _)| *revision > seen);
    later.map(|(_, change)| change).collect()
}

fn reserving_claim(state: &Option<AddressState>) -> Option<ClaimId> {
    match state {
        Some(AddressState::Held { claim, .. }) => Some(*claim),
        _ => None,
    }
}

/// If no sandbox uses the address, returns the node whose actor must still keep track of it. There
/// are two cases:
/// - The address is pre-allocated to the node, whose actor may assign it.
/// - The address was recently released or is reserved for a claim, but still takes up room on the
///   node's ENI.
fn tracking_node(state: &Option<AddressState>) -> Option<NodeId> {
    match state {
        Some(AddressState::Idle { node, .. } | AddressState::Lent { node, .. }) => Some(*node),
        Some(AddressState::Cooling {
            node: Some(node),
            eni: Some(_),
            ..
        }) if !planted::has(Planted::RestsUnheard) => Some(*node),
        Some(AddressState::Held { on, .. }) => on.as_ref().map(|on| on.node),
        _ => None,
    }
}

/// Returns the nodes `before` and `after`. If they are the same node, it is returned only once.
fn nodes(before: Option<NodeId>, after: Option<NodeId>) -> impl Iterator<Item = NodeId> {
    before
        .into_iter()
        .chain(after.filter(|after| before != Some(*after)))
}

#[cfg(test)]
mod tests;
