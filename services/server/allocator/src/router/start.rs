//! The router's own queries of the ledger: the snapshot from which a leader term starts, and the
//! search for an attachment's node.

use crate::term::LedgerView;
use berth_domain::Ledger;
use berth_domain::id::*;
use berthd_replica::request::{Named, Release};
use std::collections::BTreeSet;

/// The ledger state from which a leader term's actors start.
#[derive(Debug)]
pub struct TermSnapshot {
    /// The ID of this Berth cluster.
    pub cluster: ClusterId,
    /// The initial view of the ledger's nodes, vSwitches and claims.
    pub view: LedgerView,
    /// The ledger time of the snapshot, in ms.
    pub ledger_ms: u64,
    /// The wall-clock time of the previous leader's last entry, in ms.
    pub wall_ms: u64,
    /// The ledger time at which the next ledger entry expires, if any.
    pub next_due_ms: Option<u64>,
    /// The Kubernetes clusters that had a reporter before cluster version 13, and that the ledger
    /// does not record yet.
    pub with_facts: BTreeSet<ClusterName>,
}

/// A search of the ledger for the pod interface that a DEL refers to. It is needed when the DEL's
/// node is unknown.
#[derive(Clone, Debug)]
pub struct AllocationSearch {
    named: Named,
    /// The caller's boot ID, used to find the sandbox's allocation under another network name. With
    /// `None`, only an exact match of the attachment's key is found.
    boot: Option<BootId>,
}

// === impl TermSnapshot ===

impl TermSnapshot {
    pub fn of(ledger: &Ledger, with_facts: BTreeSet<ClusterName>) -> Self {
        Self {
            cluster: ledger.cluster().clone(),
            view: LedgerView::of(ledger),
            ledger_ms: ledger.ledger_time_ms(),
            wall_ms: ledger.wall_time_ms(),
            next_due_ms: ledger.next_due_ms(),
            with_facts,
        }
    }
}

// === impl Sought ===

impl AllocationSearch {
    /// Creates the search for a DEL whose node name is not registered.
    pub fn of(del: &Release) -> Self {
        let boot = Some(&del.boot).filter(|boot| del.anywhere && !boot.as_str().is_empty());
        Self {
            named: del.named.clone(),
            boot: boot.cloned(),
        }
    }

    /// Returns the node that has the allocation. If there is no exact match, the search uses the
    /// caller's boot ID. Boot IDs are unique, so a node with an allocation from that boot must be
    /// the caller's node, regardless of its name.
    pub fn node(&self, ledger: &Ledger) -> Option<NodeId> {
        let exact = self.named.key().and_then(|key| ledger.allocation(&key));
        if exact.is_some() || self.boot.is_none() {
            return exact.map(|row| row.node);
        }
        let rows = ledger
            .nodes()
            .flat_map(|node| ledger.node_allocations(node.id));
        let mut own = rows.filter(|row| Some(&row.boot) == self.boot.as_ref());
        own.find(|row| self.named.matches_sandbox(&row.key))
            .map(|row| row.node)
    }
}
