//! The border to the other replicas: what comes over the wire is looked at before raft-rs, which panics easily.

use super::hand::{Hand, Letter};
use berth_raft::counter::Counter;
use berth_raft::memory::Memory;
use berth_raft::options::Options;
use berth_raft::replica::Replica;
use berth_raft::replica::input::Input;
use berth_raft::start::{self, Start};
use berth_raft::status::Sender;
use berth_testkit_core::random::Random;
use berth_testkit_core::repetitions;
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};

fn replica(member: u64) -> Replica<Counter> {
    let start = Start::Bootstrap {
        members: vec![1, 2, 3],
    };
    start::open(
        &mut Memory::new(),
        &start,
        Counter::default(),
        Options::new(member, [1; 16], 1),
    )
    .unwrap()
}

fn from(member: u64) -> Sender {
    Sender {
        member,
        store: [0; 16],
    }
}

fn give(replica: &mut Replica<Counter>, sender: u64, message: &Message) {
    let messages = vec![Bytes::from(message.write_to_bytes().unwrap())];
    replica
        .handle(Input::Messages {
            from: from(sender),
            messages,
        })
        .unwrap();
    replica.outputs().unwrap();
}

fn message(kind: MessageType) -> Message {
    let mut message = Message {
        from: 2,
        to: 1,
        term: 6,
        ..Message::default()
    };
    message.set_msg_type(kind);
    message
}

#[test]
fn only_raft_between_members_passes() {
    // Promise: no message type that steers a leader from outside, or that raft-rs trusts, is ever taken from the wire.
    let forbidden = [
        MessageType::MsgHup,
        MessageType::MsgBeat,
        MessageType::MsgPropose,
        MessageType::MsgUnreachable,
        MessageType::MsgSnapStatus,
        MessageType::MsgCheckQuorum,
        MessageType::MsgTransferLeader,
        MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp,
        // Only the leader of the term may send it, and there is none yet.
        MessageType::MsgTimeoutNow,
    ];
    for kind in forbidden {
        let mut replica = replica(1);
        give(&mut replica, 2, &message(kind));
        assert_eq!(replica.status().messages_refused, 1, "{kind:?}");
        assert_eq!(
            replica.term(),
            start::BOOTSTRAP_TERM,
            "{kind:?} moved the term"
        );
    }
    // The control: a heartbeat is taken.
    let mut replica = replica(1);
    give(&mut replica, 2, &message(MessageType::MsgHeartbeat));
    assert_eq!((replica.status().messages_refused, replica.term()), (0, 6));
}

#[test]
fn a_message_says_truly_where_it_comes_from_and_goes_to() {
    // Promise: receiver, sender and store are checked against what the connection knows.
    let heartbeat = message(MessageType::MsgHeartbeat);
    let refused = |sender: Sender, message: Message, stores: &[(u64, [u8; 16])]| {
        let mut replica = replica(1);
        replica
            .handle(Input::KnownStores(stores.iter().copied().collect()))
            .unwrap();
        let messages = vec![Bytes::from(message.write_to_bytes().unwrap())];
        replica
            .handle(Input::Messages {
                from: sender,
                messages,
            })
            .unwrap();
        replica.status().messages_refused == 1
    };
    assert!(!refused(from(2), heartbeat.clone(), &[]), "the control");
    assert!(
        refused(from(3), heartbeat.clone(), &[]),
        "member 3 says it is 2"
    );
    assert!(
        refused(
            from(2),
            Message {
                to: 3,
                ..heartbeat.clone()
            },
            &[]
        ),
        "meant for another"
    );
    assert!(
        refused(from(2), heartbeat.clone(), &[(2, [7; 16])]),
        "another store"
    );
    assert!(
        !refused(from(2), heartbeat.clone(), &[(2, [0; 16])]),
        "the registered store"
    );
    assert!(
        refused(
            from(2),
            Message {
                request_snapshot: 5,
                ..heartbeat.clone()
            },
            &[]
        ),
        "forces a snapshot"
    );
    assert!(
        refused(
            from(2),
            Message {
                priority: -1,
                ..heartbeat
            },
            &[]
        ),
        "steers elections"
    );
    let mut answer = message(MessageType::MsgAppendResponse);
    answer.from = 9;
    assert!(refused(from(9), answer, &[]), "an answer of a stranger");
}

#[test]
fn entries_with_gaps_or_wrong_terms_are_refused() {
    // Promise: an append message whose entries do not follow each other never reaches the log.
    let append = |entries: &[(u64, u64)]| {
        let mut append = message(MessageType::MsgAppend);
        append.index = start::BOOTSTRAP_INDEX;
        append.log_term = start::BOOTSTRAP_TERM;
        let entries: Vec<Entry> = entries
            .iter()
            .map(|(index, term)| Entry {
                index: *index,
                term: *term,
                ..Entry::default()
            })
            .collect();
        append.set_entries(entries.into());
        let mut replica = replica(1);
        give(&mut replica, 2, &append);
        (
            replica.status().messages_refused,
            replica.status().last_index,
        )
    };
    assert_eq!(append(&[(6, 5), (7, 6)]), (0, 7), "the control");
    assert_eq!(append(&[(6, 5), (8, 6)]), (1, 5), "a gap");
    assert_eq!(append(&[(7, 6)]), (1, 5), "a gap at the beginning");
    assert_eq!(append(&[(6, 6), (7, 5)]), (1, 5), "terms fall");
    assert_eq!(append(&[(6, 7)]), (1, 5), "from the future");
}

/// Members that tick, propose and read while letters are late or lost, each of which is shown when it arrives. One of a
/// hundred moments is a member's end, after which it starts again, if `dies`.
fn troubled(seed: u64, moments: u64, dies: bool, mut arrives: impl FnMut(&mut Hand, &Letter)) {
    let mut random = Random::new(seed);
    let mut hand = Hand::of(&[1, 2, 3], None);
    for _ in 0..moments {
        let member = 1 + random.below(3);
        hand.ticks(member, 1);
        match random.below(100) {
            0 if dies => hand.restart(member, None),
            1..10 => hand.input(member, Input::Read(1)),
            10..40 => hand.propose(member),
            _ => {}
        }
        let mut letters = Vec::new();
        hand.wire.retain(|letter| {
            let fate = random.below(100);
            if fate < 70 && letter.to <= 3 {
                letters.push(letter.clone());
            }
            fate > 72
        });
        for letter in letters {
            hand.input(letter.to, Hand::arrival(&letter));
            arrives(&mut hand, &letter);
        }
    }
}

/// Changes a message the way a hostile member could: any field, any value near or far.
fn bend(bytes: &Bytes, random: &mut Random) -> Bytes {
    let mut bent = Message::default();
    bent.merge_from_bytes(bytes).unwrap();
    let value = match random.below(4) {
        0 => random.below(4),
        1 => random.below(200),
        2 => u64::MAX - random.below(3),
        _ => random.any(),
    };
    match random.below(13) {
        0 => bent.term = value,
        1 => bent.index = value,
        2 => bent.log_term = value,
        3 => bent.commit = value,
        4 => bent.commit_term = value,
        5 => bent.reject = !bent.reject,
        6 => bent.reject_hint = value,
        7 => bent.context = Bytes::from(value.to_le_bytes().to_vec()),
        8 => bent
            .mut_entries()
            .iter_mut()
            .for_each(|entry| entry.index = entry.index.wrapping_add(value)),
        9 => bent
            .mut_entries()
            .iter_mut()
            .for_each(|entry| entry.term = value),
        10 => bent.mut_snapshot().mut_metadata().index = value,
        11 => bent
            .mut_snapshot()
            .mut_metadata()
            .mut_conf_state()
            .mut_voters()
            .push(value),
        _ => {
            let mut raw = bytes.to_vec();
            let position = random.below(raw.len() as u64) as usize;
            raw[position] ^= 1 << random.below(8);
            return Bytes::from(raw);
        }
    }
    Bytes::from(bent.write_to_bytes().unwrap())
}

#[test]
fn bent_messages_never_panic() {
    // Promise: whatever a member sends, a replica refuses it, takes it, or stops with a reason; it does not panic.
    let mut letters = Vec::new();
    troubled(21, 3_000, true, |_, letter| letters.push(letter.clone()));
    assert!(letters.len() > 2_000, "{}", letters.len());
    let mut random = Random::new(99);
    let mut taken = 0u64;
    let mut refused = 0u64;
    for round in 0..1_000 {
        let mut replica = replica(1 + round % 3);
        let member = 1 + round % 3;
        let start = random.below(letters.len() as u64 - 400) as usize;
        let letters = letters[start..start + 400].iter();
        for letter in letters.filter(|letter| letter.to == member) {
            let mut letter = letter.clone();
            if random.below(10) < 3 {
                letter.bytes = bend(&letter.bytes, &mut random);
            }
            let input = Hand::arrival(&letter);
            if replica.handle(input).is_err() || replica.handle(Input::Tick).is_err() {
                break;
            }
            let Ok(outputs) = replica.outputs() else {
                break;
            };
            for output in outputs {
                if let berth_raft::replica::output::Output::Persist { number, .. } = output {
                    replica.handle(Input::Persisted(number)).unwrap();
                }
            }
            taken += 1;
        }
        refused += replica.status().messages_refused;
        if round >= repetitions(250, 1_000) && taken > 20_000 && refused > 1_000 {
            break;
        }
    }
    assert!(
        taken > 20_000 && refused > 1_000,
        "taken {taken}, refused {refused}"
    );
}

#[test]
fn bent_messages_in_a_living_cluster_never_panic() {
    // Promise: the same among replicas that lead, follow and install snapshots; a liar can do harm, but not that.
    let mut random = Random::new(5);
    let mut injected = 0u64;
    for seed in 0..60 {
        // A liar may break any rule from here on; only panics count.
        troubled(seed, 1_500, false, |hand, letter| {
            if random.below(10) == 0 {
                let mut letter = letter.clone();
                letter.bytes = bend(&letter.bytes, &mut random);
                hand.input(letter.to, Hand::arrival(&letter));
                injected += 1;
            }
        });
        if seed >= repetitions(15, 60) && injected > 2_000 {
            break;
        }
    }
    assert!(injected > 2_000, "injected {injected}");
}
