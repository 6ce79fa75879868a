//! What a replica makes of the store that it finds.

use berth_raft::counter::Counter;
use berth_raft::log_store::{Batch, HardState, LogStore};
use berth_raft::memory::Memory;
use berth_raft::options::{Mutant, Options};
use berth_raft::start::{self, BOOTSTRAP_INDEX, Start};

fn open(store: &mut Memory, start: Start, mutant: Option<Mutant>) -> Result<(), start::Error> {
    let mut options = Options::new(1, [1; 16], 1);
    options.mutant = mutant;
    start::open(store, &start, Counter::default(), options).map(drop)
}

#[test]
fn a_restart_never_claims_more_than_the_log_has() {
    // Promise (V4): a commit index behind the snapshot, as a lazy write leaves it, starts; applied begins at the snapshot.
    let mut store = Memory::new();
    open(&mut store, Start::Bootstrap { members: vec![1] }, None).unwrap();
    let state = HardState {
        term: 6,
        vote: 1,
        commit: 0,
    };
    store
        .write(&Batch {
            hard_state: Some(state),
            ..Batch::default()
        })
        .unwrap();
    open(&mut store, Start::Recover, None).unwrap();
    let unclamped = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || {
        open(&mut store, Start::Recover, Some(Mutant::TrustCommit))
    }));
    assert!(unclamped.is_err(), "raft-rs itself would panic");
}

#[test]
fn each_life_fits_its_store_or_is_refused() {
    // Promise: nothing is guessed from an empty or a full store; the error says what to do.
    let mut store = Memory::new();
    let mut open = |start: Start| open(&mut store, start, None);
    let bootstrap = |members: &[u64]| Start::Bootstrap {
        members: members.to_vec(),
    };
    let empty = open(Start::Recover).unwrap_err().to_string();
    assert!(empty.contains("join as a new member"), "{empty}");
    for wrong in [[2, 3], [1, 1]] {
        let refused = open(bootstrap(&wrong));
        assert!(matches!(refused, Err(start::Error::Members { .. })));
    }
    open(bootstrap(&[1, 2, 3])).unwrap();
    for again in [bootstrap(&[1, 2, 3]), Start::Join] {
        assert!(matches!(open(again), Err(start::Error::NotEmpty)));
    }
    open(Start::Recover).unwrap();
    let loaded = store.load().unwrap();
    assert_eq!(
        (loaded.truncated_index, loaded.snapshot.unwrap().index),
        (BOOTSTRAP_INDEX, BOOTSTRAP_INDEX)
    );
}

#[test]
fn a_damaged_snapshot_is_refused_at_the_start() {
    // Promise: a snapshot that does not match its checksum never becomes the state.
    let mut store = Memory::new();
    open(&mut store, Start::Bootstrap { members: vec![1] }, None).unwrap();
    open(&mut store, Start::Recover, None).unwrap();
    let other = 7u64.to_le_bytes();
    store.stage_chunk(BOOTSTRAP_INDEX, 1, &other).unwrap();
    let refused = open(&mut store, Start::Recover, None);
    assert!(matches!(
        refused,
        Err(start::Error::DamagedSnapshot {
            index: BOOTSTRAP_INDEX
        })
    ));
}
