//! A process without a free descriptor. The limit is the whole process's, so this test has one of its own.

use berth_store::DatabaseOptions;
use berth_store::history::{HistoryWriter, Query, Record, create, open};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

fn commit(writer: &mut HistoryWriter, revision: u64) {
    let record = Record {
        revision,
        index: revision,
        wall_ms: revision,
        chain: [1; 32],
        keys: vec![b"key".to_vec()],
        body: vec![7; 100].into(),
    };
    writer.append(vec![record]).unwrap();
    writer.commit().unwrap();
}

/// Promise: without descriptors the history goes on in its full volume, and begins the next one when it can.
#[test]
fn the_history_outlasts_a_lack_of_descriptors() {
    crate::in_own_process(
        "descriptors::the_history_outlasts_a_lack_of_descriptors",
        commit_without_descriptors,
    );
}

fn commit_without_descriptors() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("events");
    let options = DatabaseOptions::default().with_volume_blocks(1);
    create(&path).unwrap();
    let (mut writer, _) = open(&path, options).unwrap();
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(0),
            ..limit
        },
    )
    .unwrap();
    (1..=2).for_each(|revision| commit(&mut writer, revision));
    setrlimit(Resource::Nofile, limit).unwrap();
    assert!(!path.join("00000002.blocks").exists());
    commit(&mut writer, 3);
    assert!(path.join("00000002.blocks").exists());
    drop(writer);
    let (_, reader) = open(&path, options).unwrap();
    assert_eq!(
        reader
            .by_key(b"key", &Query::default())
            .unwrap()
            .records
            .len(),
        3
    );
}
