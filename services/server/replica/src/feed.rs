//! Splits applied event groups by the actor that needs them, so that each actor's view follows the ledger.
//!
//! Pure. Changes keep their order; each carries its revision, because an actor that was loaded from the ledger at
//! a revision has seen everything up to it.

use crate::planted::{self, Planted};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimId, ClaimName, NodeId, Revision, VSwitchId};
use berth_domain::row::{AddressState, Change, Eni};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Log entries that may wait for the feed. If it misses some, it starts again from the ledger; the raft thread never waits.
pub const APPLIED_MAX: usize = 8_192;

/// What the raft thread tells the feed.
#[derive(Clone, Debug)]
pub enum Applied {
    /// The groups of one log entry.
    Groups(Arc<[EventGroup]>),
    /// Another replica's snapshot has replaced the ledger.
    Snapshot,
}

/// A change and the revision that made it.
pub type Dated = (Revision, Change);

/// One turn's changes, grouped by actor.
#[derive(Debug, Default)]
pub struct Batches {
    /// Addresses and rows, per vSwitch.
    pub vswitches: BTreeMap<VSwitchId, Vec<Dated>>,
    /// Allocations, warm addresses and rows, per node.
    pub nodes: BTreeMap<NodeId, Vec<Dated>>,
    /// Node, vSwitch, claim and recovery rows, for whoever looks them up by name; where claims' addresses stand, and what networks use.
    pub rows: Vec<Dated>,
    /// ENIs, jobs, and what their calls are made with.
    pub cloud: Vec<Dated>,
    /// What concerns all vSwitches and nodes: whether a recovery is open.
    pub everyone: Vec<Dated>,
    /// Claims that changed; whoever waits for one looks again.
    pub claims: Vec<ClaimName>,
    /// Claims whose addresses stand elsewhere now; the same.
    pub moved: Vec<ClaimId>,
    /// Everything up to here is in it; 0 if nothing is.
    pub revision: Revision,
}

// === impl Batches ===

impl Batches {
    pub fn take(&mut self, groups: &[EventGroup]) {
        for group in groups {
            self.revision = group.revision;
            for change in &group.changes {
                self.take_change(group.revision, change);
            }
        }
    }

    fn take_change(&mut self, revision: Revision, change: &Change) {
        match change {
            Change::Address {
                vswitch,
                before,
                after,
                ..
            } => {
                let held = held_for(before).or(held_for(after));
                if let Some(claim) = held {
                    self.rows.push((revision, change.clone()));
                    self.moved.push(claim);
                }
                self.vswitches
                    .entry(*vswitch)
                    .or_default()
                    .push((revision, change.clone()));
                for node in nodes(stands_on(before), stands_on(after)) {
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
                self.take_cloud(revision, change, nodes(node(before), node(after)));
            }
            Change::Job { before, after, .. } => {
                let rows = before.iter().chain(after);
                let told: BTreeSet<NodeId> = rows
                    .flat_map(|row| [Some(row.node), row.from.as_ref().map(|from| from.node)])
                    .flatten()
                    .collect();
                self.take_cloud(revision, change, told.into_iter());
            }
            Change::Cluster { .. } | Change::NodePool { .. } | Change::Session { .. } => {
                self.rows.push((revision, change.clone()));
                self.cloud.push((revision, change.clone()));
            }
            Change::Tombstone { .. }
            | Change::Request { .. }
            | Change::Identity { .. }
            | Change::BgpPeer { .. }
            | Change::Acknowledgement { .. }
            | Change::Quota { .. }
            | Change::Member { .. }
            | Change::Stray { .. } => {}
        }
    }

    fn take_cloud(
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

/// Drops the changes up to `seen`.
pub fn later(changes: Vec<Dated>, seen: Revision) -> Vec<Change> {
    let later = changes.into_iter().filter(|(revision, _)| *revision > seen);
    later.map(|(_, change)| change).collect()
}

fn held_for(state: &Option<AddressState>) -> Option<ClaimId> {
    match state {
        Some(AddressState::Held { claim, .. }) => Some(*claim),
        _ => None,
    }
}

/// The node whose actor counts an address without a sandbox: a warm one is its to give, and one that rests on an ENI has room there.
fn stands_on(state: &Option<AddressState>) -> Option<NodeId> {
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

/// Each once.
fn nodes(before: Option<NodeId>, after: Option<NodeId>) -> impl Iterator<Item = NodeId> {
    before
        .into_iter()
        .chain(after.filter(|after| before != Some(*after)))
}

#[cfg(test)]
mod tests;
