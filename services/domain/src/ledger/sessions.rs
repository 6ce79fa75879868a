//! Stores the most recent session of each node's agent.

use super::Ledger;
use super::sorted::Sorted;
use crate::id::{ClaimId, NodeId, Revision};
use crate::row::{Allocation, Fencing, Session, VSwitch};
use std::sync::Arc;

pub(crate) type Sessions = Sorted<NodeId, Arc<Session>>;

// === impl Ledger ===

impl Ledger {
    /// Returns the node's most recent session, even if it has expired or is from before a recovery.
    /// Such a session is still useful, because it lists the node's previous boot IDs.
    pub fn last_session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.sessions.get(&node)
    }

    /// Returns the node's most recent session, whether it is open or expired. Returns `None` if the
    /// session is from before the last recovery.
    ///
    /// A restored session cannot be trusted. It may have expired after the backup, and the node's
    /// static addresses may then have moved.
    pub fn session(&self, node: NodeId) -> Option<&Arc<Session>> {
        let began = self.recovery().map(|recovery| recovery.began);
        let row = self.last_session(node)?;
        began
            .is_none_or(|began| row.epoch.0 > began.0)
            .then_some(row)
    }

    /// Returns the node's session if it is currently open.
    pub fn open_session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.session(node).filter(|row| row.expired.is_none())
    }

    /// Iterates over the most recent sessions of the nodes whose ID is at least `node`, in order of
    /// node ID.
    pub fn sessions_from(&self, node: NodeId) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.from(node).map(|(_, row)| row)
    }

    /// Returns true if the agent may have an outdated list of the static addresses that it must
    /// block when its session expires.
    ///
    /// That happens if one of these has changed since the agent's last confirmation:
    /// - a vSwitch's `lease` setting, or
    /// - a running pod's address, which has become static.
    pub fn has_outdated_fences(&self, session: &Session) -> bool {
        let synced_revision = session.synced_revision();
        let later = |vswitch: &Arc<VSwitch>| vswitch.lease.since > synced_revision;
        let became_static = |row: &Arc<Allocation>| {
            let claimed = row.claim.map_or(Revision(0), ClaimId::revision);
            let vswitch = self.vswitch(row.vswitch);
            claimed > synced_revision
                && claimed.0 > row.generation.0
                && vswitch.is_some_and(|vswitch| vswitch.fencing() == Fencing::Lease)
        };
        session.fences_since.is_some()
            && (self.vswitches().any(later)
                || self.node_allocations(session.node).any(became_static))
    }

    /// Returns true if the allocation is kept for a boot that may still run, although a boot at
    /// another IP address has taken over its node's name.
    pub fn is_displaced(&self, row: &Allocation) -> bool {
        let session = self.last_session(row.node).map(|session| &**session);
        self.node(row.node)
            .is_some_and(|node| node.is_displaced(&row.boot, session))
    }

    /// Returns the node's allocations for which [`Self::is_displaced`] is true. The allocations are
    /// scanned only if the node has a displaced boot.
    pub fn displaced_allocations(&self, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        let session = self.last_session(node).map(|session| &**session);
        let displaced = self.node(node).filter(|row| {
            let mut boots = row.boots.iter();
            boots.any(|known| row.is_displaced(&known.boot, session))
        });
        displaced
            .into_iter()
            .flat_map(|row| self.node_allocations(row.id))
            .filter(|row| self.is_displaced(row))
    }

    /// Returns true if the allocation is from a boot that has lost its node's session to a boot at
    /// another IP address.
    pub(crate) fn is_unknown_to_agent(&self, row: &Allocation) -> bool {
        let known = self.node(row.node).zip(self.last_session(row.node));
        known.is_some_and(|(node, session)| node.has_lost_session(&row.boot, session))
    }

    pub(super) fn set_session(&mut self, node: NodeId, after: Option<Arc<Session>>) {
        match after {
            Some(row) => self.sessions.insert(node, row),
            None => self.sessions.remove(&node),
        };
    }
}
