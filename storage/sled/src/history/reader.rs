//! Queries on the history. They may run on any thread.

use super::block::Block;
use super::index::{Index, hash};
use super::state::Shared;
use super::{Gap, Order, PAGE_BYTES_MAX, PAGE_RECORDS_MAX, Page, Query, Record, Through, Void};
use crate::Error;

use std::collections::BTreeSet;
use std::sync::Arc;

/// The most blocks that a query picks to read at a time. It holds the lock that it shares with the
/// writer only while it picks them.
const BLOCKS_PER_LOCK: usize = 64;

/// Reads the history's committed records. It is cheap to clone. A query blocks its own thread while
/// it reads the disk, but never waits for the writer's disk IO.
#[derive(Clone, Debug)]
pub struct HistoryReader {
    pub(super) shared: Arc<Shared>,
}

// === impl HistoryReader ===

impl HistoryReader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Estimates the history's size on disk, as the size of the blocks plus an allowance for the
    /// index. The same estimate is used when old records are deleted to limit the size.
    pub fn size_bytes(&self) -> u64 {
        let state = self.shared.state();
        let blocks = state.blocks.values();
        let bytes: u64 = blocks.map(|block| block.end - block.start.offset).sum();
        bytes + bytes / super::retention::INDEX_SIZE_DIVISOR
    }

    /// Returns the position up to which the history is durable.
    pub fn through(&self) -> Through {
        self.shared.state().head.through
    }

    /// Returns the oldest revision that is still kept, or 1 if no old records have been deleted
    /// yet. Some later revisions may be missing too; see [`HistoryReader::gaps`].
    pub fn floor(&self) -> u64 {
        self.shared.state().head.floor
    }

    /// Returns the revision ranges that this replica still has to fetch from other replicas, oldest
    /// first. Query results for these ranges are incomplete.
    pub fn gaps(&self) -> Vec<Gap> {
        self.shared.state().head.gaps.clone()
    }

    /// Returns the ranges of revision numbers that were skipped and never used, oldest first. No
    /// records are missing there.
    pub fn voids(&self) -> Vec<Void> {
        self.shared.state().head.voids.clone()
    }

    /// Returns a page of the records that have the index key `key` and lie within the query's
    /// bounds.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn by_key(&self, key: &[u8], query: &Query) -> Result<Page, Error> {
        let hash = hash(key);
        let (mut found, indexes) = self.candidates(hash, query);
        let mut collector = Collector::new(query);
        // Search the volumes (data files) one at a time, in the query's order. Before searching the
        // next volume's index, read the blocks found so far that come before that volume. If they
        // fill the page, the remaining indexes need not be searched.
        for index in indexes.iter().map(Some).chain([None]) {
            let later = index.map(|index| found.split_off(&query.rank_of(index)));
            let due = std::mem::replace(&mut found, later.unwrap_or_default());
            if self.fill(
                self.blocks(due, query).iter(),
                query,
                &mut collector,
                Some(key),
            )? {
                break;
            }
            if let Some(index) = index {
                let firsts = self
                    .shared
                    .read_if_retained(index.revisions.1, |files| index.find(files, hash))?;
                found.extend(firsts.into_iter().map(|first| query.rank(first)));
            }
        }
        Ok(collector.page)
    }

    /// Returns a page of all records within the query's bounds. Used to watch from a revision, and
    /// to send records to another replica.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn range(&self, query: &Query) -> Result<Page, Error> {
        let mut collector = Collector::new(query);
        let mut rest = *query;
        loop {
            let found = self.next_blocks(&rest);
            let full = self.fill(found.iter(), &rest, &mut collector, None)?;
            match found.last() {
                Some(last) if !full => rest.go_past(last),
                _ => return Ok(collector.page),
            }
        }
    }

    /// Returns the record with this revision, or `None` if the history does not have it.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn record(&self, revision: u64) -> Result<Option<Record>, Error> {
        let query = Query {
            first_revision: revision,
            last_revision: revision,
            limit: 1,
            ..Query::default()
        };
        Ok(self.range(&query)?.records.pop())
    }

    /// Returns the newest revision whose time is at or before `wall_ms`, which identifies the state
    /// at that moment. Returns `None` if there is no such record.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn revision_at(&self, wall_ms: u64) -> Result<Option<u64>, Error> {
        let query = Query {
            last_revision: self.shared.state().revision_bound_for_time(wall_ms),
            last_wall_ms: wall_ms,
            limit: 1,
            ..Query::default()
        };
        Ok(self
            .range(&query)?
            .records
            .pop()
            .map(|record| record.revision))
    }

    /// Returns the revisions at which the clock went backwards, meaning that a record's time is
    /// earlier than the previous record's.
    ///
    /// To be fast, this reads only the first block, the last block, and neighbouring blocks whose
    /// time ranges overlap. If the clock went backwards within any other block, that is not
    /// detected.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn clock_regressions(&self) -> Result<BTreeSet<u64>, Error> {
        let state = self.shared.state();
        let ends = [
            state.blocks.values().next(),
            state.blocks.values().next_back(),
        ];
        let mut runs = Vec::from_iter(ends.into_iter().flatten().map(|block| vec![*block]));
        let pairs = state.blocks.values().zip(state.blocks.values().skip(1));
        let overlapping = pairs.filter(|(block, next)| next.wall_min_ms < block.wall_max_ms);
        runs.extend(overlapping.map(|(block, next)| vec![*block, *next]));
        drop(state);
        let mut steps = BTreeSet::new();
        for run in runs {
            let mut before_ms = 0;
            for block in &run {
                for record in self.shared.records(block)?.iter() {
                    if record.wall_ms < std::mem::replace(&mut before_ms, record.wall_ms) {
                        steps.insert(record.revision);
                    }
                }
            }
        }
        Ok(steps)
    }

    /// Finds the newest block in which no record has the index key `key`, and returns that block's
    /// last revision. Returns 0 if every block has the key.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, or an IO error.
    pub fn last_revision_without_key(&self, key: &[u8]) -> Result<u64, Error> {
        let hash = hash(key);
        let all = Query {
            order: Order::OldestFirst,
            ..Query::default()
        };
        // Read the newest revision before the lookup. Otherwise a block committed during the lookup
        // would appear to lack the key.
        let newest = self.through().revision;
        let (mut having, indexes) = self.candidates(hash, &all);
        for index in indexes {
            let find = |files: &_| index.find(files, hash);
            having.extend(self.shared.read_if_retained(index.revisions.1, find)?);
        }
        let state = self.shared.state();
        let mut blocks = state.blocks.range(..=newest).rev();
        let lacking = blocks.find(|(first, _)| !having.contains(first));
        Ok(lacking.map_or(0, |(_, block)| block.last))
    }

    /// Returns the places where a query must look for a key hash. There are two lists, both in the
    /// query's order:
    /// - The blocks of the newest volume (data file) that may contain the key. Each is given as a
    ///   sort key; see `rank`.
    /// - The indexes of the older, full volumes that overlap the query's bounds.
    fn candidates(&self, hash: u64, query: &Query) -> (BTreeSet<u64>, Vec<Arc<Index>>) {
        // Hold one lock while reading both the newest volume's index entries and the list of full
        // volumes. The newest volume may become full at any moment, and its entries then move into
        // an index file.
        let state = self.shared.state();
        let newest = state
            .find_in_newest_volume(hash)
            .map(|first| query.rank(first));
        let mut indexes = state.indexes.clone();
        indexes.retain(|index| query.overlaps(index.revisions, index.wall_ms));
        indexes.sort_by_key(|index| query.rank_of(index));
        (newest.collect(), indexes)
    }

    fn blocks(&self, ranks: BTreeSet<u64>, query: &Query) -> Vec<Block> {
        let state = self.shared.state();
        let blocks = ranks
            .into_iter()
            .filter_map(|rank| state.blocks.get(&query.rank(rank)));
        blocks
            .filter(|block| query.may_touch(block))
            .copied()
            .collect()
    }

    /// Returns the first `BLOCKS_PER_LOCK` blocks that overlap the query's bounds, in the query's
    /// order.
    pub(super) fn next_blocks(&self, query: &Query) -> Vec<Block> {
        let state = self.shared.state();
        let first = query.first_revision.max(state.head.floor);
        if first > query.last_revision {
            return Vec::new();
        }
        let from = state.covering(first).map_or(first, |block| block.first);
        let within = state
            .blocks
            .range(from..=query.last_revision)
            .map(|(_, block)| *block);
        let touched = within.filter(|block| query.may_touch(block));
        match query.order {
            Order::OldestFirst => touched.take(BLOCKS_PER_LOCK).collect(),
            Order::NewestFirst => touched.rev().take(BLOCKS_PER_LOCK).collect(),
        }
    }

    /// Reads the blocks in order, and adds their matching records to the page. Returns true if the
    /// page is full.
    fn fill<'a>(
        &self,
        blocks: impl Iterator<Item = &'a Block>,
        query: &Query,
        collector: &mut Collector,
        key: Option<&[u8]>,
    ) -> Result<bool, Error> {
        let floor = self.floor();
        for block in blocks {
            let records = match key {
                None => self.shared.records(block)?,
                Some(key) => self
                    .shared
                    .read_if_retained(block.last, |files| {
                        block.read(files, Some(&|other| other == key))
                    })?
                    .into(),
            };
            let count = records.len();
            for position in 0..count {
                let record = match query.order {
                    Order::OldestFirst => &records[position],
                    Order::NewestFirst => &records[count - 1 - position],
                };
                let wanted = record.revision >= floor && query.admits(record);
                if wanted && collector.add(record, query, floor) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Collects the records of one page of results, and enforces the page's limits.
struct Collector {
    page: Page,
    bytes: usize,
    limit: usize,
}

// === impl Collector ===

impl Collector {
    fn new(query: &Query) -> Self {
        Self {
            page: Page::default(),
            bytes: 0,
            limit: query.limit.clamp(1, PAGE_RECORDS_MAX),
        }
    }

    /// Adds a record to the page, and returns true if the page is now full. In that case, also sets
    /// the revision at which the next page starts.
    fn add(&mut self, record: &Record, query: &Query, floor: u64) -> bool {
        self.bytes += record.body.len();
        self.page.records.push(record.clone());
        if self.page.records.len() < self.limit && self.bytes < PAGE_BYTES_MAX {
            return false;
        }
        let next = match query.order {
            Order::OldestFirst => record.revision.checked_add(1),
            Order::NewestFirst => record.revision.checked_sub(1),
        };
        let first = query.first_revision.max(floor);
        self.page.next = next.filter(|next| (first..=query.last_revision).contains(next));
        true
    }
}

// === impl Query ===

impl Query {
    /// Maps a revision to a sort key (its rank) that ascends in the query's order. The function is
    /// its own inverse, so it also maps a rank back to its revision.
    fn rank(&self, revision: u64) -> u64 {
        match self.order {
            Order::OldestFirst => revision,
            Order::NewestFirst => !revision,
        }
    }

    /// Returns the sort key of the first revision that the query would reach in this volume (data
    /// file). The revision ranges of volumes can overlap, because older records that were fetched
    /// from another replica are appended to the newest volume.
    fn rank_of(&self, index: &Index) -> u64 {
        self.rank(index.revisions.0)
            .min(self.rank(index.revisions.1))
    }

    fn overlaps(&self, revisions: (u64, u64), wall_ms: (u64, u64)) -> bool {
        revisions.0 <= self.last_revision
            && revisions.1 >= self.first_revision
            && wall_ms.0 <= self.last_wall_ms
            && wall_ms.1 >= self.first_wall_ms
    }

    fn may_touch(&self, block: &Block) -> bool {
        self.overlaps(
            (block.first, block.last),
            (block.wall_min_ms, block.wall_max_ms),
        )
    }

    fn admits(&self, record: &Record) -> bool {
        (self.first_revision..=self.last_revision).contains(&record.revision)
            && (self.first_wall_ms..=self.last_wall_ms).contains(&record.wall_ms)
    }

    fn go_past(&mut self, block: &Block) {
        match self.order {
            Order::OldestFirst => self.first_revision = block.last.saturating_add(1),
            Order::NewestFirst => self.last_revision = block.first.saturating_sub(1),
        }
    }
}
