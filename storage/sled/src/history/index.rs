//! The index of a full history volume (one of the history's data files). It maps the hash of each
//! key to the blocks that contain the key. A hash collision only causes an unnecessary read; it
//! never hides a record.
//!
//! The index file has three parts:
//! - pages of sorted postings, which are pairs of a hash and a block number
//! - a summary of the pages and blocks
//! - the file offset of that summary

use super::block::Block;
use super::files::{Files, INDEX, Position};
use crate::Error;
use crate::encoding::{Input, put_u64s, put_varint};
use std::collections::VecDeque;

use parking_lot::Mutex;

const KIND_PAGE: u8 = b'p';
const KIND_SUMMARY: u8 = b's';
/// The number of index entries per page, which makes a page about 1 KiB. Looking up a key reads one
/// page from each volume's index.
const PAGE_POSTINGS: usize = 256;
/// If a lookup needs two index pages that are at most this many pages apart, both are fetched with
/// a single read. Reading the pages in between is cheaper than opening the file again.
const SKIPPED_PAGES_MAX: usize = 16;
/// How many recent key lookups each volume's index caches.
const RECENT_LOOKUPS: usize = 16;
/// The size of the trailer at the end of an index file, which holds the summary's offset.
const TRAILER_BYTES: u64 = 8;

/// An index entry that states that a block contains a key. The upper 32 bits are the key's hash,
/// and the lower 32 bits are the block's number within its volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Posting(u64);

/// The in-memory summary of a full volume's index. The index pages themselves stay on disk.
#[derive(Debug)]
pub(super) struct Index {
    pub(super) volume: u64,
    /// The first revision of each block in the volume, indexed by block number.
    block_first_revisions: Vec<u64>,
    /// The lowest and the highest revision in the volume.
    pub(super) revisions: (u64, u64),
    /// The earliest and the latest record time in the volume, in milliseconds since 1970.
    pub(super) wall_ms: (u64, u64),
    /// A cache of the most recent lookups, as pairs of key hash and result. Some keys are looked up
    /// with every query, although few volumes contain them. The cache saves reading an index page
    /// each time.
    recent: Mutex<VecDeque<(u64, Vec<u64>)>>,
    /// The first key hash on each index page, used to find the page for a hash.
    page_first_hashes: Vec<u64>,
    /// The file offset at which each index page starts, followed by the end offset of the last
    /// page.
    offsets: Vec<u64>,
}

/// Returns the hash of an index key. Hashes are stored on disk, so this function must never change.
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
    /// Writes the index file of a full volume, and returns its in-memory summary. The file is
    /// durable on return.
    pub(super) fn write(
        files: &Files,
        volume: u64,
        blocks: &[Block],
        mut postings: Vec<Posting>,
    ) -> Result<Self, Error> {
        postings.sort_unstable();
        postings.dedup();
        let start = Position::start_of(volume);
        let mut out = Vec::new();
        let mut fences = Vec::new();
        let mut offsets = vec![0];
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
        let fences = input.u64s()?;
        let offsets = input.u64s()?;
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
            block_first_revisions: firsts,
            revisions: (lowest, highest),
            page_first_hashes: fences,
            offsets,
        }
    }

    /// Looks up a key hash, and returns the first revision of each block in this volume that may
    /// contain the key.
    pub(super) fn find(&self, files: &Files, hash: u64) -> Result<Vec<u64>, Error> {
        let mut recent = self.recent.lock();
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

    /// Looks up several key hashes, which must be sorted. Returns one pair for each block that may
    /// contain one of the keys. The pair holds the key's hash and the first revision of the block.
    pub(super) fn find_all(&self, files: &Files, hashes: &[u64]) -> Result<Vec<(u64, u64)>, Error> {
        let mut pages: Vec<usize> = Vec::new();
        for hash in hashes {
            let next = pages.last().map_or(0, |last| last + 1);
            if self
                .page_first_hashes
                .get(next)
                .is_some_and(|fence| fence <= hash)
            {
                let first = self
                    .page_first_hashes
                    .partition_point(|fence| fence < hash)
                    .saturating_sub(1);
                pages.extend(
                    first.max(next)
                        ..self
                            .page_first_hashes
                            .partition_point(|fence| fence <= hash),
                );
            }
        }
        let start = |page: usize| Position {
            volume: self.volume,
            offset: self.offsets[page],
        };
        let mut found = Vec::new();
        for run in pages.chunk_by(|page, next| next - page <= SKIPPED_PAGES_MAX) {
            let bytes = files.read(INDEX, start(run[0]), self.offsets[run[run.len() - 1] + 1])?;
            for &page in run {
                let bytes = &bytes[(self.offsets[page] - self.offsets[run[0]]) as usize..];
                let wanted =
                    &hashes[hashes.partition_point(|hash| *hash < self.page_first_hashes[page])..];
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
                found.push((hash, *self.block_first_revisions.get(block)?));
            }
        }
        Some(())
    }
}

fn encode_page(postings: &[Posting]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut before = 0;
    for posting in postings {
        put_varint(&mut out, posting.hash() - before);
        put_varint(&mut out, posting.block() as u64);
        before = posting.hash();
    }
    out
}
