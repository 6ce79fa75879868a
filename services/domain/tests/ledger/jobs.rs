//! Jobs beside a naive cloud, under random plans, faults, crashes and calls that take effect long after everybody gave up on them.

mod cloud;
mod driver;
mod world;

use berth_domain::row::{EniKind, NO_NODE};
use berth_testkit_core::repetitions;
use driver::Fate;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use world::{Raw, World};

/// Steps in a case.
const LENGTH: usize = 250;

fn run(steps: &[Raw], checks: bool) -> World {
    let mut world = World::new();
    world.checks = checks;
    for raw in steps {
        world.step(*raw);
    }
    world
}

proptest! {
    #![proptest_config(crate::cases(5))]

    /// Promise: whatever fails, gets lost or comes late, no address is used that the cloud has not on that ENI, none that is free
    /// is on an ENI of ours, and once everything has ended cloud and ledger have the same ENIs with the same addresses.
    #[test]
    fn cloud_and_ledger_agree(steps in proptest::collection::vec(any::<Raw>(), LENGTH)) {
        let mut world = run(&steps, true);
        world.settle();
        prop_assert_eq!(world.wrong(), Vec::<String>::new());
        prop_assert_eq!(world.leaked(), Vec::<String>::new());
        prop_assert_eq!(world.ledger.jobs().count(), 0);
    }
}

/// Returns a world with a kept trunk, for which an attach call is still under way.
fn with_kept_trunk() -> World {
    // A shrunk random case: a static pod gets a trunk's primary address, and the trunk moves. One attach is late, and the next is refused.
    let steps = [
        [0, 0, 0, 44, 0, 0],
        [50, 62, 0, 0, 0, 0],
        [50, 6, 0, 0, 0, 0],
        [0, 14, 0, 0, 72, 0],
        [152, 180, 219, 103, 213, 160],
        [54, 106, 160, 233, 243, 67],
        [58, 8, 211, 226, 79, 239],
        [89, 197, 104, 139, 238, 54],
        [60, 143, 99, 180, 243, 60],
        [186, 98, 229, 150, 20, 14],
        [187, 194, 220, 143, 102, 228],
        [138, 15, 10, 54, 251, 74],
        [70, 156, 27, 185, 181, 230],
        [53, 88, 184, 118, 232, 4],
        [62, 123, 228, 70, 47, 174],
    ];
    run(&steps, true)
}

/// Promise: a claim's kept ENI is detached again if a late attach has put it on a machine.
#[test]
fn a_kept_eni_is_put_back() {
    let mut world = with_kept_trunk();
    world.finish_late_calls();
    world.note();
    assert!(world.seen.contains("a kept ENI is put back"));
}

/// Promise: a trunk that a claim kept is deleted after that claim, although a late attach has put
/// it on a machine.
#[test]
fn a_kept_trunk_goes_with_its_claim() {
    let mut world = with_kept_trunk();
    assert!(
        world
            .ledger
            .enis_of(NO_NODE)
            .any(|eni| eni.kind == EniKind::Trunk)
    );
    world.settle();
    assert_eq!(world.ledger.enis_of(NO_NODE).count(), 0);
    assert_eq!(world.leaked(), Vec::<String>::new());
}

/// Promise (negative control): a driver that takes "refused" for the truth while an earlier call may still take effect is found.
#[test]
fn a_hasty_driver_is_found() {
    for is_hasty in [false, true] {
        let mut world = World::new();
        world.forgets_doubts = is_hasty;
        world.begin(0, 0, 0, 1);
        world.advance(0, Fate::Late);
        world.advance(0, Fate::Refused);
        world.settle();
        assert_eq!(!world.leaked().is_empty(), is_hasty);
        assert_eq!(!world.wrong().is_empty(), is_hasty);
    }
}

/// Promise: the cases reach every step, with ends of every kind; else the test above shows nothing.
#[test]
fn every_step_is_reached() {
    // Always the same ones: the rarest step comes once in hundreds of cases.
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let steps = proptest::collection::vec(any::<Raw>(), LENGTH);
    let mut missing: Vec<&str> = include_str!("jobs/seen.txt").lines().collect();
    // The short run has too few cases for the rarest steps.
    let may_miss = repetitions(missing.len() / 5, 0);
    for _ in 0..repetitions(64, 1_000) {
        let case = steps.new_tree(&mut runner).expect("a case").current();
        let mut world = run(&case, false);
        world.settle();
        missing.retain(|one| !world.seen.contains(*one));
        if missing.len() <= may_miss {
            return;
        }
    }
    panic!("never seen: {missing:?}");
}
