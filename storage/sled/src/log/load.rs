//! Loads the raft log at startup, and verifies that:
//! - all checksums match
//! - each chunk of entries links to the previous one, without a gap
//! - no acknowledged write is missing

use super::head::Head;
use super::tail::{Chunk, Tail};
use super::{SledLog, chunk, snapshot};
use crate::Error;
use crate::database::Database;
use crate::upgrade::LOG_HEAD;
use berth_raft::log_store::{Entry, Loaded, SnapshotMeta};
use std::collections::BTreeMap;

pub(super) fn load(log: &mut SledLog) -> Result<Loaded, Error> {
    let head = LOG_HEAD.upgrade(log.database.head()?, log.database.path())?;
    let head = Head::decode(&head);
    let Some(mut head) = head else {
        return Err(log.database.damaged("cannot decode its header record"));
    };
    let (tail, entries) = read_entries(&log.database, &mut head)?;
    log.database.check_sequence(head.sequence)?;
    log.head = head;
    log.tail = tail;
    log.garbage = log.tail.compact(log.head.truncated_index).into();
    if let Some(meta) = &log.head.snapshot {
        log.snapshot_bytes = check_snapshot(log, meta)?;
    }
    let stored = log
        .database
        .keys(&[snapshot::KIND], &[snapshot::KIND + 1])?;
    let leftovers = snapshot::leftovers(log, stored);
    log.garbage
        .extend(leftovers.into_iter().map(|key| vec![key]));
    log.loaded = true;
    Ok(Loaded {
        hard_state: log.head.hard_state,
        membership: log.head.membership.clone(),
        snapshot: log.head.snapshot.clone(),
        truncated_index: log.head.truncated_index,
        truncated_term: log.head.truncated_term,
        entries,
    })
}

/// Reads all log chunks. Returns their metadata, and the entries that have not been compacted.
///
/// A chunk may have been written later than the head record, which holds the log's metadata. `head`
/// is then updated from that chunk.
fn read_entries(database: &Database, head: &mut Head) -> Result<(Tail, Vec<Entry>), Error> {
    let parts = count_parts(database)?;
    let mut tail = Tail::default();
    let mut entries: Vec<Entry> = Vec::new();
    let mut expected: Option<(u64, u32)> = None;
    for (first, parts) in parts {
        let payload: bytes::Bytes = database
            .parts(chunk::KIND, &chunk::key(first), parts)?
            .into();
        let decoded = chunk::decode(&payload).filter(|read| {
            read.entries
                .first()
                .is_some_and(|entry| entry.index == first)
        });
        let Some(read) = decoded else {
            return Err(database.damaged(format!(
                "cannot decode the raft log entries that start at index {first}"
            )));
        };
        let last = first + read.entries.len() as u64 - 1;
        let link = chunk::link(&payload);
        if expected.is_some_and(|expected| expected != (first, read.previous_link)) {
            return Err(database.damaged(format!("the raft log has a gap before {first}")));
        }
        // If all entries of this chunk have been compacted, the chunk is only waiting to be
        // removed. Do not require the next chunk to link to it, because installing a snapshot may
        // have broken the chain at this point.
        expected = (last > head.truncated_index).then_some((last + 1, link));
        tail.chunks.insert(
            first,
            Chunk {
                last,
                parts,
                link,
                bytes: payload.len(),
            },
        );
        if read.sequence > head.sequence {
            head.sequence = read.sequence;
            head.hard_state = read.hard_state;
            head.last_index = last;
            head.link = link;
        }
        let above = read
            .entries
            .into_iter()
            .filter(|entry| entry.index > head.truncated_index);
        entries.extend(above);
    }
    check_ends(database, head, &entries, expected)?;
    Ok((tail, entries))
}

/// Returns the number of stored parts of each chunk, keyed by the chunk's first index. Fails if a
/// part number is skipped.
fn count_parts(database: &Database) -> Result<BTreeMap<u64, u16>, Error> {
    let mut parts: BTreeMap<u64, u16> = BTreeMap::new();
    for key in database.keys(&[chunk::KIND], &[chunk::KIND + 1])? {
        let parsed = chunk::parse_key(&key);
        let next = parsed.map(|(first, part)| (parts.entry(first).or_default(), part));
        match next {
            Some((count, part)) if *count == part => *count += 1,
            _ => return Err(database.damaged("a raft log record is missing or out of order")),
        }
    }
    Ok(parts)
}

/// Checks both ends of the loaded log against `head`. The first entry must directly follow the last
/// compacted one. The last entry's index and the last chunk's checksum must match those in `head`.
fn check_ends(
    database: &Database,
    head: &Head,
    entries: &[Entry],
    reached: Option<(u64, u32)>,
) -> Result<(), Error> {
    let first = entries
        .first()
        .map_or(head.last_index + 1, |entry| entry.index);
    if first != head.truncated_index + 1 {
        return Err(database.damaged(format!(
            "the raft log starts at index {first}, but should start at {}",
            head.truncated_index + 1
        )));
    }
    let end = (head.last_index + 1, head.link);
    match reached {
        None if head.last_index == head.truncated_index => Ok(()),
        Some(reached) if reached == end => Ok(()),
        _ => Err(database.damaged(format!(
            "the raft log does not end at {}, the last index in its header",
            head.last_index
        ))),
    }
}

/// Checks that all chunks of the installed snapshot exist and match its checksum. Returns their
/// total size in bytes.
fn check_snapshot(log: &SledLog, meta: &SnapshotMeta) -> Result<usize, Error> {
    let mut checksum = 0;
    let mut bytes = 0;
    for number in 0..meta.chunks {
        let chunk = snapshot::read_stored_chunk(log, number)?;
        checksum = crc32c::crc32c_append(checksum, &chunk);
        bytes += chunk.len();
    }
    if checksum != meta.crc {
        return Err(log.database.damaged(format!(
            "the raft snapshot at index {} does not match its checksum",
            meta.index
        )));
    }
    Ok(bytes)
}
