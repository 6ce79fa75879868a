//! Lookups of the allocations that belong to claims and virtual machines. Live migrations need them
//! in the shared view, because a node's actor has only its own node's allocations.

use super::LedgerView;
use berth_domain::id::AttachmentKey;
use berth_domain::row::{Allocation, Claim};
use std::sync::Arc;

// === impl LedgerView ===

impl LedgerView {
    /// Returns the attachment's allocation if it uses a claim's addresses.
    pub(crate) fn static_sandbox(&self, key: &AttachmentKey) -> Option<&Allocation> {
        self.static_sandboxes.get(key).map(|row| &**row)
    }

    /// Returns the allocations of imported virtual machine pods for which a claim can be created
    /// now.
    pub(crate) fn imported_launchers(&self) -> impl Iterator<Item = &Allocation> {
        let can_claim = self.recovery.is_none();
        self.imported_launchers
            .values()
            .filter(move |_| can_claim)
            .map(|row| &**row)
    }

    /// Returns the claims that have two sandboxes, because a virtual machine is being
    /// live-migrated.
    pub fn migrating(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.migrating.iter().filter_map(|id| self.claims.get(id))
    }
}
