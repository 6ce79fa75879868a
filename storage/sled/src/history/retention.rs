//! Retention: deletes the history's oldest records.

use super::HistoryWriter;
use super::block::Block;
use crate::Error;

/// The history's index takes about one twelfth as much disk space as its blocks. This divisor is
/// used to estimate the total size.
pub(super) const INDEX_SIZE_DIVISOR: u64 = 12;

impl HistoryWriter {
    /// Deletes all records below `revision`, durably. Disk space is only freed when a whole volume
    /// (a data file with its index) lies below that revision.
    ///
    /// # Errors
    /// Returns `Misuse` if `revision` is beyond the next revision to be written, or an IO error.
    pub fn drop_before(&mut self, revision: u64) -> Result<(), Error> {
        self.guarded(|writer| writer.raise_floor(revision))
    }

    /// Returns the oldest revision that should be kept. Pass the result to
    /// [`HistoryWriter::drop_before`] to delete the older records. Two rules select blocks for
    /// deletion:
    /// - The oldest blocks go until the history fits into `bytes_max`.
    /// - Blocks whose records are all older than `wall_ms` go, but at most `max_expired_blocks` of
    ///   them.
    ///
    /// The newest block is always kept. Nothing is deleted while the history has a gap, that is,
    /// records still to be fetched from another replica.
    pub fn retention_floor(&self, wall_ms: u64, max_expired_blocks: usize, bytes_max: u64) -> u64 {
        let state = self.shared.state();
        if !state.head.gaps.is_empty() {
            return state.head.floor;
        }
        let mut bytes = 0;
        let too_much = state.blocks.values().rev().skip(1).find(|block| {
            bytes += block.end - block.start.offset;
            bytes + bytes / INDEX_SIZE_DIVISOR > bytes_max
        });
        let oldest = state
            .blocks
            .values()
            .take(max_expired_blocks.min(state.blocks.len().saturating_sub(1)));
        let too_old = oldest
            .take_while(|block| block.wall_max_ms < wall_ms)
            .last();
        let behind = |block: Option<&Block>| block.map_or(state.head.floor, |block| block.last + 1);
        behind(too_much).max(behind(too_old))
    }

    /// Returns the number of blocks in the history. Each holds about 64 KiB of records before
    /// compression.
    pub fn blocks(&self) -> usize {
        self.shared.state().blocks.len()
    }

    fn raise_floor(&mut self, floor: u64) -> Result<(), Error> {
        let newest = self.head.through.revision;
        if floor > newest + 1 {
            return Err(Error::misuse(format!(
                "cannot delete the history before revision {floor}, because it only reaches revision {newest}"
            )));
        }
        if floor <= self.head.floor {
            return Ok(());
        }
        self.head.raise_floor(floor);
        self.store()?;
        let mut state = self.shared.state_mut();
        let gone: Vec<_> = state
            .indexes
            .extract_if(.., |index| index.revisions.1 < floor)
            .collect();
        drop(state);
        gone.iter()
            .try_for_each(|index| self.shared.files.remove(index.volume))
    }
}
