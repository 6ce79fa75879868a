//! Encodes the data that is replicated and stored. The domain crate defines the byte formats; this
//! module splits ledger snapshots into chunks and compresses them.

#[cfg(test)]
mod tests;

pub use berth_domain::command::{Entry, decode_entry, encode_entry};
pub use berth_domain::event::{decode_group, encode_group};
pub use berth_domain::stored::Error;

use berth_domain::id::ClusterName;
use berth_domain::ledger::{Chunk, Record, Records};
use berth_raft::state_machine::CHUNK_BYTES_MAX;
use std::collections::BTreeSet;

/// A snapshot chunk is closed once it reaches this size. Chunks are kept small for two reasons.
/// sled limits its cache by the number of pages, not by their size. It also rewrites up to sixteen
/// values at once, and log writes must wait for that.
const CHUNK_TARGET_BYTES: usize = CHUNK_BYTES_MAX / 4;

/// The first byte of the snapshot chunk that lists Kubernetes clusters. It is the protobuf tag of
/// field 2, which is length-delimited. A chunk of ledger records starts with the tag of field 1
/// instead.
const CLUSTERS_TAG: u8 = 2 << 3 | 2;

/// The first byte of a compressed chunk. It is not a valid protobuf tag, so no uncompressed chunk
/// starts with it.
const COMPRESSED_TAG: u8 = 7;

/// An iterator that encodes a frozen ledger's records into snapshot chunks, in order.
pub struct SnapshotChunks {
    records: Records,
    /// An encoded record that did not fit into the previous chunk, and starts the next one.
    next: Vec<u8>,
}

/// Decodes the ledger records in a snapshot chunk, which may be compressed.
pub(crate) fn decode_chunk(bytes: &[u8]) -> Result<Vec<Record>, Error> {
    let [COMPRESSED_TAG, compressed @ ..] = bytes else {
        return Ok(Chunk::from_bytes(bytes)?.records);
    };
    let plain =
        lz4_flex::block::decompress(compressed, CHUNK_BYTES_MAX).map_err(|_| Error::Malformed {
            what: "a compressed chunk",
        })?;
    Ok(Chunk::from_bytes(&plain)?.records)
}

/// Compresses a chunk of records, typically to a third of its size. Returns it unchanged if that
/// saves nothing.
pub(crate) fn compress_chunk(chunk: Vec<u8>) -> Vec<u8> {
    let compressed = [&[COMPRESSED_TAG][..], &lz4_flex::block::compress(&chunk)].concat();
    if compressed.len() < chunk.len() && chunk.len() <= CHUNK_BYTES_MAX {
        compressed
    } else {
        chunk
    }
}

/// Encodes the snapshot chunk that lists the Kubernetes clusters whose state an operator reports.
/// Returns `None` if there are no such clusters.
pub fn encode_clusters(clusters: &BTreeSet<ClusterName>) -> Option<Vec<u8>> {
    let chunk = Chunk {
        clusters_with_facts: clusters.iter().cloned().collect(),
        ..Chunk::default()
    };
    (!clusters.is_empty()).then(|| chunk.to_bytes())
}

/// Decodes a chunk written by [`encode_clusters`]. Returns an empty list for any other chunk. The
/// first byte tells the two apart, so no chunk is decoded twice.
pub(crate) fn decode_clusters(bytes: &[u8]) -> Result<Vec<ClusterName>, Error> {
    match bytes.first() {
        Some(&CLUSTERS_TAG) => Ok(Chunk::from_bytes(bytes)?.clusters_with_facts),
        _ => Ok(Vec::new()),
    }
}

// === impl SnapshotChunks ===

impl SnapshotChunks {
    pub fn new(records: Records) -> Self {
        Self {
            records,
            next: Vec::new(),
        }
    }
}

impl Iterator for SnapshotChunks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut chunk = std::mem::take(&mut self.next);
        while chunk.len() < CHUNK_TARGET_BYTES
            && let Some(record) = self.records.next()
        {
            let before = chunk.len();
            Chunk::append(&mut chunk, &record);
            if before > 0 && chunk.len() > CHUNK_BYTES_MAX {
                self.next = chunk.split_off(before);
                break;
            }
        }
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Formats bytes as lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
