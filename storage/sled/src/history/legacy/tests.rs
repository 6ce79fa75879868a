use super::format::{KIND_BODY, KIND_HEADER, key};
use super::*;
use crate::checksum::frame;
use crate::encoding::{put_sized, put_u64s, put_varint};
use crate::history::{Gap, HistoryReader, Order, Query, Void, create, head, open};
use lz4_flex::block::compress_prepend_size;
use std::ops::RangeInclusive;

fn records(revisions: RangeInclusive<u64>) -> Vec<Record> {
    let record = |revision| Record {
        revision,
        index: revision,
        wall_ms: revision,
        chain: [revision as u8; 32],
        keys: vec![b"key".to_vec()],
        body: vec![revision as u8; 9_000].into(),
    };
    revisions.map(record).collect()
}

fn put_varints(out: &mut Vec<u8>, values: &[u64]) {
    values.iter().for_each(|value| put_varint(out, *value));
}

/// Adds the [`records`] of these revisions as one segment in the format of release 0.1.0.
fn put_segment(database: &Database, batch: &mut sled::Batch, revisions: RangeInclusive<u64>) {
    let (first, last) = (*revisions.start(), *revisions.end());
    let (mut postings, mut rows) = (Vec::new(), Vec::new());
    put_sized(&mut postings, b"key");
    put_varint(&mut postings, last - first + 1);
    put_varint(&mut rows, last - first + 1);
    for record in records(revisions) {
        // Positions, raft indexes and times are stored as differences from the previous record.
        let (position, step) = if record.revision == first {
            (0, first)
        } else {
            (1, 1)
        };
        put_varint(&mut postings, position);
        put_varints(&mut rows, &[step, step]);
        rows.extend(record.chain);
        put_sized(&mut rows, &record.body);
    }
    let mut body = Vec::new();
    put_sized(&mut body, &compress_prepend_size(&postings));
    put_sized(&mut body, &compress_prepend_size(&rows));
    let parts = database.put_parts(batch, KIND_BODY, &key(KIND_BODY, first), &body);
    let mut header = Vec::new();
    put_varints(&mut header, &[first, last, first, last]);
    header.extend([0; 66]);
    put_varint(&mut header, parts.into());
    header.extend(crc32c::crc32c(&body).to_le_bytes());
    let key = key(KIND_HEADER, first);
    batch.insert(&key, frame(KIND_HEADER, &key, &header));
}

/// Copies an old history that has these segments. Its head says that it has the revisions 5 to 20
/// and 41 to 50, with a gap and a void between them.
fn copy(folder: &Path, segments: &[RangeInclusive<u64>]) -> Result<HistoryReader, Error> {
    let gap = Gap {
        first: 21,
        last: 30,
        chain: [30; 32],
    };
    let void = Void {
        first: 31,
        last: 40,
    };
    // The format version, then the sequence number, last revision, raft index, hash and floor.
    let mut old_head = vec![2];
    put_varints(&mut old_head, &[0, 50, 49]);
    old_head.extend([50; 32]);
    put_varint(&mut old_head, 5);
    head::put_gaps(&mut old_head, &[gap]);
    // An empty index.
    put_u64s(&mut old_head, &[]);
    put_varints(&mut old_head, &[0, 0, 1, 0]);
    head::put_voids(&mut old_head, &[void]);

    let (old, new) = (folder.join("old"), folder.join("new"));
    let options = DatabaseOptions::default();
    Database::create(&old, &old_head)?;
    let database = Database::open(&old, options)?;
    let mut batch = sled::Batch::default();
    for revisions in segments {
        put_segment(&database, &mut batch, revisions.clone());
    }
    database.apply(batch, &old_head)?;
    database.commit(0)?;
    drop(database);

    create(&new)?;
    let (mut writer, reader) = open(&new, options)?;
    writer.copy_legacy(Uuid::nil(), &old, options)?;
    Ok(reader)
}

/// Promise: a history of release 0.1.0 is copied with its floor, gaps and voids.
#[test]
fn an_older_history_is_copied() {
    let folder = tempfile::tempdir().expect("a folder");
    let reader = copy(folder.path(), &[1..=8, 9..=20, 41..=50]).expect("copied");
    let query = Query {
        order: Order::OldestFirst,
        ..Query::default()
    };
    let found = reader.by_key(b"key", &query).expect("read").records;
    assert!(found == [records(5..=20), records(41..=50)].concat());
    assert_eq!((reader.gaps()[0].first, reader.voids()[0].last), (21, 40));
}

/// Promise (negative control): a history of release 0.1.0 that has lost a segment is refused.
#[test]
fn an_older_history_with_a_hole_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let refusal = copy(folder.path(), &[1..=8, 41..=50]).expect_err("a hole");
    let text = refusal.to_string();
    assert!(text.contains("missing or overlapping revisions"), "{text}");
}
