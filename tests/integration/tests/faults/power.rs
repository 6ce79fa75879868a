//! The power of all servers is cut at once.

use crate::turns::{turn, wanted};
use berth_integration::ground::Setup;
use berth_integration::power::Recording;
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use std::time::Duration;

/// Promise: whenever the power of all servers is cut, and whatever of the unsynced writes survives it, the cluster comes
/// back with everything that was acknowledged.
#[test]
fn nothing_is_lost_by_power_cuts() {
    let _turn = turn();
    let length = Duration::from_secs(repetitions(5, 8));
    let mut recording = Recording::make(11, &Setup::shipped(), length);
    let mut random = Random::new(11);
    let mut revisions = 0;
    for number in 0..wanted("BERTH_CLUSTER_POWER_CUTS", repetitions(1, 24)) {
        let verdict = recording.cut(&mut random);
        revisions += verdict.revisions;
        let is_good = verdict.violations.is_empty() && verdict.revisions > 0;
        assert!(
            is_good,
            "cut {number}: {verdict}\nkept in {}",
            recording.keep().display()
        );
    }
    println!(
        "{} operations, {revisions} revisions checked after cuts",
        recording.operations()
    );
}

/// Negative control: without our own sync a cut loses what was acknowledged.
#[test]
fn cuts_without_the_barrier_are_found() {
    let _turn = turn();
    let recording = Recording::until_unflushed_allocation(12, &Setup::planted("no-barrier"));
    let verdict = recording.cut_at_the_end();
    println!("{verdict}");
    assert!(verdict.breaks("R3"), "the cut lost nothing");
}
