//! Splits a large payload into consecutive sled values (parts), each within the size limit for a
//! value.

use super::VALUE_BYTES_MAX;
use crate::checksum::frame;
use sled::Batch;

/// Returns the key of one part of a split record: the record's key, followed by the part's number.
pub(crate) fn part_key(key: &[u8], number: u16) -> Vec<u8> {
    let mut part = Vec::with_capacity(key.len() + 2);
    part.extend_from_slice(key);
    part.extend_from_slice(&number.to_be_bytes());
    part
}

/// The largest payload that may be passed to [`put`].
pub(crate) const PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX * 4096;

/// Adds the payload to the batch, split into parts, and returns the number of parts. An empty
/// payload is stored as one empty part.
pub(super) fn put(batch: &mut Batch, kind: u8, key: &[u8], payload: &[u8]) -> u16 {
    let mut count = 0;
    let mut rest = payload;
    loop {
        let (part, after) = rest.split_at(rest.len().min(VALUE_BYTES_MAX));
        let key = part_key(key, count);
        let value = frame(kind, &key, part);
        batch.insert(key, value);
        count += 1;
        rest = after;
        if rest.is_empty() {
            return count;
        }
    }
}
