//! `kill -9`: of the leader, of a follower, of all at once.

use crate::turns::{spread, turn, wanted};
use berth_integration::ground::{Disturbed, Setup};
use berth_integration::nemesis::Fault;
use berth_integration::run::Run;
use berth_integration::script::{ANY_MEMBER, FOLLOWERS, LEADER, Script};
use berth_testkit::polling::PATIENCE;
use berth_testkit::process::Signal;
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use std::thread;
use std::time::{Duration, Instant};

const KILLS: [Fault; 4] = [
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::KillLeader,
    Fault::KillAll,
];

/// Promise: whatever is killed whenever, nothing acknowledged is lost and nothing else is violated.
#[test]
fn nothing_is_lost_by_kills() {
    let _turn = turn();
    let mut run = Run::shipped(1);
    let mut random = Random::new(1);
    let mut leader_kills = Vec::new();
    let begun = Instant::now();
    let count = wanted("BERTH_KILLS", repetitions(4, 24));
    for fault in KILLS.into_iter().cycle().take(count) {
        let struck = fault.strike(&mut run, &mut random);
        if fault == Fault::KillLeader {
            leader_kills.push(struck.served_after);
        }
        thread::sleep(Duration::from_millis(random.below(200)));
    }
    let took = begun.elapsed();
    let ended = run.finish();
    println!("{}", ended.verdict);
    println!(
        "kills took {took:.1?}; kill -9 of the leader to the next ADD: {}",
        spread(leader_kills)
    );
    ended.assert_good();
}

/// The followers' writes are held while an ADD is tried for this long. Then all are killed, and only the followers come back.
/// Says whether the ADD was served.
fn kill_while_writing(script: &mut Script, limit: Duration) -> bool {
    // With a fast disk the raft thread itself writes, and holding any earlier write would keep the ADD from it.
    let slow = FOLLOWERS.map(|number| {
        Disturbed::slow_barrier(script.ground.member(number), Duration::from_millis(300))
    });
    script.await_applied(script.add(&ANY_MEMBER, &script.sandbox()));
    drop(slow);
    let held = FOLLOWERS.map(|number| Disturbed::held_writes(script.ground.member(number)));
    let is_served = script.serves_within(&[LEADER], limit);
    for member in &script.ground.members {
        member.signal(Signal::KILL);
    }
    drop(held);
    for member in &mut script.ground.members {
        member.kill();
    }
    script.allow_elections();
    for number in FOLLOWERS {
        script.ground.member(number).start(&[]);
    }
    script.add(&FOLLOWERS, &script.sandbox());
    is_served
}

/// Promise: what is acknowledged is written by then, so that no kill can lose it, however slow the disks.
#[test]
fn nothing_is_acknowledged_before_it_is_written() {
    let mut script = Script::start(|_| Setup::shipped());
    let is_served = kill_while_writing(&mut script, Duration::from_secs(1));
    assert!(!is_served, "no follower had written it");
    script.ground.member(LEADER).start(&[]);
    script.finish().assert_good();
}

/// Negative control: followers that acknowledge before they have written lose what was acknowledged.
#[test]
fn early_acknowledgements_are_found() {
    let mut script = Script::start(|_| Setup::planted("acknowledge-early"));
    assert!(kill_while_writing(&mut script, PATIENCE));
    script.assert_breaks("R3");
}
