//! What writer and readers share: everything that is known without reading the disk.

use super::Record;
use super::block::Block;
use super::files::Files;
use super::head::Head;
use super::index::{Index, Posting};
use super::volume::Volume;
use crate::Error;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Decoded blocks kept: a reader that pages through one block decodes it once.
const CACHE_BLOCKS: usize = 8;

/// What is committed.
#[derive(Debug, Default)]
pub(super) struct HistoryState {
    pub(super) head: Head,
    /// Every block that reaches the floor, by first revision.
    pub(super) blocks: BTreeMap<u64, Block>,
    /// Of the full volumes.
    pub(super) indexes: Vec<Arc<Index>>,
    /// Of the newest volume, unsorted.
    pub(super) postings: Vec<Posting>,
    /// The first revision of each block of the newest volume, by its number.
    pub(super) firsts: Vec<u64>,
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

    /// Never held while the disk is read.
    pub(super) fn state(&self) -> RwLockReadGuard<'_, HistoryState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn state_mut(&self) -> RwLockWriteGuard<'_, HistoryState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// A block's records; none if retention has dropped it.
    pub(super) fn records(&self, block: &Block) -> Result<Arc<[Record]>, Error> {
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, records)) = cache().iter().find(|(cached, _)| cached == block) {
            return Ok(records.clone());
        }
        let records: Arc<[Record]> = self
            .read_kept(block.last, |files| block.read(files, None))?
            .into();
        let mut cache = cache();
        cache.truncate(CACHE_BLOCKS - 1);
        cache.push_front((*block, records.clone()));
        Ok(records)
    }

    /// Reads something that ends at revision `last`, whose file retention may remove meanwhile.
    /// Only damage stops the store: a query must not, just because the process is out of descriptors.
    pub(super) fn read_kept<T: Default>(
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

    /// Fails if anything failed before.
    pub(super) fn check(&self) -> Result<(), Error> {
        match self.first_error.get() {
            None => Ok(()),
            Some(first) => Err(Error::Poisoned {
                path: self.files.path.clone(),
                first: first.clone(),
            }),
        }
    }

    /// After this every call fails.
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

    /// All later revisions have a later wall time. It looks at whole volumes, because a long history has too many blocks to walk.
    pub(super) fn last_revision_by(&self, wall_ms: u64) -> u64 {
        let full = self.indexes.iter();
        let in_full = full
            .filter(|index| index.wall_ms.0 <= wall_ms)
            .map(|index| index.revisions.1);
        let newest = self.firsts.iter();
        let in_newest = newest
            .filter_map(|first| self.blocks.get(first))
            .filter(|block| block.wall_min_ms <= wall_ms)
            .map(|block| block.last);
        in_full.chain(in_newest).max().unwrap_or(0)
    }

    /// Shows a commit to readers.
    pub(super) fn publish(&mut self, head: &Head, volume: &mut Volume) {
        self.head.clone_from(head);
        self.postings.append(&mut volume.postings);
        // The last known block may have grown.
        self.firsts.pop();
        for block in &volume.blocks[self.firsts.len()..] {
            self.firsts.push(block.first);
            self.blocks.insert(block.first, *block);
        }
        while let Some(oldest) = self.blocks.first_entry()
            && oldest.get().last < head.floor
        {
            oldest.remove();
        }
    }
}
