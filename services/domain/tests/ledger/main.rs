//! The ledger through its public interface.

mod jobs;
mod model;
mod scripts;

use berth_testkit_core::repetitions;
use proptest::test_runner::{Config, RngSeed};

/// Every change meets the same cases, so that its result does not depend on luck. The long run draws new ones.
fn cases(short: u32) -> Config {
    Config {
        cases: repetitions(short, 256),
        rng_seed: repetitions(RngSeed::Fixed(1), RngSeed::Random),
        failure_persistence: None,
        ..Config::default()
    }
}
