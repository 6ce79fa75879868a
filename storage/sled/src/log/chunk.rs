//! The stored format of a log chunk. A chunk holds the entries of one written batch, or as many of
//! them as fit. It also holds the write's sequence number and raft's hard state.
//!
//! Because the chunk includes those two fields, a plain append does not have to update the log's
//! metadata record as well. It writes just one value, and needs no sled batch, which would cost a
//! second disk write.

use super::head::Head;
use crate::encoding::{Input, put_sized, put_varint};
use berth_raft::log_store::{Entry, HardState};
use bytes::Bytes;
use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};

pub(super) const KIND: u8 = b'l';

/// An upper bound on the bytes that encoding adds to each entry: three varints of up to ten bytes
/// and the kind, rounded up.
const ENTRY_OVERHEAD_BYTES: usize = 40;

/// An upper bound on the bytes that precede the entries in a chunk.
const HEAD_BYTES: usize = 80;

/// The most bytes of entries in one chunk, before compression. Commands are repetitive, so a chunk
/// of this size usually compresses into a single sled value.
const RAW_BYTES_MAX: usize = 240 * 1024;

/// Chunks smaller than this are stored uncompressed, because compressing them would save little.
const COMPRESSED_BYTES_MIN: usize = 1024;

const PLAIN: u8 = 0;
const COMPRESSED: u8 = 1;

/// A chunk of the raft log, decoded from its stored form.
#[derive(Debug)]
pub(super) struct Stored {
    /// The checksum of the previous chunk, which links all chunks into one chain.
    pub(super) previous_link: u32,
    /// The sequence number of the write that stored this chunk.
    pub(super) sequence: u64,
    /// Raft's term, vote and commit index as of the write that stored this chunk.
    pub(super) hard_state: HardState,
    pub(super) entries: Vec<Entry>,
}

/// Returns how many entries from the start of the slice fit into one chunk. An entry that exceeds
/// the limit gets a chunk of its own.
pub(super) fn count_fitting(entries: &[Entry]) -> usize {
    let mut bytes = HEAD_BYTES;
    for (position, entry) in entries.iter().enumerate() {
        bytes += ENTRY_OVERHEAD_BYTES + entry.data.len() + entry.context.len();
        if bytes > RAW_BYTES_MAX {
            return position.max(1);
        }
    }
    entries.len()
}

/// Encodes entries as a chunk, together with the fields of `head` that change with every write: the
/// sequence number, the hard state and the previous chunk's checksum.
pub(super) fn encode(head: &Head, entries: &[Entry]) -> Vec<u8> {
    let body = encode_body(head, entries);
    let mut out = head.link.to_le_bytes().to_vec();
    if body.len() < COMPRESSED_BYTES_MIN {
        out.push(PLAIN);
        out.extend_from_slice(&body);
    } else {
        out.push(COMPRESSED);
        out.extend_from_slice(&compress_prepend_size(&body));
    }
    out
}

fn encode_body(head: &Head, entries: &[Entry]) -> Vec<u8> {
    let data_bytes: usize = entries
        .iter()
        .map(|entry| entry.data.len() + entry.context.len() + ENTRY_OVERHEAD_BYTES)
        .sum();
    let mut out = Vec::with_capacity(HEAD_BYTES + data_bytes);
    let HardState { term, vote, commit } = head.hard_state;
    for value in [head.sequence, term, vote, commit] {
        put_varint(&mut out, value);
    }
    put_varint(&mut out, entries.first().map_or(0, |entry| entry.index));
    put_varint(&mut out, entries.len() as u64);
    for entry in entries {
        put_varint(&mut out, entry.term);
        out.push(entry.kind);
        put_sized(&mut out, &entry.data);
        put_sized(&mut out, &entry.context);
    }
    out
}

/// Decodes a chunk that [`encode`] produced. Returns `None` if it is invalid.
pub(super) fn decode(payload: &Bytes) -> Option<Stored> {
    let mut input = Input::new(payload);
    let previous_link = input.u32()?;
    let form = input.u8()?;
    let body = payload.slice(5..);
    let body = match form {
        PLAIN => body,
        COMPRESSED => Bytes::from(decompress_size_prepended(&body).ok()?),
        _ => return None,
    };
    decode_body(previous_link, &body)
}

fn decode_body(previous_link: u32, body: &Bytes) -> Option<Stored> {
    let mut input = Input::new(body);
    let sequence = input.varint()?;
    let hard_state = HardState {
        term: input.varint()?,
        vote: input.varint()?,
        commit: input.varint()?,
    };
    let first = input.varint()?;
    let count = input.varint()?;
    let mut entries = Vec::new();
    for index in first..first.checked_add(count)? {
        let term = input.varint()?;
        let kind = input.u8()?;
        let data = body.slice_ref(input.sized()?);
        let context = body.slice_ref(input.sized()?);
        entries.push(Entry {
            index,
            term,
            kind,
            data,
            context,
        });
    }
    input.end().map(|()| Stored {
        previous_link,
        sequence,
        hard_state,
        entries,
    })
}

/// Returns a chunk's checksum, which the next chunk stores to link the two.
pub(super) fn link(payload: &[u8]) -> u32 {
    crc32c::crc32c(payload)
}

/// Returns the database key of a chunk: the byte `l`, followed by the index of its first entry. The
/// caller appends the part number.
pub(super) fn key(first: u64) -> Vec<u8> {
    let mut key = vec![KIND];
    key.extend_from_slice(&first.to_be_bytes());
    key
}

/// Parses a chunk's database key into the index of its first entry and the part number.
pub(super) fn parse_key(key: &[u8]) -> Option<(u64, u16)> {
    let rest = key.strip_prefix(&[KIND])?;
    let (first, part) = rest.split_at_checked(8)?;
    let first = u64::from_be_bytes(first.try_into().ok()?);
    Some((first, u16::from_be_bytes(part.try_into().ok()?)))
}
