//! Queries, from any thread.

use super::block::Block;
use super::index::{Index, hash};
use super::state::Shared;
use super::{Gap, Order, PAGE_BYTES_MAX, PAGE_RECORDS_MAX, Page, Query, Record, Through, Void};
use crate::Error;

use std::collections::BTreeSet;
use std::sync::Arc;

/// Blocks taken per look at the shared state.
const BLOCKS_PER_LOOK: usize = 64;

/// Reads committed records. Cheap to clone; never waits for the writer's disk work. Blocks its thread while it reads the disk.
#[derive(Clone, Debug)]
pub struct HistoryReader {
    pub(super) shared: Arc<Shared>,
}

// === impl HistoryReader ===

impl HistoryReader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The history's size, as the retention counts it.
    pub fn size_bytes(&self) -> u64 {
        let state = self.shared.state();
        let blocks = state.blocks.values();
        let bytes: u64 = blocks.map(|block| block.end - block.start.offset).sum();
        bytes + bytes / super::retention::INDEX_PARTS
    }

    /// How far the durable history reaches.
    pub fn through(&self) -> Through {
        self.shared.state().head.through
    }

    /// The oldest revision that retention keeps; 1 if nothing was dropped. What is missing above it is in [`HistoryReader::gaps`].
    pub fn floor(&self) -> u64 {
        self.shared.state().head.floor
    }

    /// What this replica has yet to fetch, oldest first. An answer about these revisions is incomplete.
    pub fn gaps(&self) -> Vec<Gap> {
        self.shared.state().head.gaps.clone()
    }

    /// Revisions that never were, oldest first. Nothing is missing there.
    pub fn voids(&self) -> Vec<Void> {
        self.shared.state().head.voids.clone()
    }

    /// Records that carry a posting key.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
    pub fn by_key(&self, key: &[u8], query: &Query) -> Result<Page, Error> {
        let hash = hash(key);
        let (mut found, indexes) = self.candidates(hash, query);
        let mut collector = Collector::new(query);
        // A volume is searched only if the blocks that come before all of its own have not filled the page.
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
                    .read_kept(index.revisions.1, |files| index.find(files, hash))?;
                found.extend(firsts.into_iter().map(|first| query.rank(first)));
            }
        }
        Ok(collector.page)
    }

    /// All records within bounds: for watching from a revision, and for sending them to another replica.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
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

    /// One record, if it is kept and not in a gap.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
    pub fn record(&self, revision: u64) -> Result<Option<Record>, Error> {
        let query = Query {
            first_revision: revision,
            last_revision: revision,
            limit: 1,
            ..Query::default()
        };
        Ok(self.range(&query)?.records.pop())
    }

    /// The newest revision whose wall time is at or before `wall_ms`: the state at that moment.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
    pub fn revision_at(&self, wall_ms: u64) -> Result<Option<u64>, Error> {
        let query = Query {
            last_revision: self.shared.state().last_revision_by(wall_ms),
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

    /// The revisions whose wall time is before that of the record before them. It reads only the first and the last block and those
    /// that overlap in time, so it misses a step that lies within another block's span.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
    pub fn steps_back(&self) -> Result<BTreeSet<u64>, Error> {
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

    /// The last revision of the newest block in which no record has this key; 0 = every block has it.
    ///
    /// # Errors
    /// `Damaged`, or the disk's own.
    pub fn last_without(&self, key: &[u8]) -> Result<u64, Error> {
        let hash = hash(key);
        let all = Query {
            order: Order::OldestFirst,
            ..Query::default()
        };
        // Before the lookup, so that a block that is committed meanwhile does not count as one without the key.
        let newest = self.through().revision;
        let (mut having, indexes) = self.candidates(hash, &all);
        for index in indexes {
            let find = |files: &_| index.find(files, hash);
            having.extend(self.shared.read_kept(index.revisions.1, find)?);
        }
        let state = self.shared.state();
        let mut blocks = state.blocks.range(..=newest).rev();
        let lacking = blocks.find(|(first, _)| !having.contains(first));
        Ok(lacking.map_or(0, |(_, block)| block.last))
    }

    /// The ranks of the newest volume's blocks that may hold a key, and the other volumes within bounds, in the query's order.
    fn candidates(&self, hash: u64, query: &Query) -> (BTreeSet<u64>, Vec<Arc<Index>>) {
        // Both under one lock, because a volume may get its index at any moment.
        let state = self.shared.state();
        // The newest volume's postings are unsorted, so a query that ends before it is spared the scan.
        let is_reached = |first: &u64| *first <= query.last_revision;
        let postings = if state.firsts.iter().any(is_reached) {
            state.postings.as_slice()
        } else {
            &[]
        };
        let newest = postings.iter().filter(|posting| posting.hash() == hash);
        let newest = newest.map(|posting| query.rank(state.firsts[posting.block()]));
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

    /// The next blocks within bounds, in the query's order.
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
            Order::OldestFirst => touched.take(BLOCKS_PER_LOOK).collect(),
            Order::NewestFirst => touched.rev().take(BLOCKS_PER_LOOK).collect(),
        }
    }

    /// Adds matching records of blocks, in order, and says whether the page is full.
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
                    .read_kept(block.last, |files| {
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

/// A page being filled.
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

    /// Adds one record and says whether the page is full now.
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
    /// Ranks rise in the query's order. The rank of a rank is its revision.
    fn rank(&self, revision: u64) -> u64 {
        match self.order {
            Order::OldestFirst => revision,
            Order::NewestFirst => !revision,
        }
    }

    /// Where a volume begins. Fetched revisions make volumes overlap.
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
