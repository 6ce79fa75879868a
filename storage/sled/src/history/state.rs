//! The in-memory state that the history's writer shares with its readers.

use super::Record;
use super::block::Block;
use super::blocks_read::count_block;
use super::files::Files;
use super::head::Head;
use super::index::Index;
use super::postings::Postings;
use super::volume::Volume;
use crate::Error;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// How many decoded blocks are cached, so that a reader that pages through a block decodes it only
/// once.
const CACHE_BLOCKS: usize = 8;

/// The in-memory metadata of all committed records, which queries use to decide what to read from
/// disk.
#[derive(Debug, Default)]
pub(super) struct HistoryState {
    pub(super) head: Head,
    /// All blocks that contain records that have not been deleted. The key is the block's first
    /// revision.
    pub(super) blocks: BTreeMap<u64, Block>,
    /// The indexes of the full volumes (the older data files, which no longer grow).
    pub(super) indexes: Vec<Arc<Index>>,
    /// The in-memory index of the newest volume (data file), which has no index file yet.
    pub(super) postings: Postings,
    /// The first revision of each block in the newest volume, indexed by block number.
    pub(super) block_first_revisions: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) files: Files,
    state: RwLock<HistoryState>,
    cache: Mutex<VecDeque<(Block, Arc<[Record]>)>>,
    first_error: OnceLock<String>,
}

impl Shared {
    pub(super) fn new(files: Files, state: HistoryState) -> Self {
        Self {
            files,
            state: RwLock::new(state),
            cache: Mutex::default(),
            first_error: OnceLock::new(),
        }
    }

    /// Locks the state for reading. Never hold this lock while reading from disk, because that
    /// would block the writer.
    pub(super) fn state(&self) -> RwLockReadGuard<'_, HistoryState> {
        self.state.read()
    }

    pub(super) fn state_mut(&self) -> RwLockWriteGuard<'_, HistoryState> {
        self.state.write()
    }

    /// Returns a block's records, from the cache if possible. The result is empty if retention has
    /// deleted the block's file.
    pub(super) fn records(&self, block: &Block) -> Result<Arc<[Record]>, Error> {
        let cache = || self.cache.lock();
        if let Some((_, records)) = cache().iter().find(|(cached, _)| cached == block) {
            count_block();
            return Ok(records.clone());
        }
        let records: Arc<[Record]> = self
            .read_if_retained(block.last, |files| block.read(files, None))?
            .into();
        let mut cache = cache();
        cache.truncate(CACHE_BLOCKS - 1);
        cache.push_front((*block, records.clone()));
        Ok(records)
    }

    /// Runs `read`, which reads data that ends at revision `last`. That data may be deleted for its
    /// age while we read it. If `read` fails for that reason, returns an empty result.
    ///
    /// A `Damaged` error makes all later operations on the history fail. Other errors, such as
    /// running out of file descriptors, only fail this query.
    pub(super) fn read_if_retained<T: Default>(
        &self,
        last: u64,
        read: impl FnOnce(&Files) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.check()?;
        match read(&self.files) {
            Err(_) if self.state().head.floor > last => Ok(T::default()),
            Err(error @ Error::Damaged { .. }) => Err(self.poison(error)),
            read => read,
        }
    }

    /// Returns an error if the history has been stopped by an earlier error.
    pub(super) fn check(&self) -> Result<(), Error> {
        match self.first_error.get() {
            None => Ok(()),
            Some(first) => Err(Error::Poisoned {
                path: self.files.path.clone(),
                first: first.clone(),
            }),
        }
    }

    /// Records a fatal error, so that every later operation on the history fails. Returns the same
    /// error.
    pub(super) fn poison(&self, error: Error) -> Error {
        self.first_error.get_or_init(|| error.to_string());
        error
    }
}

impl HistoryState {
    pub(super) fn covering(&self, revision: u64) -> Option<&Block> {
        let (_, block) = self.blocks.range(..=revision).next_back()?;
        (block.last >= revision).then_some(block)
    }

    /// Finds the blocks of the newest volume that might contain a key with this hash. Returns the
    /// first revision of each such block.
    pub(super) fn find_in_newest_volume(&self, hash: u64) -> impl Iterator<Item = u64> {
        self.postings
            .blocks(hash)
            .map(|block| self.block_first_revisions[block])
    }

    /// Returns a revision such that all records after it have a time later than `wall_ms`.
    ///
    /// The result may be higher than necessary. A long history has too many blocks to check each
    /// one, so only the overall time range of each full volume (data file) is checked.
    pub(super) fn revision_bound_for_time(&self, wall_ms: u64) -> u64 {
        let full = self.indexes.iter();
        let in_full = full
            .filter(|index| index.wall_ms.0 <= wall_ms)
            .map(|index| index.revisions.1);
        let newest = self.block_first_revisions.iter();
        let in_newest = newest
            .filter_map(|first| self.blocks.get(first))
            .filter(|block| block.wall_min_ms <= wall_ms)
            .map(|block| block.last);
        in_full.chain(in_newest).max().unwrap_or(0)
    }

    /// Makes a commit visible to readers, and forgets the blocks whose records have all been
    /// deleted.
    pub(super) fn publish(&mut self, head: &Head, volume: &mut Volume) {
        self.head.clone_from(head);
        for posting in volume.postings.drain(..) {
            self.postings.insert(posting);
        }
        // Process the last known block again, because this commit may have added records to it.
        self.block_first_revisions.pop();
        for block in &volume.blocks[self.block_first_revisions.len()..] {
            self.block_first_revisions.push(block.first);
            self.blocks.insert(block.first, *block);
        }
        while let Some(oldest) = self.blocks.first_entry()
            && oldest.get().last < head.floor
        {
            oldest.remove();
        }
    }
}
