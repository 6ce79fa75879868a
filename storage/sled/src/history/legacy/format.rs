//! The format in which release 0.1.0 stores the event history. This code appends records, but never
//! updates that history's index. After a rollback, release 0.1.0 indexes the new records itself.

use crate::Error;
use crate::checksum::{frame, unframe};
use crate::database::Database;
use crate::encoding::{Input, put_sized, put_u64s, put_varint};
use crate::history::head::{self, Head};
use crate::history::{Record, Through};
use crate::upgrade::HISTORY_HEAD;
use bytes::Bytes;
use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};
use std::collections::BTreeMap;

const KIND_HEADER: u8 = b'g';
const KIND_BODY: u8 = b'b';
/// The index of release 0.1.0 consists of runs, and the head record describes each run with this
/// many varints. We only need the number in order to skip over those descriptions.
const RUN_NUMBERS: usize = 6;

#[derive(Debug)]
pub(super) struct LegacyHead {
    pub(super) common: Head,
    /// The segments (runs of records) that release 0.1.0 has not indexed yet. Each is identified by
    /// its first revision.
    pub(super) unindexed: Vec<u64>,
    /// The bytes that describe the index of release 0.1.0. We do not interpret them, and write them
    /// back unchanged.
    pub(super) index: Vec<u8>,
}

/// The header of a segment, which is a run of consecutive records in the old-format history.
pub(super) struct Segment {
    pub(super) first: u64,
    pub(super) last: u64,
    parts: u16,
    checksum: u32,
}

impl LegacyHead {
    pub(super) fn read(database: &Database) -> Result<Self, Error> {
        let bytes = HISTORY_HEAD.upgrade(database.head()?, database.path())?;
        let head = Self::decode(&bytes[1..])
            .ok_or_else(|| database.damaged("cannot decode its header record"))?;
        database.check_sequence(head.common.sequence)?;
        Ok(head)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input::new(bytes);
        let mut common = Head {
            sequence: input.varint()?,
            through: Through {
                revision: input.varint()?,
                index: input.varint()?,
                chain: input.digest()?,
            },
            floor: input.varint()?,
            gaps: head::gaps(&mut input)?,
            voids: Vec::new(),
        };
        let unindexed = input.u64s()?;
        let start = bytes.len() - input.len();
        // Skip over the description of the index. It consists of a list of runs, a second list of
        // runs, and two counters.
        for counters in [0, 2] {
            let numbers = input.length()?.checked_mul(RUN_NUMBERS)? + counters;
            (0..numbers).try_for_each(|_| input.varint().map(drop))?;
        }
        let index = bytes[start..bytes.len() - input.len()].to_vec();
        common.voids = head::voids(&mut input)?;
        input.end().map(|()| Self {
            common,
            unindexed,
            index,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Head {
            sequence,
            through,
            floor,
            gaps,
            voids,
        } = &self.common;
        let mut out = vec![if voids.is_empty() { 1 } else { 2 }];
        for value in [*sequence, through.revision, through.index] {
            put_varint(&mut out, value);
        }
        out.extend_from_slice(&through.chain);
        put_varint(&mut out, *floor);
        head::put_gaps(&mut out, gaps);
        put_u64s(&mut out, &self.unindexed);
        out.extend_from_slice(&self.index);
        if !voids.is_empty() {
            head::put_voids(&mut out, voids);
        }
        out
    }
}

impl Segment {
    /// Reads the headers of all segments, oldest first.
    pub(super) fn list(database: &Database) -> Result<Vec<Self>, Error> {
        let read = |key: sled::IVec| {
            let value = database.value(&key)?.unwrap_or_default();
            let header = unframe(KIND_HEADER, &key, &value)
                .ok()
                .and_then(Self::decode);
            header.ok_or_else(|| database.damaged("cannot decode the header of a history segment"))
        };
        database
            .keys(&[KIND_HEADER], &[KIND_HEADER + 1])?
            .into_iter()
            .map(read)
            .collect()
    }

    fn decode(header: &[u8]) -> Option<Self> {
        let mut input = Input::new(header);
        let first = input.varint()?;
        let last = input.varint()?;
        // Skip two timestamps, two chain hashes and two flags, which are not needed to copy the
        // records.
        input.varint().and(input.varint()).and(input.bytes(66))?;
        Some(Self {
            first,
            last,
            parts: input.varint()?.try_into().ok()?,
            checksum: input.u32()?,
        })
    }

    pub(super) fn read(&self, database: &Database) -> Result<Vec<Record>, Error> {
        let first = self.first;
        let body = database.parts(KIND_BODY, &key(KIND_BODY, first), self.parts)?;
        let records = (crc32c::crc32c(&body) == self.checksum)
            .then(|| decode(&body, first))
            .flatten();
        let records = records.filter(|records| first + records.len() as u64 == self.last + 1);
        records.ok_or_else(|| {
            database.damaged(format!(
                "cannot decode the history segment that starts at revision {first}"
            ))
        })
    }

    /// Adds consecutive records to the batch as one segment, with its header and its body.
    pub(super) fn put(database: &Database, batch: &mut sled::Batch, records: &[Record]) {
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            return;
        };
        let body = encode(records);
        let parts = database.put_parts(batch, KIND_BODY, &key(KIND_BODY, first.revision), &body);
        let walls = records.iter().map(|record| record.wall_ms);
        let earliest = walls.clone().min().unwrap_or(0);
        let latest = walls.max().unwrap_or(0);
        let mut header = Vec::new();
        for value in [first.revision, last.revision, earliest, latest] {
            put_varint(&mut header, value);
        }
        // Write the previous chain hash as zeros, which means unknown. Then write the last hash,
        // and two flags that mark the segment as complete and as never merged.
        header.extend([&[0; 32][..], &last.chain, &[1, 0]].concat());
        put_varint(&mut header, parts.into());
        header.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        let key = key(KIND_HEADER, first.revision);
        batch.insert(&key, frame(KIND_HEADER, &key, &header));
    }
}

fn key(kind: u8, first: u64) -> [u8; 9] {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&first.to_be_bytes());
    key
}

/// Encodes the body of a segment: first the index keys, then the records. Each part is compressed
/// separately.
fn encode(records: &[Record]) -> Vec<u8> {
    let mut postings: BTreeMap<&[u8], Vec<usize>> = BTreeMap::new();
    let mut raw = Vec::new();
    let mut index = 0u64;
    let mut wall = 0u64;
    put_varint(&mut raw, records.len() as u64);
    for (ordinal, record) in records.iter().enumerate() {
        for key in &record.keys {
            postings.entry(key).or_default().push(ordinal);
        }
        put_varint(&mut raw, record.index.wrapping_sub(index));
        put_varint(&mut raw, record.wall_ms.wrapping_sub(wall));
        index = record.index;
        wall = record.wall_ms;
        raw.extend_from_slice(&record.chain);
        put_sized(&mut raw, &record.body);
    }
    let mut body = Vec::new();
    put_sized(
        &mut body,
        &compress_prepend_size(&encode_postings(&postings)),
    );
    put_sized(&mut body, &compress_prepend_size(&raw));
    body
}

fn encode_postings(postings: &BTreeMap<&[u8], Vec<usize>>) -> Vec<u8> {
    let mut out = Vec::new();
    for (key, ordinals) in postings {
        put_sized(&mut out, key);
        put_varint(&mut out, ordinals.len() as u64);
        let mut previous = 0;
        for ordinal in ordinals {
            put_varint(&mut out, (ordinal - previous) as u64);
            previous = *ordinal;
        }
    }
    out
}

fn decode(body: &[u8], first: u64) -> Option<Vec<Record>> {
    let mut input = Input::new(body);
    let postings = decompress_size_prepended(input.sized()?).ok()?;
    let raw = Bytes::from(decompress_size_prepended(input.sized()?).ok()?);
    input.end()?;
    let mut input = Input::new(&raw);
    let count = input.varint()?;
    let mut records = Vec::new();
    let mut index = 0u64;
    let mut wall = 0u64;
    for revision in first..first.checked_add(count)? {
        index = index.wrapping_add(input.varint()?);
        wall = wall.wrapping_add(input.varint()?);
        records.push(Record {
            revision,
            index,
            wall_ms: wall,
            chain: input.digest()?,
            keys: Vec::new(),
            body: raw.slice_ref(input.sized()?),
        });
    }
    input.end()?;
    restore_keys(&mut records, &postings)?;
    Some(records)
}

fn restore_keys(records: &mut [Record], postings: &[u8]) -> Option<()> {
    let mut input = Input::new(postings);
    while !input.is_empty() {
        let key = input.sized()?;
        let count = input.length()?;
        let mut ordinal = 0;
        for _ in 0..count {
            ordinal += input.length()?;
            records.get_mut(ordinal)?.keys.push(key.to_vec());
        }
    }
    Some(())
}
