//! Stores the results of requests that had an ID, with indexes by caller and ID, and by expiry
//! time.

use super::addresses::CHUNK_DUE;
use super::index::{Index, hash};
use super::slab::Slab;
use super::sorted::Sorted;
use crate::id::{Principal, RequestId};
use crate::row::RequestResult;
use std::sync::Arc;

/// The stored results of all recent requests that had an ID.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    rows: Slab<Arc<RequestResult>>,
    by_id: Index,
    /// The results in order of expiry, as (expiry time, hash, slot).
    due: Sorted<(u64, u64, u32), (), CHUNK_DUE>,
}

// === impl Requests ===

impl Requests {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    fn slot(&self, principal: &Principal, id: &RequestId, hash: u64) -> Option<u32> {
        let same = |row: &Arc<RequestResult>| row.principal == *principal && row.id == *id;
        self.by_id
            .slots(hash)
            .find(|slot| self.rows.get(*slot).is_some_and(same))
    }

    pub(crate) fn get(&self, principal: &Principal, id: &RequestId) -> Option<&Arc<RequestResult>> {
        let hash = hash(&[principal.as_bytes(), id.as_bytes()]);
        let slot = self.slot(principal, id, hash)?;
        self.rows.get(slot)
    }

    pub(crate) fn at(&self, slot: u32) -> Option<&Arc<RequestResult>> {
        self.rows.get(slot)
    }

    /// Iterates over all stored results, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<RequestResult>> {
        self.rows.iter().map(|(_, row)| row)
    }

    /// Iterates over the stored results in order of expiry, as (expiry time, hash, slot).
    pub(crate) fn due(&self) -> impl Iterator<Item = (u64, u64, u32)> {
        self.due.iter().map(|(due, ())| due)
    }

    /// Stores or removes a request's result.
    pub(crate) fn set(
        &mut self,
        principal: &Principal,
        id: &RequestId,
        after: Option<Arc<RequestResult>>,
    ) {
        let hash = hash(&[principal.as_bytes(), id.as_bytes()]);
        if let Some(slot) = self.slot(principal, id, hash)
            && let Some(before) = self.rows.remove(slot)
        {
            self.by_id.remove(hash, slot);
            self.due.remove(&(before.expires_at_ms, hash, slot));
        }
        if let Some(result) = after {
            let expires = result.expires_at_ms;
            let slot = self.rows.insert(result);
            self.by_id.insert(hash, slot);
            self.due.insert((expires, hash, slot), ());
        }
    }
}
