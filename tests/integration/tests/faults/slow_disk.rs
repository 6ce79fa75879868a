//! A leader whose disk has become slow while those of the others are quick.

use berth_integration::ground::{Disturbed, Setup};
use berth_integration::script::{ANY_MEMBER, LEADER, Script};
use berth_testkit::polling::{PATIENCE, wait_within};
use std::time::Duration;

/// Each sync of the leader takes so much longer.
const SYNC: Duration = Duration::from_millis(150);
/// How long the negative control is watched. A leader hands over once its average has been slow for three seconds.
const KEEPS_LEADING_FOR: Duration = Duration::from_secs(9);

/// Whether another member takes over within this time, while the leader writes to its slow disk.
fn hands_over(script: &mut Script, limit: Duration) -> bool {
    script.allow_hand_overs();
    let _slow = Disturbed::slow_barrier(script.ground.member(LEADER), SYNC);
    let moved = wait_within(limit, || {
        // The average needs about ten slow syncs.
        for _ in 0..5 {
            script.write();
        }
        script.ground.is_led_by_other_than(LEADER)
    });
    moved.is_ok()
}

/// Promise: a leader whose disk has become slow hands over by itself to a member whose disk has not, and nothing is lost by it.
#[test]
fn a_leader_with_a_slow_disk_hands_over() {
    let mut script = Script::start(|_| Setup::shipped());
    assert!(hands_over(&mut script, PATIENCE), "it leads on");
    let said = script.ground.member(LEADER).said();
    assert!(
        said.contains("this leader's disk is slow; transferring leadership"),
        "another leads, but not because of that"
    );
    script.await_applied(script.add(&ANY_MEMBER, &script.sandbox()));
    script.finish().assert_good();
}

/// Negative control: one that does not look at its disk leads on, and the same look shows it.
#[test]
fn a_leader_that_bears_its_slow_disk_is_found() {
    let mut script = Script::start(|_| Setup::planted("bear-slow-disk"));
    assert!(!hands_over(&mut script, KEEPS_LEADING_FOR));
}
