//! Computes a hash of the ledger's contents, which is the same on every replica at the same
//! revision.

use super::Record;
use crate::event::Writer;
use crate::ledger::Ledger;

// === impl Ledger ===

impl Ledger {
    /// Returns a hash of all rows, the revision and the history's hash, for comparing replicas at
    /// the same revision. The two clocks are left out, because they advance without a new revision.
    pub fn digest(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        let mut bytes = Vec::new();
        for record in self.records() {
            bytes.clear();
            hash(&record, &mut Writer { bytes: &mut bytes });
            hasher.update(&bytes);
        }
        *hasher.finalize().as_bytes()
    }
}

/// Writes the bytes to hash for one record. The header is written without a variant number. For
/// tombstones and request results, the key is written first, because the row's own hash does not
/// include it.
fn hash(record: &Record, to: &mut Writer<'_>) {
    match record {
        Record::Header(header) => to.put(header),
        Record::Tombstone(row) => {
            to.numbered(7, &row.key);
            to.put(row);
        }
        Record::Request(row) => {
            to.numbered(8, &row.principal);
            to.put(&row.id);
            to.put(row);
        }
        record => to.put(record),
    }
}
