//! The router's own reads of the ledger: a term's initial state, and the node of an attachment.

use crate::term::LedgerView;
use berth_domain::Ledger;
use berth_domain::id::*;
use berthd_replica::request::{Named, Release};
use std::collections::BTreeSet;

/// What a term starts from.
#[derive(Debug)]
pub struct TermSnapshot {
    /// The id of this Berth cluster.
    pub cluster: ClusterId,
    /// Nodes, vSwitches, claims.
    pub view: LedgerView,
    /// The ledger's time, ms.
    pub ledger_ms: u64,
    /// The former leader's last wall time.
    pub wall_ms: u64,
    /// When something is due next, ledger time.
    pub next_due_ms: Option<u64>,
    /// Clusters whose last bind was decided on facts.
    pub with_facts: BTreeSet<ClusterName>,
}

/// An attachment that a DEL is about, and nobody knows on which node.
#[derive(Clone, Debug)]
pub struct Sought {
    named: Named,
    /// In which its caller is; none = only what is bound by just this name is found.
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

impl Sought {
    /// What a DEL is about that comes of a node nobody knows by its name.
    pub fn of(del: &Release) -> Self {
        let boot = Some(&del.boot).filter(|boot| del.anywhere && !boot.as_str().is_empty());
        Self {
            named: del.named.clone(),
            boot: boot.cloned(),
        }
    }

    /// Where it is bound. No two machines are in the same boot: whoever has bound in it is the one that speaks, whatever it is called.
    pub fn node(&self, ledger: &Ledger) -> Option<NodeId> {
        let exact = self.named.key().and_then(|key| ledger.allocation(&key));
        if exact.is_some() || self.boot.is_none() {
            return exact.map(|row| row.node);
        }
        let rows = ledger
            .nodes()
            .flat_map(|node| ledger.node_allocations(node.id));
        let mut own = rows.filter(|row| Some(&row.boot) == self.boot.as_ref());
        own.find(|row| self.named.may_be(&row.key))
            .map(|row| row.node)
    }
}
