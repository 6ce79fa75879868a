//! Stores a node's allocations, and counts them by network and vSwitch. The counts are updated with
//! every change, because every ADD needs them.

use crate::term::Uses;
use berth_domain::id::AttachmentKey;
use berth_domain::row::Allocation;
use foldhash::fast::RandomState;
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

type Rows = HashMap<Arc<AttachmentKey>, Arc<Allocation>, RandomState>;

/// A node's address allocations. This type dereferences to a map. Its keys are attachments, each of
/// which identifies one interface of a pod sandbox.
#[derive(Debug, Default)]
pub struct Allocations {
    rows: Rows,
    uses: Uses,
}

// === impl Allocations ===

impl Allocations {
    pub fn new(rows: Vec<Arc<Allocation>>) -> Self {
        let mut all = Self::default();
        rows.into_iter().for_each(|row| all.insert(row));
        all
    }

    /// Returns the number of pods that each network has in each vSwitch.
    pub fn uses(&self) -> &Uses {
        &self.uses
    }

    /// Adds an allocation, replacing any earlier allocation of the same attachment.
    pub fn insert(&mut self, row: Arc<Allocation>) {
        self.uses.add(&row);
        if let Some(before) = self.rows.insert(Arc::clone(&row.key), row) {
            self.uses.remove(&before);
        }
    }

    /// Removes the attachment's allocation, if there is one.
    pub fn remove(&mut self, key: &AttachmentKey) {
        if let Some(before) = self.rows.remove(key) {
            self.uses.remove(&before);
        }
    }
}

impl Deref for Allocations {
    type Target = Rows;

    fn deref(&self) -> &Rows {
        &self.rows
    }
}
