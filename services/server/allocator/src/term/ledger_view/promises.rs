//! Briefly reserves the slots (numbered claims) of claim templates for the ADDs that chose them.
//!
//! A Deployment's pods all start at once. Without reservations, each would choose the first free
//! slot, and the ledger would reject all but one. A reservation is only a hint to other ADDs, and
//! the ledger still decides who gets the slot.

use berth_domain::id::{AttachmentKey, ClaimName};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// The reservations of claim template slots. Each slot maps to the pod interface that it is
/// reserved for, and the time at which the reservation expires. Like the actors, this type is used
/// on one thread only.
#[derive(Clone, Debug, Default)]
pub struct SlotPromises(RefCell<HashMap<ClaimName, (Arc<AttachmentKey>, u64)>>);

/// For whom a claim template's slot is reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promised {
    /// The slot is reserved for the attachment that is asking.
    Own,
    Nobodys,
    Anothers,
}

// === impl SlotPromises ===

impl SlotPromises {
    /// Reserves the slot for this attachment until the monotonic time `until_ms`.
    pub(crate) fn promise(&self, slot: ClaimName, key: &Arc<AttachmentKey>, until_ms: u64) {
        self.0
            .borrow_mut()
            .insert(slot, (Arc::clone(key), until_ms));
    }

    pub fn reservation_of(&self, slot: &ClaimName, key: &AttachmentKey, now_ms: u64) -> Promised {
        match self.0.borrow().get(slot) {
            Some((of, _)) if **of == *key => Promised::Own,
            Some((_, until_ms)) if now_ms < *until_ms => Promised::Anothers,
            _ => Promised::Nobodys,
        }
    }

    /// Removes the slot's reservation, because a pod now holds the slot.
    pub fn end(&self, slot: &ClaimName) {
        self.0.borrow_mut().remove(slot);
    }
}
