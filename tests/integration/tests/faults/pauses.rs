//! Servers that are stopped for longer than an election and go on as if nothing had been.

use crate::turns::{spread, turn};
use berth_integration::ground::{Cut, Disturbed, Setup};
use berth_integration::nemesis::Fault;
use berth_integration::run::Run;
use berth_integration::script::{FOLLOWERS, LEADER, Script, read};
use berth_testkit::process::Signal;
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use std::thread;
use std::time::Duration;

const PAUSES: [Fault; 3] = [
    Fault::PauseLeader,
    Fault::PauseFollower,
    Fault::SuspendLeader,
];

/// Promise: a leader that was stopped serves nothing of what it believed before.
#[test]
fn pauses_violate_nothing() {
    let _turn = turn();
    let mut run = Run::shipped(51);
    let mut random = Random::new(51);
    let pauses = PAUSES.iter().cycle().take(repetitions(3, 9));
    let served = pauses
        .map(|fault| fault.strike(&mut run, &mut random).served_after)
        .collect();
    let ended = run.finish();
    println!(
        "{}\npause to the next ADD: {}",
        ended.verdict,
        spread(served)
    );
    ended.assert_good();
}

/// Negative control: a leader that neither notices its pause nor asks its peers gives a stale answer when it goes on.
#[test]
fn a_paused_leader_that_reads_alone_is_found() {
    // A pause counts as two ticks, so it leads for at least eight more.
    let tick = Duration::from_secs(1);
    let mut script = Script::with_leader_tick(tick, |_| Setup::planted("read-alone-after-pause"));
    script.ground.member(LEADER).signal(Signal::STOP);
    let deaf = Disturbed::cut(script.ground.member(LEADER), &Cut::Peers);
    script.allow_elections();
    // The shipped server would notice a pause of this length.
    thread::sleep(tick * 10);
    script.add(&FOLLOWERS, &script.sandbox());
    script.ground.member(LEADER).signal(Signal::CONT);
    script.call(&[LEADER], &read());
    script.ground.member(LEADER).kill();
    drop(deaf);
    script.assert_breaks("R9 a read");
}
