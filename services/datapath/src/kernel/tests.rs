//! Feeds damaged and random answers to every reader of netlink.

pub mod fake;
mod samples;

use netlink_packet_core::NLM_F_DUMP_INTR;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::Kernel;
use super::netlink::{attributes, messages, netfilter_message};
use samples::Sample;

/// As lengths they are empty, short or too long. As numbers they overflow.
const EDGES: [u16; 9] = [0, 1, 3, 4, 5, 17, 0x7fff, 0x8000, 0xffff];

/// Whether the sample's reader finds in this answer what the valid one has.
fn read(sample: &Sample, answer: &[u8]) -> bool {
    // Each step of these two must use up bytes, or a reader would never end.
    assert!(messages(answer).nth(answer.len() / 16).is_none());
    assert!(attributes(answer).nth(answer.len() / 4).is_none());
    fake::ANSWER.set(answer.to_vec());
    fake::REQUESTS.set(0);
    (sample.read)() == Some(true)
}

fn damage(sample: &Sample) {
    for at in (0..sample.answer.len()).step_by(2) {
        for edge in EDGES {
            let mut answer = sample.answer.clone();
            answer[at..at + 2].copy_from_slice(&edge.to_ne_bytes());
            read(sample, &answer);
        }
        read(sample, &framed(sample.answer[..at].to_vec()));
    }
}

/// Corrects the first message's length, so that its reader gets to see it.
fn framed(mut answer: Vec<u8>) -> Vec<u8> {
    let length = (answer.len() as u32).to_ne_bytes();
    if let Some(first) = answer.first_chunk_mut() {
        *first = length;
    }
    answer
}

/// Promise: each reader understands its valid sample, so the damaged ones reach deep into it.
#[test]
fn valid_answers_are_understood() {
    for (at, sample) in samples::all().iter().enumerate() {
        assert!(read(sample, &sample.answer), "sample {at}");
        assert!(!read(sample, &[]), "sample {at} needs no answer");
    }
}

/// Promise: no reader panics or loops if its answer is cut off, or has an extreme value anywhere.
#[test]
fn damaged_answers_are_survived() {
    samples::all().iter().for_each(damage);
}

/// Promise (negative control): a reader that trusts a length is found.
#[test]
#[should_panic(expected = "out of range")]
fn a_trusting_reader_is_found() {
    damage(&Sample {
        answer: netfilter_message(0xa00, 0, 0, 0, &[0; 4]),
        read: || {
            let trusting = |message: &[u8]| Some(message[..usize::from(*message.get(20)?)].len());
            Some(Kernel::open().ok()?.socket.exchange(&[], trusting).is_ok())
        },
    });
}

/// Promise: a dump that is interrupted every time ends with an error.
#[test]
fn an_interrupted_dump_gives_up() {
    fake::ANSWER.set(netfilter_message(0xa00, NLM_F_DUMP_INTR, 0, 0, &[]));
    assert!(Kernel::open().expect("a socket").qdiscs().is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(98), ..ProptestConfig::default() })]

    /// Promise: no reader panics or loops on a valid answer with some bytes changed.
    #[test]
    fn fuzz_mutated_answers(changes in vec((any::<Index>(), prop_oneof![0..32u8, any::<u8>()]), 1..6)) {
        for sample in samples::all() {
            let mut answer = sample.answer.clone();
            for (at, byte) in &changes {
                *at.get_mut(&mut answer) = *byte;
            }
            read(&sample, &answer);
        }
    }

    /// Promise: no reader panics or loops on random bytes, alone or behind the start of a valid answer.
    #[test]
    fn fuzz_random_answers(kept: Index, bytes in vec(any::<u8>(), 0..128)) {
        for sample in samples::all() {
            let start = &sample.answer[..kept.index(sample.answer.len())];
            read(&sample, &bytes);
            read(&sample, &framed([start, &bytes].concat()));
        }
    }
}
