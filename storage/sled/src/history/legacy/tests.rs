use super::*;
use crate::history::{Gap, Void, create, open};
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

/// Has 5 to 20 and 41 to 50, with a gap and a void between them.
fn create_old(path: &Path) {
    let common = Head {
        floor: 5,
        gaps: vec![Gap {
            first: 21,
            last: 30,
            chain: [30; 32],
        }],
        voids: vec![Void {
            first: 31,
            last: 40,
        }],
        ..Head::default()
    };
    let head = LegacyHead {
        common,
        unindexed: Vec::new(),
        index: vec![0, 0, 1, 0],
    };
    Database::create(path, &head.encode()).expect("created");
    let database = Database::open(path, DatabaseOptions::default()).expect("opened");
    let mut legacy = Legacy {
        database,
        head,
        open: Vec::new(),
        open_bytes: 0,
    };
    legacy.append(records(1..=20)).expect("appended");
    legacy.open.clear();
    legacy.append(records(41..=50)).expect("appended");
}

fn adopting(folder: &Path, name: &str) -> Result<(HistoryWriter, HistoryReader), Error> {
    let (path, options) = (folder.join(name), DatabaseOptions::default());
    if !path.exists() {
        create(&path)?;
    }
    let (mut writer, reader) = open(&path, options)?;
    writer.attach_legacy(Uuid::nil(), &folder.join("old"), options)?;
    Ok((writer, reader))
}

/// Promise: an older history is copied with its floor, gaps and voids; it gets every later commit; and what somebody else
/// adds to it arrives at the next start. One that has lost a segment is refused.
#[test]
fn an_older_history_is_copied_and_kept_up_to_date() {
    let folder = tempfile::tempdir().expect("a folder");
    create_old(&folder.path().join("old"));
    for (name, last) in [("one", 50), ("other", 60), ("one", 70)] {
        let (mut writer, reader) = adopting(folder.path(), name).expect("adopted");
        let query = Query {
            order: Order::OldestFirst,
            ..Query::default()
        };
        let found = reader.by_key(b"key", &query).expect("read").records;
        assert!(found == [records(5..=20), records(41..=last)].concat());
        assert_eq!((reader.gaps()[0].first, reader.voids()[0].last), (21, 40));
        for record in records(last + 1..=last + 10) {
            writer.append(vec![record]).expect("appended");
            writer.commit().expect("committed");
        }
    }
    let (writer, _) = adopting(folder.path(), "one").expect("adopted");
    let mut batch = sled::Batch::default();
    batch.remove(b"g\0\0\0\0\0\0\0\x09");
    let database = &writer.legacy.as_ref().expect("kept").database;
    database
        .apply(batch, &database.head().expect("read"))
        .expect("removed");
    drop(writer);
    let refusal = adopting(folder.path(), "third").expect_err("a hole");
    assert!(
        refusal
            .to_string()
            .contains("missing or overlapping revisions"),
        "{refusal}"
    );
}
