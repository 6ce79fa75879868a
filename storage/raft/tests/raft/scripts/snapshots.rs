//! Snapshots and compaction, with absurdly small thresholds.

use super::hand::Hand;
use berth_raft::counter::Counter;
use berth_raft::log_store::{Membership, SnapshotMeta};
use berth_raft::memory::Memory;
use berth_raft::options::{Mutant, Options};
use berth_raft::replica::input::{Change, Input};
use berth_raft::replica::output::Output;
use berth_raft::replica::{MessageKind, Replica};
use berth_raft::start::{self, BOOTSTRAP_INDEX, Start};
use bytes::Bytes;

/// Longer than the leader waits for a sign of life.
const PATIENCE: usize = 60;

fn ticks(hand: &mut Hand, count: usize) {
    for _ in 0..count {
        hand.ticks(1, 1);
        hand.settle(|_| false);
    }
}

/// Member 3's first fetch was lost, the leader has lost patience, and has taken the snapshot that was due by then; meanwhile
/// member 3 was offered the one before it again.
fn fetched_while_the_next_is_taken(mutant: Option<Mutant>) -> Hand {
    let mut hand = Hand::of(&[1, 2, 3], mutant);
    hand.elect(1, &[3]);
    for _ in 0..20 {
        hand.propose(1);
        hand.settle(|letter| letter.to == 3);
    }
    hand.node_mut(3).slow_fetch = true;
    hand.node_mut(1).slow_encoder = true;
    ticks(&mut hand, 10);
    hand.lose_fetch(3);
    for _ in 0..5 {
        hand.propose(1);
        hand.settle(|_| false);
    }
    ticks(&mut hand, PATIENCE);
    assert_eq!(hand.members[&3].fetches, 2, "it was offered again");
    assert_eq!(hand.encode(1), 1, "the next one was being taken");
    hand
}

#[test]
fn a_snapshot_that_is_fetched_is_not_replaced() {
    // Promise: a member gets the snapshot that it was offered although the next one is done before its fetch: the next one
    // waits, and is the newest afterwards (it is not lost). With entries that go on one is always due.
    let mut hand = fetched_while_the_next_is_taken(None);
    let newest = |hand: &Hand| hand.members[&1].replica.status().snapshot.unwrap().index;
    let before = newest(&hand);
    hand.fetch_now(3);
    ticks(&mut hand, 2);
    let applied = |member: u64| hand.members[&member].replica.applied();
    assert_eq!(applied(3), applied(1));
    assert_eq!(hand.members[&3].fetches, 2);
    assert!(newest(&hand) > before);

    let mut broken = fetched_while_the_next_is_taken(Some(Mutant::ReplaceFetchedSnapshot));
    broken.fetch_now(3);
    ticks(&mut broken, 2);
    let applied = |member: u64| broken.members[&member].replica.applied();
    assert!(applied(3) < applied(1), "the check would find it");
}

#[test]
fn the_log_stays_short_and_a_restart_needs_little() {
    // Promise: after every few entries a snapshot is taken and the log behind it goes, and restarts start from it.
    let mut hand = Hand::of(&[1, 2, 3], None);
    hand.elect(1, &[]);
    for _ in 0..100 {
        hand.propose(1);
        hand.settle(|_| false);
    }
    for member in 1..=3 {
        let status = hand.members[&member].replica.status();
        let snapshot = status.snapshot.unwrap().index;
        assert!(status.applied - snapshot <= 8 && status.first_index + 8 > snapshot);
        hand.restart(member, None);
    }
    hand.elect(2, &[]);
    hand.propose(2);
    hand.settle(|_| false);
    assert_eq!(hand.count(2), 101);
}

#[test]
fn the_log_is_kept_for_what_is_not_durable_elsewhere() {
    // Promise: entries the embedder has not made durable on its own stay in the log, whatever the snapshots say.
    let mut hand = Hand::of(&[], None);
    hand.durable_elsewhere = BOOTSTRAP_INDEX + 10;
    hand.start(1, &Start::Bootstrap { members: vec![1] }, None);
    for _ in 0..60 {
        hand.propose(1);
    }
    let status = hand.members[&1].replica.status();
    assert!(status.snapshot.unwrap().index > 40);
    assert_eq!(status.first_index, BOOTSTRAP_INDEX + 10);
}

#[test]
fn a_snapshot_hurries_only_if_it_must() {
    // Promise: a routine snapshot may take its time (the control), until the log grows beside it or a member needs one.
    let mut hand = Hand::of(&[1, 2, 3], None);
    hand.tune = |options| options.snapshot_every_bytes = 4_000;
    hand.restart(1, None);
    hand.elect(1, &[3]);
    let is_urgent = |hand: &Hand| hand.members[&1].replica.is_snapshot_urgent();
    let propose = |hand: &mut Hand, count| {
        for _ in 0..count {
            hand.propose(1);
            hand.settle(|letter| letter.to == 3);
        }
    };
    hand.node_mut(1).slow_encoder = true;
    propose(&mut hand, 6);
    assert!(hand.members[&1].replica.status().is_taking_snapshot && !is_urgent(&hand));
    propose(&mut hand, 20);
    assert!(is_urgent(&hand));

    hand.encode(1);
    hand.node_mut(1).slow_encoder = true;
    propose(&mut hand, 1);
    assert!(!is_urgent(&hand));
    hand.change(1, Change::AddLearner { member: 4 });
    hand.settle(|letter| letter.to >= 3);
    assert!(is_urgent(&hand));
}

#[test]
fn applied_entries_leave_the_memory() {
    // Promise: a replica frees applied entries without a snapshot, and a leader keeps those that a member lacks (the control).
    // A new leader that has freed them takes a snapshot for that member, and a restart still replays them all.
    let mut hand = Hand::of(&[1, 2, 3], None);
    hand.tune = |options| (options.snapshot_every_entries, options.keep_bytes) = (1_000, 100);
    (1..=3).for_each(|member| hand.restart(member, None));
    hand.elect(1, &[]);
    for _ in 0..20 {
        hand.propose(1);
        hand.settle(|letter| letter.to == 3);
    }
    hand.pass(3, |letter| letter.to == 3);
    let in_memory = |hand: &Hand, member: u64| hand.members[&member].replica.log_marks().len();
    assert!(in_memory(&hand, 1) >= 20 && in_memory(&hand, 2) <= 3);

    hand.pass(100, |letter| letter.to == 1 || letter.from == 1);
    assert_eq!(hand.members[&3].fetches, 1);
    assert_eq!([hand.count(2), hand.count(3)], [20, 20]);
    hand.restart(1, None);
    assert_eq!(hand.count(1), 20);
}

/// Member 3 needs a snapshot, and its first fetch is lost without a word to the leader.
fn lost_fetch(mutant: Option<Mutant>) -> Hand {
    let mut hand = Hand::of(&[1, 2, 3], mutant);
    hand.elect(1, &[3]);
    for _ in 0..20 {
        hand.propose(1);
        hand.settle(|letter| letter.to == 3);
    }
    hand.node_mut(3).slow_fetch = true;
    ticks(&mut hand, 5);
    hand.lose_fetch(3);
    hand.node_mut(3).slow_fetch = false;
    ticks(&mut hand, 2 * PATIENCE);
    hand
}

#[test]
fn a_snapshot_that_never_arrived_is_offered_again() {
    // Promise: a failed transfer is reported to raft, so the member is not left behind for ever.
    assert_eq!(lost_fetch(None).count(3), 20);
    let left_behind = lost_fetch(Some(Mutant::OmitSnapshotReport));
    assert_eq!(left_behind.count(3), 0, "it would stay behind");
}

#[test]
fn a_receiver_that_dies_or_whose_answer_is_lost_is_tried_again() {
    // Promise: neither a receiver that crashes in the middle nor a lost acknowledgement stops its catching up.
    let mut hand = Hand::of(&[1, 2, 3], None);
    hand.elect(1, &[3]);
    for _ in 0..20 {
        hand.propose(1);
        hand.settle(|letter| letter.to == 3);
    }
    hand.node_mut(3).slow_fetch = true;
    ticks(&mut hand, 5);
    assert_eq!(hand.members[&3].fetches, 1);
    hand.restart(3, None);
    let is_lost = |kind| kind == MessageKind::AppendAnswer;
    for _ in 0..2 * PATIENCE {
        hand.ticks(1, 1);
        hand.settle(|letter| letter.from == 3 && is_lost(letter.kind));
    }
    assert!(hand.count(3) > 0, "it has the snapshot, and nobody knows");
    ticks(&mut hand, 2 * PATIENCE);
    hand.propose(1);
    ticks(&mut hand, 5);
    assert_eq!(hand.count(3), 21);
}

/// A replica on its own with a snapshot after every entry; its disk is the test.
struct Alone {
    replica: Replica<Counter>,
    /// Asked for and not taken yet: index and term.
    images: Vec<(u64, u64)>,
    /// Handed to the disk and not confirmed: a snapshot's batch.
    slow: Option<u64>,
}

// === impl Alone ===

impl Alone {
    /// Does everything but what it keeps: snapshots are staged late, and their batches are confirmed by the test.
    fn work(&mut self, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            self.replica.handle(input).unwrap();
            for output in self.replica.outputs().unwrap() {
                match output {
                    Output::Persist { number, batch } if batch.snapshot.is_some() => {
                        self.slow = Some(number);
                    }
                    Output::Persist { number, .. } if self.slow.is_none() => {
                        inputs.push(Input::Persisted(number));
                    }
                    Output::TakeSnapshot(freeze) => self.images.push((freeze.index, freeze.term)),
                    _ => {}
                }
            }
        }
    }
}

fn one() -> Input {
    Input::Propose(Bytes::from_static(&[1; 8]))
}

#[test]
fn a_snapshot_on_its_way_to_the_disk_is_not_taken_again() {
    // Promise: while its own snapshot is being written no second one of that index is staged into its place; after it
    // the next one is (the control).
    let members = vec![1];
    let options = Options {
        snapshot_every_entries: 1,
        ..Options::new(1, [1; 16], 1)
    };
    let start = Start::Bootstrap { members };
    let replica = start::open(&mut Memory::new(), &start, Counter::default(), options).unwrap();
    let mut alone = Alone {
        replica,
        images: Vec::new(),
        slow: None,
    };
    alone.work(Input::Tick);
    let (index, term) = alone.images.pop().expect("the leader's first entry is due");
    let meta = SnapshotMeta {
        index,
        term,
        membership: Membership {
            voters: vec![1],
            ..Membership::default()
        },
        chunks: 0,
        crc: 0,
    };
    alone.work(Input::SnapshotTaken(meta));
    let number = alone.slow.expect("it goes to the disk");
    for _ in 0..5 {
        alone.work(Input::Tick);
    }
    assert_eq!(alone.images, [], "the same state again");
    alone.slow = None;
    alone.work(Input::Persisted(number));
    alone.work(one());
    assert!(alone.images.iter().all(|(next, _)| *next > index) && !alone.images.is_empty());
}

#[test]
fn large_entries_make_a_snapshot_due_by_their_bytes() {
    // Promise: a log of few large entries is not kept in memory until there are many; the control is the same log with
    // a higher limit.
    for (snapshot_every_bytes, is_due) in [(200, true), (20_000, false)] {
        let options = Options {
            snapshot_every_bytes,
            ..Options::new(1, [1; 16], 1)
        };
        let start = Start::Bootstrap { members: vec![1] };
        let replica = start::open(&mut Memory::new(), &start, Counter::default(), options).unwrap();
        let mut alone = Alone {
            replica,
            images: Vec::new(),
            slow: None,
        };
        alone.work(Input::Tick);
        for _ in 0..20 {
            alone.work(one());
        }
        assert_eq!(!alone.images.is_empty(), is_due);
    }
}
