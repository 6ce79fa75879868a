//! The size of the file under a snapshot, and after a load.

use super::{entry, meta, open};
use berth_raft::log_store::{Batch, InstallSnapshot, LogStore};
use berth_store::SledLog;
use std::path::Path;

fn fresh(path: &Path) -> SledLog {
    SledLog::create(path).unwrap();
    let mut log = open(path);
    log.load().unwrap();
    log
}

fn append(log: &mut SledLog, index: u64, term: u64) {
    let entries = vec![entry(index, term, 100)];
    log.write(&Batch {
        entries,
        must_sync: true,
        ..Batch::default()
    })
    .unwrap();
}

fn install(log: &mut SledLog, index: u64, chunks: usize) {
    let chunks = vec![vec![index as u8; 60_000]; chunks];
    for (chunk, number) in chunks.iter().zip(0..) {
        log.stage_chunk(index, number, chunk).unwrap();
    }
    let snapshot = Some(InstallSnapshot {
        meta: meta(index, 1, &chunks),
        reset_log: true,
    });
    log.write(&Batch {
        snapshot,
        must_sync: true,
        ..Batch::default()
    })
    .unwrap();
}

/// Promise: a quiet log gives back the room of what it no longer holds, and keeps what it holds.
#[test]
fn the_file_shrinks_after_a_load() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let mebibytes = || path.join("db").metadata().unwrap().len() >> 20;
    let mut log = fresh(&path);
    install(&mut log, 1, 800);
    install(&mut log, 2, 3);
    assert!(mebibytes() > 40, "{}", mebibytes());
    for _second in 0..30 {
        while log.tidy().unwrap() {}
    }
    assert!(mebibytes() <= 40, "{}", mebibytes());
    assert!(!path.with_extension("new").exists());
    drop(log);
    assert_eq!(open(&path).load().unwrap().snapshot.unwrap().index, 2);
}

/// Promise: what is written or replaced while the file is rewritten stays, whether the rewrite ends or is cut short.
#[test]
fn writes_beside_a_rewrite_are_kept() {
    for (steps, ends) in [(3, false), (12, true)] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let mut log = fresh(&path);
        // A snapshot's keys come last, so later steps leave the log's behind.
        install(&mut log, 1, 40);
        assert!(log.begin_shrinking().unwrap());
        let indexes = 2..2 + steps;
        for index in indexes.clone() {
            log.tidy().unwrap();
            append(&mut log, index, index);
            if index % 2 == 1 {
                append(&mut log, index, index + 1);
            }
        }
        assert_eq!(path.with_extension("new").exists(), !ends);
        drop(log);
        let expected = indexes.map(|index| entry(index, index + index % 2, 100));
        assert_eq!(
            open(&path).load().unwrap().entries,
            Vec::from_iter(expected)
        );
        assert!(!path.with_extension("new").exists());
    }
}

/// Promise: staging writes each chunk about once. The control: sled alone writes them again as it splits its leaves.
#[test]
fn a_snapshot_is_written_once() {
    let folder = tempfile::tempdir().unwrap();
    let (path, plain) = (folder.path().join("log"), folder.path().join("plain"));
    let chunks = 400;
    let times = |path: &Path| {
        let file = std::fs::read(path.join("db")).unwrap();
        let pages = file.chunks(4096).filter(|page| page[0] == 1);
        (pages.count() * 4096) as f64 / (chunks * 60_000) as f64
    };
    install(&mut fresh(&path), 1, chunks);
    assert!((0.9..1.2).contains(&times(&path)), "{}", times(&path));
    let config = sled::Config::new().segment_size(8 << 20);
    let db = config.path(&plain).open().unwrap();
    for number in 0..chunks {
        db.insert(number.to_be_bytes(), vec![1; 60_000]).unwrap();
    }
    db.flush().unwrap();
    assert!(times(&plain) > 1.5, "{}", times(&plain));
}
