//! Which blocks of a volume have a key. A hash may belong to several keys: that costs a read and hides nothing.
//!
//! The file has pages of sorted postings, then a summary of pages and blocks, then the summary's offset.

use super::block::Block;
use super::files::{Files, INDEX, Position};
use crate::Error;
use crate::encoding::{Input, put_u64s, put_varint};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

const KIND_PAGE: u8 = b'p';
const KIND_SUMMARY: u8 = b's';
/// About 1 KiB. A lookup reads one page of each volume.
const PAGE_POSTINGS: usize = 256;
/// Reading so many pages in vain is cheaper than opening the file again.
const SKIPPED_PAGES_MAX: usize = 16;
const RECENT_LOOKUPS: usize = 16;
const TRAILER_BYTES: u64 = 8;

/// A key's hash in the upper half, a block's number within its volume in the lower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Posting(u64);

/// What stays in memory of a full volume's index.
#[derive(Debug)]
pub(super) struct Index {
    pub(super) volume: u64,
    /// The first revision of each block, by its number.
    firsts: Vec<u64>,
    /// The lowest and highest revision of the volume.
    pub(super) revisions: (u64, u64),
    /// Likewise its wall times.
    pub(super) wall_ms: (u64, u64),
    /// The last lookups. Some keys are asked for with every query, and are in hardly any volume.
    recent: Mutex<VecDeque<(u64, Vec<u64>)>>,
    /// The first hash of each page.
    fences: Vec<u64>,
    /// Where each page begins, and the last one ends.
    offsets: Vec<u64>,
}

/// Stored, so it must never change.
pub(super) fn hash(key: &[u8]) -> u64 {
    crc32c::crc32c(key).into()
}

impl Posting {
    pub(super) fn new(key: &[u8], block: usize) -> Self {
        Self(hash(key) << 32 | block as u64)
    }

    pub(super) fn hash(self) -> u64 {
        self.0 >> 32
    }

    pub(super) fn block(self) -> usize {
        self.0 as u32 as usize
    }
}

impl Index {
    /// Durable on return.
    pub(super) fn write(
        files: &Files,
        volume: u64,
        blocks: &[Block],
        mut postings: Vec<Posting>,
    ) -> Result<Self, Error> {
        postings.sort_unstable();
        postings.dedup();
        let start = Position::start_of(volume);
        let (mut out, mut fences, mut offsets) = (Vec::new(), Vec::new(), vec![0]);
        for page in postings.chunks(PAGE_POSTINGS) {
            files.put(&mut out, start, KIND_PAGE, &encode_page(page));
            fences.push(page[0].hash());
            offsets.push(out.len() as u64);
        }
        let mut summary = Vec::new();
        put_u64s(&mut summary, &fences);
        put_u64s(&mut summary, &offsets);
        blocks.iter().for_each(|block| block.encode(&mut summary));
        let trailer = (out.len() as u64).to_le_bytes();
        files.put(&mut out, start, KIND_SUMMARY, &summary);
        out.extend_from_slice(&trailer);
        files.create(volume, INDEX, &out)?;
        Ok(Self::new(volume, blocks, fences, offsets))
    }

    pub(super) fn open(files: &Files, volume: u64) -> Result<(Self, Vec<Block>), Error> {
        let at = |offset| Position { volume, offset };
        let length = files.length(volume, INDEX)?;
        let end = length.saturating_sub(TRAILER_BYTES);
        let trailer = files.read(INDEX, at(end), length)?;
        let start = at(Input::new(&trailer).u64().unwrap_or(end).min(end));
        let bytes = files.read(INDEX, start, end)?;
        let summary = files
            .frames(&bytes, start)
            .find(|frame| frame.kind == KIND_SUMMARY);
        let decoded = summary.and_then(|frame| Self::decode(volume, frame.payload));
        decoded.ok_or_else(|| files.unreadable(volume, INDEX))
    }

    fn decode(volume: u64, summary: &[u8]) -> Option<(Self, Vec<Block>)> {
        let mut input = Input::new(summary);
        let (fences, offsets) = (input.u64s()?, input.u64s()?);
        let mut blocks = Vec::new();
        while !input.is_empty() {
            blocks.push(Block::decode(&mut input, volume)?);
        }
        (offsets.len() == fences.len() + 1)
            .then(|| (Self::new(volume, &blocks, fences, offsets), blocks))
    }

    fn new(volume: u64, blocks: &[Block], fences: Vec<u64>, offsets: Vec<u64>) -> Self {
        let firsts: Vec<u64> = blocks.iter().map(|block| block.first).collect();
        let lowest = firsts.iter().copied().min().unwrap_or(0);
        let highest = blocks.iter().map(|block| block.last).max().unwrap_or(0);
        let earliest = blocks.iter().map(|block| block.wall_min_ms).min();
        let latest = blocks.iter().map(|block| block.wall_max_ms).max();
        Self {
            volume,
            wall_ms: (earliest.unwrap_or(0), latest.unwrap_or(0)),
            recent: Mutex::default(),
            firsts,
            revisions: (lowest, highest),
            fences,
            offsets,
        }
    }

    /// The first revisions of the blocks that may have a key with this hash.
    pub(super) fn find(&self, files: &Files, hash: u64) -> Result<Vec<u64>, Error> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let known = recent.iter().position(|(asked, _)| *asked == hash);
        let found = match known.and_then(|at| recent.remove(at)) {
            Some((_, found)) => found,
            None => self
                .find_all(files, &[hash])?
                .into_iter()
                .map(|(_, first)| first)
                .collect(),
        };
        recent.truncate(RECENT_LOOKUPS - 1);
        recent.push_front((hash, found.clone()));
        Ok(found)
    }

    /// As [`Index::find`] for sorted hashes: pairs of a hash and a first revision.
    pub(super) fn find_all(&self, files: &Files, hashes: &[u64]) -> Result<Vec<(u64, u64)>, Error> {
        let mut pages: Vec<usize> = Vec::new();
        for hash in hashes {
            let next = pages.last().map_or(0, |last| last + 1);
            if self.fences.get(next).is_some_and(|fence| fence <= hash) {
                let first = self
                    .fences
                    .partition_point(|fence| fence < hash)
                    .saturating_sub(1);
                pages.extend(first.max(next)..self.fences.partition_point(|fence| fence <= hash));
            }
        }
        let start = |page: usize| Position {
            volume: self.volume,
            offset: self.offsets[page],
        };
        let mut found = Vec::new();
        for run in pages.chunk_by(|one, next| next - one <= SKIPPED_PAGES_MAX) {
            let bytes = files.read(INDEX, start(run[0]), self.offsets[run[run.len() - 1] + 1])?;
            for &page in run {
                let bytes = &bytes[(self.offsets[page] - self.offsets[run[0]]) as usize..];
                let wanted = &hashes[hashes.partition_point(|hash| *hash < self.fences[page])..];
                let frame = files.frames(bytes, start(page)).next();
                let searched =
                    frame.and_then(|frame| self.search(frame.payload, wanted, &mut found));
                searched.ok_or_else(|| files.unreadable(self.volume, INDEX))?;
            }
        }
        Ok(found)
    }

    fn search(&self, page: &[u8], mut wanted: &[u64], found: &mut Vec<(u64, u64)>) -> Option<()> {
        let mut input = Input::new(page);
        let mut hash = 0_u64;
        while !input.is_empty() && !wanted.is_empty() {
            hash = hash.checked_add(input.varint()?)?;
            let block = input.length()?;
            while let [lowest, rest @ ..] = wanted
                && *lowest < hash
            {
                wanted = rest;
            }
            if wanted.first() == Some(&hash) {
                found.push((hash, *self.firsts.get(block)?));
            }
        }
        Some(())
    }
}

fn encode_page(postings: &[Posting]) -> Vec<u8> {
    let (mut out, mut before) = (Vec::new(), 0);
    for posting in postings {
        put_varint(&mut out, posting.hash() - before);
        put_varint(&mut out, posting.block() as u64);
        before = posting.hash();
    }
    out
}
