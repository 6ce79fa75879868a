//! The in-memory index of the history's newest volume (data file), which has no index file yet.

use super::index::Posting;

/// The number of hash buckets. A full volume has a few hundred thousand different keys, which is
/// only a few keys per bucket. So a lookup has to skip only a few entries of other keys.
const BUCKETS: usize = 1 << 16;

/// A hash table that maps the hash of an index key to the blocks of history records that contain
/// the key.
///
/// Each bucket is a linked list inside one shared vector, so an entry takes only 12 bytes. The
/// number of buckets is fixed. A `HashMap` would rehash its entries as it grows, which would pause
/// the history's writer.
#[derive(Debug)]
pub(super) struct Postings {
    entries: Vec<Posting>,
    /// For each entry, the position of the previous entry in the same bucket, or `END`.
    previous: Vec<u32>,
    /// For each bucket, the position of its newest entry, or `END`.
    newest: Vec<u32>,
}

/// Marks the end of a bucket's list. It cannot be confused with a real position, because a volume
/// has far fewer than `u32::MAX` entries.
const END: u32 = u32::MAX;

impl Default for Postings {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            previous: Vec::new(),
            newest: vec![END; BUCKETS],
        }
    }
}

impl Postings {
    pub(super) fn insert(&mut self, posting: Posting) {
        let newest = &mut self.newest[posting.hash() as usize % BUCKETS];
        // Many records in one block have the same key, and one entry is enough for all of them. So
        // skip the entry if it equals the newest one in its bucket.
        if self.entries.get(*newest as usize) != Some(&posting) {
            self.previous.push(*newest);
            *newest = self.entries.len() as u32;
            self.entries.push(posting);
        }
    }

    /// Returns the numbers of the blocks that contain a key with this hash. A number may be
    /// repeated.
    pub(super) fn blocks(&self, hash: u64) -> impl Iterator<Item = usize> {
        let newest = self.newest[hash as usize % BUCKETS] as usize;
        std::iter::successors(Some(newest), |at| Some(*self.previous.get(*at)? as usize))
            .filter_map(|at| self.entries.get(at))
            .filter(move |posting| posting.hash() == hash)
            .map(|posting| posting.block())
    }

    pub(super) fn to_vec(&self) -> Vec<Posting> {
        self.entries.clone()
    }
}
