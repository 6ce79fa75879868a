use std::fs;
use std::path::Path;

use proptest::prelude::*;
use tempfile::TempDir;

use super::{Journal, frame, read};

const RECORDS: [&[u8]; 4] = [b"one", b"the second", b"3", b"the fourth and last"];

fn folder() -> TempDir {
    TempDir::with_prefix("berth-journal-").expect("a folder")
}

/// The file's bytes after each record.
fn written(path: &Path) -> Vec<Vec<u8>> {
    let (mut journal, before) = Journal::open(path).expect("it opens");
    assert_eq!(before, Vec::<Vec<u8>>::new());
    let mut states = vec![Vec::new()];
    for record in RECORDS {
        journal.append(record).expect("there is room");
        states.push(fs::read(path).expect("the file"));
    }
    states
}

/// Promise: a crash at any byte loses no record that was confirmed, invents none, and what is appended afterwards is found. The rest
/// of a block that was never written may be zeros.
#[test]
fn every_cut_keeps_what_was_confirmed() {
    let folder = folder();
    let path = folder.path().join("journal");
    let states = written(&path);
    let whole = states.last().expect("states").clone();
    for cut in 0..=whole.len() {
        let confirmed = states.iter().filter(|state| state.len() <= cut).count() - 1;
        for zeros in [0, 1, 7, 8, 300] {
            let mut bytes = whole[..cut].to_vec();
            bytes.resize(cut + zeros, 0);
            fs::write(&path, &bytes).expect("the cut file");
            let (mut journal, found) = Journal::open(&path).expect("it opens");
            assert_eq!(found, RECORDS[..confirmed], "cut at {cut}, {zeros} zeros");
            journal.append(b"after").expect("there is room");
            let (_, found) = Journal::open(&path).expect("it opens again");
            assert_eq!(found.len(), confirmed + 1, "cut at {cut}, {zeros} zeros");
            assert_eq!(found[confirmed], b"after");
        }
    }
}

/// Promise: a record for which nobody waited is there when the file is opened again, in its place between others.
#[test]
fn what_nobody_waits_for_is_written() {
    let folder = folder();
    let path = folder.path().join("journal");
    written(&path);
    let (mut journal, _) = Journal::open(&path).expect("it opens");
    journal.append_unsynced(b"soon").expect("there is room");
    journal.append(b"now").expect("there is room");
    let (_, found) = Journal::open(&path).expect("it opens again");
    assert_eq!(found[..RECORDS.len()], RECORDS);
    assert_eq!(found[RECORDS.len()..], [b"soon".as_slice(), b"now"]);
}

/// Promise: a crash in the middle of a replacement leaves all old records, one after it all new ones.
#[test]
fn a_replacement_is_whole_or_not_at_all() {
    let folder = folder();
    let path = folder.path().join("journal");
    written(&path);
    let new: [&[u8]; 2] = [b"new", b"newer"];
    let replacement = {
        let other = folder.path().join("other");
        let (mut journal, _) = Journal::open(&other).expect("it opens");
        journal
            .replace(new.map(<[u8]>::to_vec))
            .expect("there is room");
        fs::read(other).expect("the file")
    };
    for cut in 0..=replacement.len() {
        fs::write(path.with_extension("new"), &replacement[..cut]).expect("half a replacement");
        let (_, found) = Journal::open(&path).expect("it opens");
        assert_eq!(found, RECORDS, "cut at {cut}");
    }
    let (mut journal, _) = Journal::open(&path).expect("it opens");
    journal
        .replace(new.map(<[u8]>::to_vec))
        .expect("there is room");
    journal.append(b"newest").expect("there is room");
    let (_, found) = Journal::open(&path).expect("it opens");
    assert_eq!(found, [b"new".as_slice(), b"newer", b"newest"]);
}

/// Promise: after a failed replacement, the journal keeps its old records and takes new ones.
#[test]
fn a_failed_replacement_loses_nothing() {
    let folder = folder();
    let path = folder.path().join("journal");
    let mut journal = Journal::create(&path, [b"old".to_vec()]).expect("there is room");
    fs::create_dir(path.with_extension("new")).expect("a folder in the draft's place");
    assert!(journal.replace([b"lost".to_vec()]).is_err());
    journal.append(b"later").expect("there is room");
    let (_, found) = Journal::open(&path).expect("it opens");
    assert_eq!(found, [b"old".as_slice(), b"later"]);
}

/// Promise (negative control): without the checksum a torn record would be taken for a whole one; with it a changed byte is seen.
#[test]
fn a_changed_byte_is_seen() {
    let folder = folder();
    let states = written(&folder.path().join("journal"));
    let whole = states.last().expect("states");
    assert_eq!(read(whole).records, RECORDS);
    for at in states[3].len()..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x40;
        assert_eq!(read(&bytes).records, RECORDS[..3], "byte {at}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Promise: whatever stands in the file, reading it ends, and gives nothing that is not there; records before the damage stay.
    #[test]
    fn fuzz_journals(at in any::<prop::sample::Index>(), noise in prop::collection::vec(any::<u8>(), 0..40)) {
        let whole: Vec<u8> = RECORDS.iter().flat_map(|one| frame(one).expect("short")).collect();
        let at = at.index(whole.len());
        let mut bytes = whole.clone();
        bytes.splice(at..whole.len().min(at + noise.len()), noise);
        let found = read(&bytes);
        prop_assert!(found.length <= bytes.len());
        let before = read(&whole[..at]).records;
        prop_assert_eq!(&found.records[..before.len()], &before[..]);
    }
}
