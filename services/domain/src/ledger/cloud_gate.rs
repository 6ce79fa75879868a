//! Which ENIs a recovered ledger may change. It may be a drill's copy, whose rows name the ENIs of a living cluster.

use super::Ledger;
use crate::id::{EniNumber, NodeId, Revision};
use crate::planted::{self, Planted};
use crate::row::{Change, Recovery, UNKNOWN_PARAMETERS};
use crate::version::INTEGRITY;
use std::collections::BTreeSet;
use std::sync::Arc;

/// By then the audits have corrected the rows that a recovery has brought back.
const RECENT_MS: u64 = 3_600_000;

/// Each recovery closes the gate, except for the nodes that report. [`crate::command::NoteCloud::TakeOver`] opens it for all.
///
/// The leader's actors follow the ledger with this copy. The ledger itself asks [`Ledger::may_change`].
#[derive(Clone, Debug, Default)]
pub struct CloudGate {
    recovery: Option<Arc<Recovery>>,
    is_closed: bool,
    /// Nodes stay here after their removal, because their instances serve no other cluster.
    reported: BTreeSet<NodeId>,
}

impl CloudGate {
    /// The cause and the remedy for whatever the gate holds back.
    pub const CLOSED: &str = "since its recovery, this cluster changes only the ENIs of nodes whose agents have reported to it; start the \
        other nodes' agents, or stop their instances. If this is no drill and the original cluster is gone, run `berthctl recover take-over --original-is-gone`";

    pub fn of(ledger: &Ledger) -> Self {
        let nodes = ledger.nodes().map(|node| node.id);
        Self {
            recovery: ledger.recovery().cloned(),
            is_closed: !ledger.has_taken_over(),
            reported: nodes.filter(|id| ledger.has_reported(*id)).collect(),
        }
    }

    pub fn observe(&mut self, change: &Change) {
        let began = self.recovery.as_ref().map(|row| row.began);
        match change {
            Change::Recovery {
                after: Some(row), ..
            } if Some(row.began) != began => {
                self.recovery = Some(row.clone());
                self.is_closed = true;
                self.reported.clear();
            }
            _ if began.is_none() => {}
            Change::Cluster { after, .. } if after.version >= INTEGRITY => {
                self.is_closed = after.took_over_in != began
            }
            Change::Node {
                after: Some(row), ..
            } if row.reported_in == began => {
                self.reported.insert(row.id);
            }
            Change::Session {
                after: Some(row), ..
            } if began.is_some_and(|began| row.epoch.0 > began.0) => {
                self.reported.insert(row.node);
            }
            _ => {}
        }
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub fn reported(&self) -> &BTreeSet<NodeId> {
        &self.reported
    }

    /// Whether the last recovery is so recent at this ledger time that the rows may still be behind the cloud.
    pub fn may_be_behind(&self, now_ms: u64) -> bool {
        self.recovery
            .as_ref()
            .is_some_and(|row| now_ms < row.began_ms + RECENT_MS)
            && !planted::has(Planted::OldRowsTrusted)
    }

    /// See [`Recovery::inherits`].
    pub fn inherits(&self, eni: EniNumber) -> bool {
        self.recovery.as_ref().is_some_and(|row| row.inherits(eni))
    }

    /// See [`Ledger::may_change`].
    pub fn may_change(&self, node: NodeId, eni: Option<EniNumber>) -> bool {
        !self.is_closed || self.reported.contains(&node) || is_own(self.recovery.as_ref(), eni)
    }
}

/// Servers that recover in place are no copy, so they manage the ENIs that they make.
fn is_own(recovery: Option<&Arc<Recovery>>, eni: Option<EniNumber>) -> bool {
    recovery.is_some_and(|row| row.kind.is_in_place() && !eni.is_some_and(|eni| row.inherits(eni)))
}

impl Ledger {
    /// See [`Recovery::last_loss`].
    pub fn last_loss(&self) -> Option<Revision> {
        self.recovery()?.last_loss()
    }

    /// Whether this ledger may change an ENI of this node, or without one, create an ENI for it.
    pub fn may_change(&self, node: NodeId, eni: Option<EniNumber>) -> bool {
        self.has_taken_over() || self.has_reported(node) || is_own(self.recovery(), eni)
    }

    /// Whether it may change all its ENIs. A cluster that an older release has recovered may, if it has started pods on ENIs since.
    pub fn has_taken_over(&self) -> bool {
        let Some(recovery) = self.recovery() else {
            return true;
        };
        if self.version() >= INTEGRITY {
            return self.cluster_row.took_over_in == Some(recovery.began);
        }
        let pooled = self.nodes().filter(|node| node.pool.is_some());
        pooled
            .flat_map(|node| self.node_allocations(node.id))
            .any(|row| row.generation.0 > recovery.began.0)
    }

    /// Whether the node itself has spoken to this ledger since the last recovery. An administrator's confirmation does not count: in a
    /// drill, the node still serves the original.
    pub fn has_reported(&self, node: NodeId) -> bool {
        self.session(node).is_some()
            || self.recovery().is_some_and(|recovery| {
                // Before cluster version 10, only the adopted pods show a report.
                let adopted = recovery.follows.0 + 1..recovery.began.0;
                self.node(node)
                    .is_some_and(|row| row.reported_in == Some(recovery.began))
                    || self.node_allocations(node).any(|pod| {
                        pod.parameters == UNKNOWN_PARAMETERS && adopted.contains(&pod.generation.0)
                    })
            })
    }
}
