//! Decodes the format in which release 0.1.0 stores the event history.

use crate::Error;
use crate::checksum::unframe;
use crate::database::Database;
use crate::encoding::Input;
use crate::history::head::{self, Head};
use crate::history::{Record, Through};
use crate::upgrade::HISTORY_HEAD;
use bytes::Bytes;
use lz4_flex::block::decompress_size_prepended;

pub(super) const KIND_HEADER: u8 = b'g';
pub(super) const KIND_BODY: u8 = b'b';
/// The index of release 0.1.0 consists of runs, and the head record describes each run with this
/// many varints. We only need the number in order to skip over those descriptions.
const RUN_NUMBERS: usize = 6;

/// The header of a segment, which is a run of consecutive records in the old-format history.
pub(super) struct Segment {
    pub(super) first: u64,
    pub(super) last: u64,
    parts: u16,
    checksum: u32,
}

/// Reads the history's metadata from the database's head record.
pub(super) fn read_head(database: &Database) -> Result<Head, Error> {
    let bytes = HISTORY_HEAD.upgrade(database.head()?, database.path())?;
    let head = decode_head(&bytes[1..])
        .ok_or_else(|| database.damaged("cannot decode its header record"))?;
    database.check_sequence(head.sequence)?;
    Ok(head)
}

fn decode_head(bytes: &[u8]) -> Option<Head> {
    let mut input = Input::new(bytes);
    let mut head = Head {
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
    // Skip over the description of the index. It consists of the segments that are not indexed yet,
    // a list of runs, a second list of runs, and two counters.
    input.u64s()?;
    for counters in [0, 2] {
        let numbers = input.length()?.checked_mul(RUN_NUMBERS)? + counters;
        (0..numbers).try_for_each(|_| input.varint().map(drop))?;
    }
    head.voids = head::voids(&mut input)?;
    input.end().map(|()| head)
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
}

pub(super) fn key(kind: u8, first: u64) -> [u8; 9] {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&first.to_be_bytes());
    key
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
