//! What the fuzz tests of the parsers share.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

/// The same cases in every run. `PROPTEST_RNG_SEED` chooses others, and `PROPTEST_CASES` more.
pub fn seeded() -> ProptestConfig {
    ProptestConfig {
        cases: berth_testkit_core::repetitions(64, 256),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Valid input in which a few short stretches are replaced by random bytes, or by tokens of its syntax.
pub fn mutated(
    valid: impl Strategy<Value = Vec<u8>> + 'static,
    tokens: &'static [&'static str],
) -> BoxedStrategy<Vec<u8>> {
    let patch = prop_oneof![1 => vec(any::<u8>(), 0..3), 4 => select(tokens).prop_map(Vec::from)];
    let edits = vec((any::<Index>(), 0..4_usize, patch), 1..4);
    (valid, edits)
        .prop_map(|(mut bytes, edits)| {
            for (at, length, patch) in edits {
                let start = at.index(bytes.len() + 1);
                bytes.splice(start..bytes.len().min(start + length), patch);
            }
            bytes
        })
        .boxed()
}
