//! Scans the history for many keys in one pass, oldest first, so that each index page and block is
//! read only once.

use super::block::Block;
use super::index::{Index, hash};
use super::{HistoryReader, Order, Query, Record};
use crate::Error;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A pass over a range of the history's revisions. It proceeds in short steps, so that the caller
/// can stop between them.
pub trait Scan {
    /// Does one step of the scan, and returns the records that it found. An empty result does not
    /// mean that the scan is finished; check `position`.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    fn step(&mut self) -> Result<Vec<Record>, Error>;

    /// Returns the lowest revision that a later step may return, or `None` if the scan is finished.
    fn position(&self) -> Option<u64>;

    /// Changes the end of the time range in which a [`Term`] is searched. The term is identified by
    /// its position in the scan's list of terms.
    fn set_last_wall_ms(&mut self, _term: usize, _last_wall_ms: u64) {}
}

/// A search term for an index scan: a set of keys, and the time range in which to look for them.
#[derive(Clone, Debug)]
pub struct Term {
    /// A record matches the term if it has any of these index keys.
    pub keys: Vec<Vec<u8>>,
    /// The time range of interest. It is only used to skip blocks, so matching records from outside
    /// the range may be returned too.
    pub wall_ms: RangeInclusive<u64>,
}

impl Term {
    fn overlaps(&self, first_wall_ms: u64, last_wall_ms: u64) -> bool {
        first_wall_ms <= *self.wall_ms.end() && last_wall_ms >= *self.wall_ms.start()
    }
}

impl HistoryReader {
    /// Starts a scan that uses the index to find the records that match any of the terms.
    pub fn index_scan(&self, revisions: RangeInclusive<u64>, terms: Vec<Term>) -> impl Scan {
        let mut hashes = Vec::new();
        for (number, term) in terms.iter().enumerate() {
            hashes.extend(term.keys.iter().map(|key| (hash(key), number)));
        }
        hashes.sort_unstable();
        let mut scan = IndexScan {
            reader: self,
            revisions,
            terms,
            hashes,
            volumes: Vec::new(),
            pending_blocks: BTreeMap::new(),
        };
        scan.begin();
        scan
    }

    /// Starts a scan that reads every block from `first_wall_ms` on, without using the index. It
    /// returns the records that have a key for which `is_wanted` is true.
    pub fn full_scan(
        &self,
        revisions: RangeInclusive<u64>,
        first_wall_ms: u64,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> impl Scan {
        let rest = Query {
            first_revision: *revisions.start(),
            last_revision: *revisions.end(),
            first_wall_ms,
            order: Order::OldestFirst,
            ..Query::default()
        };
        FullScan {
            reader: self,
            pending_blocks: self.next_blocks(&rest).into(),
            rest,
            is_wanted,
        }
    }

    fn read_wanted(
        &self,
        block: &Block,
        revisions: &RangeInclusive<u64>,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Record>, Error> {
        let mut records = self
            .shared
            .read_if_retained(block.last, |files| block.read(files, Some(is_wanted)))?;
        let floor = self.floor();
        records.retain(|record| record.revision >= floor && revisions.contains(&record.revision));
        Ok(records)
    }
}

struct FullScan<'a, F> {
    reader: &'a HistoryReader,
    rest: Query,
    pending_blocks: VecDeque<Block>,
    is_wanted: F,
}

impl<F: Fn(&[u8]) -> bool> Scan for FullScan<'_, F> {
    fn step(&mut self) -> Result<Vec<Record>, Error> {
        let Some(block) = self.pending_blocks.pop_front() else {
            return Ok(Vec::new());
        };
        let revisions = self.rest.first_revision..=self.rest.last_revision;
        self.rest.first_revision = block.last.saturating_add(1);
        if self.pending_blocks.is_empty() {
            self.pending_blocks = self.reader.next_blocks(&self.rest).into();
        }
        self.reader.read_wanted(&block, &revisions, &self.is_wanted)
    }

    fn position(&self) -> Option<u64> {
        self.pending_blocks
            .front()
            .map(|_| self.rest.first_revision)
    }
}

struct IndexScan<'a> {
    reader: &'a HistoryReader,
    revisions: RangeInclusive<u64>,
    terms: Vec<Term>,
    /// The hash of each searched key, paired with the position of its term in `terms`. Sorted by
    /// hash.
    hashes: Vec<(u64, usize)>,
    /// The indexes of the volumes that have not been searched yet. The oldest is last, so that it
    /// is popped first.
    volumes: Vec<Arc<Index>>,
    /// The blocks still to be read. Maps each block's first revision to the terms that the block
    /// may match.
    pending_blocks: BTreeMap<u64, Vec<usize>>,
}

impl IndexScan<'_> {
    fn begin(&mut self) {
        // Hold one lock while reading both the newest volume's index entries and the list of full
        // volumes. The newest volume may become full at any moment, and its entries then move into
        // an index file.
        let state = self.reader.shared.state();
        let mut newest = Vec::new();
        for same in self.hashes.chunk_by(|entry, next| entry.0 == next.0) {
            let hash = same[0].0;
            newest.extend(state.find_in_newest_volume(hash).map(|first| (hash, first)));
        }
        self.volumes.clone_from(&state.indexes);
        drop(state);
        self.volumes
            .retain(|index| index.revisions.1 >= *self.revisions.start());
        self.volumes
            .sort_by_key(|index| std::cmp::Reverse(index.revisions.0));
        self.queue_blocks(newest);
    }

    /// Queues blocks for reading, together with the terms that they may match. Each posting is a
    /// pair of a key hash and a block's first revision.
    fn queue_blocks(&mut self, postings: Vec<(u64, u64)>) {
        for (hash, first) in postings {
            let from = self.hashes.partition_point(|(other, _)| *other < hash);
            let same = self.hashes[from..]
                .iter()
                .take_while(|entry| entry.0 == hash);
            for (_, term) in same {
                self.pending_blocks.entry(first).or_default().push(*term);
            }
        }
    }

    fn search(&mut self, index: &Index) -> Result<(), Error> {
        let hashes: Vec<u64> = self
            .hashes
            .iter()
            .filter(|(_, term)| self.terms[*term].overlaps(index.wall_ms.0, index.wall_ms.1))
            .map(|(hash, _)| *hash)
            .collect();
        let shared = &self.reader.shared;
        let found =
            shared.read_if_retained(index.revisions.1, |files| index.find_all(files, &hashes))?;
        self.queue_blocks(found);
        Ok(())
    }

    fn read(&self, first: u64, terms: &[usize]) -> Result<Vec<Record>, Error> {
        let block = self.reader.shared.state().blocks.get(&first).copied();
        let Some(block) = block.filter(|block| block.last >= *self.revisions.start()) else {
            return Ok(Vec::new());
        };
        let mut keys: Vec<&[u8]> = terms
            .iter()
            .map(|term| &self.terms[*term])
            .filter(|term| term.overlaps(block.wall_min_ms, block.wall_max_ms))
            .flat_map(|term| term.keys.iter().map(Vec::as_slice))
            .collect();
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        // Sort by length first. Most keys in a block differ in length from the searched ones, so
        // the comparisons rarely need to look at the bytes.
        keys.sort_unstable_by_key(|key| (key.len(), *key));
        let is_wanted = |key: &[u8]| {
            keys.binary_search_by(|other| (other.len(), *other).cmp(&(key.len(), key)))
                .is_ok()
        };
        self.reader.read_wanted(&block, &self.revisions, &is_wanted)
    }
}

impl Scan for IndexScan<'_> {
    fn step(&mut self) -> Result<Vec<Record>, Error> {
        let next_block = self
            .pending_blocks
            .keys()
            .next()
            .copied()
            .unwrap_or(u64::MAX);
        if let Some(index) = self.volumes.pop_if(|index| index.revisions.0 <= next_block) {
            self.search(&index)?;
        } else if let Some((first, terms)) = self.pending_blocks.pop_first() {
            return self.read(first, &terms);
        }
        Ok(Vec::new())
    }

    fn position(&self) -> Option<u64> {
        let volume = self.volumes.last().map(|index| index.revisions.0);
        let block = self.pending_blocks.keys().next().copied();
        let next = volume.into_iter().chain(block).min()?;
        Some(next.max(*self.revisions.start())).filter(|next| next <= self.revisions.end())
    }

    fn set_last_wall_ms(&mut self, term: usize, last_wall_ms: u64) {
        let period = &mut self.terms[term].wall_ms;
        *period = *period.start()..=last_wall_ms;
    }
}
