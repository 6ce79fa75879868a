//! A hash index that maps a key's hash to the slots of the rows that may have that key.
//!
//! Callers must compare the row's actual key, so a collision only costs time. The order of the
//! slots is arbitrary, and must not affect anything outside the ledger.

use super::layered::Layered;

/// The number of hash bits that select a bucket. With a million rows, a bucket has about 16
/// entries, which fill two cache lines. Each bucket grows independently, so the index is never
/// rehashed as a whole.
const BUCKET_BITS: u32 = 16;
/// The number of buckets in each segment that clones of the index share.
const SEGMENT: usize = 1024;
/// The number of entries that a bulk load collects before it merges them. That is 4 MiB, and about
/// four entries for each bucket.
const BULK_ENTRIES: usize = 4 << BUCKET_BITS;

/// A hash index of row slots. The top bits of a hash select a bucket. Each bucket is a sorted list,
/// and each entry in it holds the low 32 bits of a hash together with a slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    /// The buckets, in segments. A segment is allocated with its first entry, so that a small
    /// ledger uses little memory.
    segments: Vec<Layered<Vec<u64>, SEGMENT>>,
    /// The hashes and slots that a bulk load has not merged yet. `None` outside a bulk load.
    pending: Option<Vec<(u64, u32)>>,
}

/// Hashes a sequence of byte strings. The function is implemented here, so that no library update
/// can change its results.
pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    hash_with_bits_set::<0>(parts)
}

/// Hashes a sequence of names. Names that differ only in letter case get the same hash.
pub(super) fn hash_ignoring_case(parts: &[&[u8]]) -> u64 {
    // In ASCII, an uppercase letter and its lowercase form differ only in this bit.
    hash_with_bits_set::<0x20>(parts)
}

/// Hashes the byte strings as if `BITS` were set in each of their bytes.
fn hash_with_bits_set<const BITS: u8>(parts: &[&[u8]]) -> u64 {
    const SEED: u64 = 0x243f_6a88_85a3_08d3;
    const WORD: u64 = 0x9e37_79b9_7f4a_7c15;
    const LAST: u64 = 0xd6e8_feb8_6659_fd93;
    let mut state = SEED;
    for part in parts {
        // Mix in the length first, so that ("ab", "c") and ("a", "bc") get different hashes.
        state = fold(state.wrapping_add(part.len() as u64), WORD);
        let (words, rest) = part.as_chunks::<8>();
        for word in words {
            let word = u64::from_le_bytes(*word) | u64::from_le_bytes([BITS; 8]);
            state = fold(state.wrapping_add(LAST) ^ word, WORD);
        }
        // Build the last word with shifts, because copying bytes into a buffer and reading it back
        // as one word stalls the CPU.
        let tail = rest
            .iter()
            .rfold(0, |tail, byte| tail << 8 | u64::from(*byte | BITS));
        state = fold(state.wrapping_add(LAST) ^ tail, WORD);
    }
    fold(state, LAST)
}

fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

/// Returns the segment for this hash, and the bucket's index within that segment.
fn bucket(hash: u64) -> (usize, usize) {
    let bucket = (hash >> (64 - BUCKET_BITS)) as usize;
    (bucket / SEGMENT, bucket % SEGMENT)
}

fn entry(hash: u64, slot: u32) -> u64 {
    (hash & 0xffff_ffff) << 32 | u64::from(slot)
}

// === impl Index ===

impl Index {
    fn bucket(&self, hash: u64) -> Option<&Vec<u64>> {
        let (segment, bucket) = bucket(hash);
        self.segments.get(segment)?.get(bucket)
    }

    fn bucket_mut(&mut self, hash: u64) -> Option<&mut Vec<u64>> {
        let (segment, bucket) = bucket(hash);
        if self.segments.is_empty() {
            self.segments
                .resize_with((1 << BUCKET_BITS) / SEGMENT, Layered::default);
        }
        let segment = &mut self.segments[segment];
        while segment.len() < SEGMENT {
            segment.push(Vec::new());
        }
        segment.get_mut(bucket)
    }

    /// Starts or ends a bulk load. During a bulk load, inserts are batched, so that they do not
    /// each cause a cache miss. Lookups may not find new entries until the bulk load ends.
    pub(super) fn set_bulk_load(&mut self, is_on: bool) {
        self.merge_pending();
        self.pending = is_on.then(Vec::new);
    }

    fn merge_pending(&mut self) {
        let Some(mut pending) = self.pending.take() else {
            return;
        };
        pending.sort_unstable_by_key(|(hash, _)| *hash);
        for run in pending.chunk_by(|previous, next| bucket(previous.0) == bucket(next.0)) {
            if let Some(bucket) = self.bucket_mut(run[0].0) {
                bucket.extend(run.iter().map(|(hash, slot)| entry(*hash, *slot)));
                bucket.sort_unstable();
            }
        }
        pending.clear();
        self.pending = Some(pending);
    }

    pub(crate) fn insert(&mut self, hash: u64, slot: u32) {
        if let Some(pending) = &mut self.pending {
            pending.push((hash, slot));
            if pending.len() == BULK_ENTRIES {
                self.merge_pending();
            }
            return;
        }
        let entry = entry(hash, slot);
        if let Some(bucket) = self.bucket_mut(hash)
            && let Err(place) = bucket.binary_search(&entry)
        {
            bucket.insert(place, entry);
        }
    }

    pub(crate) fn remove(&mut self, hash: u64, slot: u32) {
        self.merge_pending();
        if let Some(bucket) = self.bucket_mut(hash)
            && let Ok(place) = bucket.binary_search(&entry(hash, slot))
        {
            bucket.remove(place);
        }
    }

    /// Reads the bucket's header, only to bring it into the CPU cache.
    pub(super) fn touch_bucket(&self, hash: u64) -> u64 {
        self.bucket(hash).map_or(0, |bucket| bucket.len() as u64)
    }

    /// Reads the bucket's first, middle and last entries, to bring a bucket of typical size into
    /// the CPU cache.
    pub(super) fn touch_entries(&self, hash: u64) -> u64 {
        let bucket = self.bucket(hash).map_or(&[][..], Vec::as_slice);
        let middle = bucket.get(bucket.len() / 2).copied().unwrap_or_default();
        let ends = [bucket.first(), bucket.last()].map(|end| end.copied().unwrap_or_default());
        middle ^ ends[0] ^ ends[1]
    }

    /// Returns the slots that were inserted under this hash. The result may include slots with a
    /// colliding hash.
    pub(crate) fn slots(&self, hash: u64) -> impl Iterator<Item = u32> {
        let first = entry(hash, 0);
        let bucket = self.bucket(hash).map_or(&[][..], Vec::as_slice);
        let start = bucket.partition_point(|entry| *entry < first);
        bucket[start..]
            .iter()
            .take_while(move |entry| *entry >> 32 == first >> 32)
            .map(|entry| *entry as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: what was put in under a hash is found under it until it is removed; a clone keeps what it had.
    #[test]
    fn finds_what_was_put_in() {
        let mut index = Index::default();
        let names: Vec<String> = (0..20_000).map(|n| format!("name-{n}")).collect();
        for (slot, name) in names.iter().enumerate() {
            index.insert(hash(&[name.as_bytes()]), slot as u32);
        }
        let frozen = index.clone();
        for (slot, name) in names.iter().enumerate().filter(|(slot, _)| slot % 2 == 0) {
            index.remove(hash(&[name.as_bytes()]), slot as u32);
        }
        for (slot, name) in names.iter().enumerate() {
            let slot = slot as u32;
            assert_eq!(
                index
                    .slots(hash(&[name.as_bytes()]))
                    .any(|found| found == slot),
                slot % 2 == 1
            );
            assert!(
                frozen
                    .slots(hash(&[name.as_bytes()]))
                    .any(|found| found == slot)
            );
        }
    }

    /// Promise: a bulk load gives the same index as single inserts, also with a removal in between.
    #[test]
    fn a_bulk_load_changes_nothing() {
        let hash_of = |slot: u32| u64::from(slot % 3) << 62 | u64::from(slot % 5);
        let load = |is_bulk| {
            let mut index = Index::default();
            index.set_bulk_load(is_bulk);
            (50..100).for_each(|slot| index.insert(hash_of(slot), slot));
            index.remove(hash_of(60), 60);
            (0..50).for_each(|slot| index.insert(hash_of(slot), slot));
            index.set_bulk_load(false);
            Vec::from_iter((0..15).flat_map(|slot| index.slots(hash_of(slot))))
        };
        assert_eq!(load(true).len(), 99);
        assert_eq!(load(true), load(false));
    }

    /// Promise: rows of one hash are all found.
    #[test]
    fn one_hash_may_have_many_rows() {
        let mut index = Index::default();
        let same = hash(&[b"default", b"web-0"]);
        (0..100).for_each(|slot| index.insert(same, slot));
        assert_eq!(index.slots(same).count(), 100);
    }

    /// Promise: the hash tells where one text ends and the next begins, and never changes.
    #[test]
    fn the_hash_is_ours() {
        assert_ne!(hash(&[b"ab", b"c"]), hash(&[b"a", b"bc"]));
        assert_ne!(hash(&[b"", b"a"]), hash(&[b"a", b""]));
        assert_eq!(hash(&[b"default", b"web-0"]), GOLDEN);
    }
    const GOLDEN: u64 = 3_203_465_135_082_151_247;
}
