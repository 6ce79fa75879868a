//! Decides which ENIs Berth may change after the ledger was restored from a backup.
//!
//! The restore may be only a drill, while the original cluster keeps running. The restored rows
//! then refer to ENIs that the original cluster still uses.

use super::Ledger;
use crate::id::{EniNumber, NodeId, Revision};
use crate::legacy;
use crate::planted::{self, Planted};
use crate::row::{Change, Recovery, UNKNOWN_PARAMETERS};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How long after a recovery the ledger's ENI rows are treated as possibly outdated. Within this
/// time, audits compare them with the cloud and correct them.
const RECENT_MS: u64 = 3_600_000;

/// Tracks which ENIs Berth may change after a recovery.
///
/// Each recovery closes this gate. Berth may then change only the ENIs of nodes that have reported
/// to the recovered cluster. [`crate::command::NoteCloud::TakeOver`] opens the gate for all ENIs.
///
/// This type is for the leader's actors, which update it from the applied changes. The ledger
/// itself uses [`Ledger::may_change`].
#[derive(Clone, Debug, Default)]
pub struct CloudGate {
    recovery: Option<Arc<Recovery>>,
    is_closed: bool,
    /// The nodes that have reported since the last recovery. A node stays in this set when it is
    /// removed, because its report has shown that its instance serves no other cluster.
    reported: BTreeSet<NodeId>,
}

impl CloudGate {
    /// The message that explains why a change to an ENI is blocked after a recovery, and what to
    /// do.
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
            Change::Cluster { after, .. } if !legacy::omits_take_over(after.version) => {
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

    /// Returns true if the last recovery is so recent that the ledger's rows may not match the
    /// cloud yet.
    pub fn may_be_behind(&self, now_ms: u64) -> bool {
        self.recovery
            .as_ref()
            .is_some_and(|row| now_ms < row.began_ms + RECENT_MS)
            && !planted::has(Planted::OldRowsTrusted)
    }

    /// Returns true if the ENI's row is older than the last recovery, and so may be out of date.
    pub fn is_older_eni(&self, eni: EniNumber) -> bool {
        self.recovery
            .as_ref()
            .is_some_and(|row| row.is_older_eni(eni))
    }

    /// Returns true if the ledger may change this ENI of the node, or create an ENI for the node if
    /// `eni` is `None`.
    pub fn may_change(&self, node: NodeId, eni: Option<EniNumber>) -> bool {
        !self.is_closed
            || self.reported.contains(&node)
            || is_created_after_in_place_recovery(self.recovery.as_ref(), eni)
    }
}

/// Returns true if the ENI certainly belongs to this cluster, even though a recovery has happened.
///
/// That is the case if the running cluster recovered in place, and the ENI is newer than that
/// recovery. Such a recovery is never a drill. `None` stands for an ENI that is yet to be created.
fn is_created_after_in_place_recovery(
    recovery: Option<&Arc<Recovery>>,
    eni: Option<EniNumber>,
) -> bool {
    recovery
        .is_some_and(|row| row.kind.is_in_place() && !eni.is_some_and(|eni| row.is_older_eni(eni)))
}

impl Ledger {
    /// Returns the revision of the last recovery that may have lost claims, if any.
    pub fn last_loss(&self) -> Option<Revision> {
        self.recovery()?.last_loss()
    }

    /// Returns true if the ledger may change this ENI of the node, or create an ENI for the node if
    /// `eni` is `None`. Only a recovery restricts that.
    pub fn may_change(&self, node: NodeId, eni: Option<EniNumber>) -> bool {
        self.has_taken_over()
            || self.has_reported(node)
            || is_created_after_in_place_recovery(self.recovery(), eni)
    }

    /// Returns true if Berth may change all ENIs in the ledger. Either there was never a recovery,
    /// or the cluster has taken over the ENIs since the last one.
    pub fn has_taken_over(&self) -> bool {
        let Some(recovery) = self.recovery() else {
            return true;
        };
        if legacy::has_no_cloud_gate(self) {
            return legacy::has_started_pod_on_eni(self, recovery);
        }
        self.cluster_row.took_over_in == Some(recovery.began)
    }

    /// Returns true if the node itself has contacted this cluster since the last recovery. An
    /// administrator's confirmation does not count, because in a restore drill the node still
    /// serves the original cluster.
    pub fn has_reported(&self, node: NodeId) -> bool {
        self.session(node).is_some()
            || self.recovery().is_some_and(|recovery| {
                // Before cluster version 10, the node's row did not record its report. So look for
                // pods that a report added. Their generations are in the range of revisions that
                // the recovery skipped.
                let adopted = recovery.follows.0 + 1..recovery.began.0;
                self.node(node)
                    .is_some_and(|row| row.reported_in == Some(recovery.began))
                    || self.node_allocations(node).any(|pod| {
                        pod.parameters == UNKNOWN_PARAMETERS && adopted.contains(&pod.generation.0)
                    })
            })
    }
}
