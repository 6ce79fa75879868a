//! A block is a run of consecutive history records that are compressed together.
//!
//! Each commit appends its records to the current block as one frame. The frame is compressed with
//! the block's earlier records as the dictionary. Small commits therefore compress as well as large
//! ones, and no record is written twice.

use super::Record;
use super::files::{BLOCKS, Files, Position};
use crate::Error;
use crate::encoding::{Input, put_sized, put_varint};
use bytes::Bytes;
use lz4_flex::block::{decompress_size_prepended, decompress_size_prepended_with_dict};

/// The kind byte of a frame that starts a new block.
pub(super) const KIND_FIRST: u8 = b'b';
/// The kind byte of a frame that adds records to the current block.
pub(super) const KIND_MORE: u8 = b'm';
/// The uncompressed size at which a block is closed. Blocks are small because a query must read a
/// whole block to get one record. Larger ones would not compress better, since LZ4 looks back only
/// 64 KiB.
pub(super) const BLOCK_BYTES: usize = 64 * 1024;

/// A predicate on index keys. A record is returned if any of its keys matches. `None` selects all
/// records.
type KeyFilter<'a> = Option<&'a dyn Fn(&[u8]) -> bool>;

/// The metadata of one block of records, kept in memory: its revision range, its time range and its
/// location in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) wall_min_ms: u64,
    pub(super) wall_max_ms: u64,
    pub(super) start: Position,
    pub(super) end: u64,
}

/// The revision, raft index and time of the previous record in a block. Each record stores these
/// three numbers as differences from the previous record. The differences are often the same, so
/// they compress well.
#[derive(Debug, Default)]
pub(super) struct Previous([u64; 3]);

/// Decodes the frames of one block, in order.
#[derive(Default)]
pub(super) struct Decoder {
    plain: Vec<u8>,
    /// The decompressed content of the latest frame. It is appended to `plain`, the dictionary,
    /// only if another frame follows.
    last: Bytes,
    previous: Previous,
    /// The revisions of all records decoded so far, including those that the filter skipped.
    revisions: Vec<u64>,
}

impl Block {
    /// Creates the metadata of a block that starts with `record`, at file position `start`.
    pub(super) fn new(record: &Record, start: Position) -> Self {
        Self {
            first: record.revision,
            last: record.revision,
            wall_min_ms: record.wall_ms,
            wall_max_ms: record.wall_ms,
            start,
            end: start.offset,
        }
    }

    pub(super) fn add(&mut self, record: &Record) {
        self.last = record.revision;
        self.wall_min_ms = self.wall_min_ms.min(record.wall_ms);
        self.wall_max_ms = self.wall_max_ms.max(record.wall_ms);
    }

    /// Reads the block from disk, and returns the records that have a key matching `filter`, or all
    /// records if it is `None`.
    pub(super) fn read(&self, files: &Files, filter: KeyFilter<'_>) -> Result<Vec<Record>, Error> {
        super::blocks_read::count_block();
        let unreadable = || files.unreadable(self.start.volume, BLOCKS);
        let bytes = files.read(BLOCKS, self.start, self.end)?;
        let mut decoder = Decoder::default();
        let mut records = Vec::new();
        for frame in files.frames(&bytes, self.start) {
            if matches!(frame.kind, KIND_FIRST | KIND_MORE) {
                records.extend(
                    decoder
                        .decode(frame.payload, filter)
                        .ok_or_else(unreadable)?,
                );
            }
        }
        let is_whole = decoder.revisions.into_iter().eq(self.first..=self.last);
        is_whole.then_some(records).ok_or_else(unreadable)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for value in [
            self.first,
            self.last,
            self.wall_min_ms,
            self.wall_max_ms,
            self.start.offset,
            self.end,
        ] {
            put_varint(out, value);
        }
    }

    pub(super) fn decode(input: &mut Input<'_>, volume: u64) -> Option<Self> {
        Some(Self {
            first: input.varint()?,
            last: input.varint()?,
            wall_min_ms: input.varint()?,
            wall_max_ms: input.varint()?,
            start: Position {
                volume,
                offset: input.varint()?,
            },
            end: input.varint()?,
        })
    }
}

impl Previous {
    pub(super) fn encode(&mut self, record: &Record, out: &mut Vec<u8>) {
        let numbers = [record.revision, record.index, record.wall_ms];
        for (number, before) in numbers.into_iter().zip(self.0) {
            put_varint(out, number.wrapping_sub(before));
        }
        self.0 = numbers;
        put_varint(out, record.keys.len() as u64);
        record.keys.iter().for_each(|key| put_sized(out, key));
        // If the body already ends with the record's running hash (`chain`), do not store that hash
        // again. Hashes do not compress, so this saves space.
        let is_apart = !record.body.ends_with(&record.chain);
        out.push(is_apart.into());
        put_sized(out, &record.body);
        if is_apart {
            out.extend_from_slice(&record.chain);
        }
    }

    /// Decodes the next record. Returns `None` if the input is invalid. Returns `Some(None)` if
    /// none of the record's keys matches the filter; the record is then skipped without allocating
    /// anything.
    fn decode(
        &mut self,
        input: &mut Input<'_>,
        plain: &Bytes,
        filter: KeyFilter<'_>,
    ) -> Option<Option<Record>> {
        for number in &mut self.0 {
            *number = number.wrapping_add(input.varint()?);
        }
        let [revision, index, wall_ms] = self.0;
        let count = input.length()?;
        let mut is_wanted = filter.is_none();
        let mut keys = input.clone();
        for _ in 0..count {
            let key = input.sized()?;
            is_wanted = is_wanted || filter.is_some_and(|wants| wants(key));
        }
        let is_apart = input.u8()? != 0;
        let body = input.sized()?;
        let chain = if is_apart {
            input.digest()?
        } else {
            *body.last_chunk()?
        };
        Some(is_wanted.then(|| {
            Record {
                revision,
                index,
                wall_ms,
                chain,
                keys: (0..count)
                    .filter_map(|_| keys.sized().map(<[u8]>::to_vec))
                    .collect(),
                // With a filter, only a few records of the block are returned, so copy their
                // bodies. A slice would keep the whole decompressed block in memory.
                body: filter
                    .map_or_else(|| plain.slice_ref(body), |_| Bytes::copy_from_slice(body)),
            }
        }))
    }
}

impl Decoder {
    /// Decompresses the block's next frame, and returns its records that match `filter`. Returns
    /// `None` if the frame is invalid.
    pub(super) fn decode(&mut self, payload: &[u8], filter: KeyFilter<'_>) -> Option<Vec<Record>> {
        self.plain.extend_from_slice(&self.last);
        let plain = match &self.plain[..] {
            [] => decompress_size_prepended(payload),
            earlier => decompress_size_prepended_with_dict(payload, earlier),
        };
        let plain = Bytes::from(plain.ok()?);
        self.last = plain.clone();
        let mut input = Input::new(&plain);
        let mut records = Vec::new();
        while !input.is_empty() {
            records.extend(self.previous.decode(&mut input, &plain, filter)?);
            self.revisions.push(self.previous.0[0]);
        }
        Some(records)
    }
}
