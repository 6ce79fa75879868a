//! Data directories that are emptied or set back while the others go on.

use crate::turns::turn;
use berth_integration::ground::{Cut, Disturbed, Setup};
use berth_integration::nemesis::{Fault, assert_refused, copy_data, rejoin, roll_back, wipe};
use berth_integration::run::Run;
use berth_integration::script::{ANY_MEMBER, FOLLOWERS, LEADER, Script, read};
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::random::Random;
use std::process::ExitStatus;
use std::time::Duration;

/// The follower that loses data, and the other one.
const VICTIM: usize = FOLLOWERS[0];
const OTHER: usize = FOLLOWERS[1];

/// Promise: an emptied member, and one whose data is an old copy, are refused under their old id, say `--rejoin`, and then
/// join as new members; nothing is violated meanwhile.
#[test]
fn emptied_and_rolled_back_members_join_anew() {
    let _turn = turn();
    let mut run = Run::shipped(31);
    let mut random = Random::new(31);
    Fault::Wipe.strike(&mut run, &mut random);
    Fault::RollBack.strike(&mut run, &mut random);
    let ended = run.finish();
    println!("{}", ended.verdict);
    ended.assert_good();
}

/// The leader's only follower returns on a copy that lacks an ADD. Gives its exit status, or none if it is part of a quorum again.
fn roll_back_a_voter(script: &mut Script) -> Option<ExitStatus> {
    let copy = copy_data(script.ground.member(VICTIM));
    script.ground.member(OTHER).kill();
    script.add(&[LEADER], &script.sandbox());
    roll_back(script.ground.member(VICTIM), &copy);
    let mut ended = None;
    wait_for("the member's end, or a read that it confirms", || {
        ended = script.ground.member(VICTIM).ended_within(Duration::ZERO);
        ended.is_some() || script.try_call(&[LEADER], &read()).is_ok()
    });
    ended
}

/// Promise: a member that has lost what it acknowledged to its leader ends and says so, even if that ends the quorum.
#[test]
fn a_rolled_back_member_ends() {
    let mut script = Script::start(|_| Setup::shipped());
    let ended = roll_back_a_voter(&mut script);
    assert_refused(script.ground.member(VICTIM), ended, "rolled back");
}

/// Negative control: a member that does not mind what it has lost goes on under its old id.
#[test]
fn a_rolled_back_member_that_goes_on_is_found() {
    let mut script = Script::start(|_| Setup::planted("ignore-rollback"));
    assert_eq!(roll_back_a_voter(&mut script), None);
}

/// Only the leader and one follower have an ADD. The leader dies, and that follower comes back emptied, under its old id.
/// Says whether the two that are left serve within this time.
fn serve_with_an_emptied_voter(script: &mut Script, limit: Duration) -> bool {
    let behind = Disturbed::cut(script.ground.member(OTHER), &Cut::Alone);
    script.add(&[LEADER], &script.sandbox());
    // Its kernel would send on what the process has written, as its machine would not.
    let _silence = Disturbed::cut(script.ground.member(LEADER), &Cut::Alone);
    script.ground.member(LEADER).kill();
    wipe(script.ground.member(VICTIM));
    drop(behind);
    script.allow_elections();
    script.ground.member(VICTIM).start(&["--bootstrap"]);
    script.serves_within(&FOLLOWERS, limit)
}

/// If the emptied member could vote, there would be a leader by then.
const SEVERAL_ELECTIONS: Duration = Duration::from_secs(4);

/// Promise: an emptied member has no vote under its old id, even if without it there is no quorum.
#[test]
fn an_emptied_member_has_no_vote() {
    let mut script = Script::start(|_| Setup::shipped());
    assert!(!serve_with_an_emptied_voter(&mut script, SEVERAL_ELECTIONS));
    script.ground.member(LEADER).start(&[]);
    let emptied = script.ground.member(VICTIM);
    let ended = emptied.ended_within(PATIENCE);
    assert_refused(emptied, ended, "--rejoin");
    rejoin(emptied);
    script.add(&ANY_MEMBER, &script.sandbox());
    script.finish().assert_good();
}

/// Negative control: where any store may speak for a member, the two forget what was acknowledged.
#[test]
fn an_emptied_member_that_votes_is_found() {
    let mut script = Script::start(|_| Setup::planted("trust-any-store"));
    assert!(serve_with_an_emptied_voter(&mut script, PATIENCE));
    script.assert_breaks("R3");
}
