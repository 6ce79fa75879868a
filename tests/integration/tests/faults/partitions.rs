//! Packets that do not arrive: in both directions, in one, between servers alone, now and then.

use crate::turns::{spread, turn, wanted};
use berth_integration::ground::{Cut, Disturbed, Setup};
use berth_integration::nemesis::Fault;
use berth_integration::record::Call;
use berth_integration::run::Run;
use berth_integration::script::{FOLLOWERS, LEADER, Script, add, read};
use berth_testkit::random::Random;
use berth_testkit::repetitions;

const CUTS: [Fault; 7] = [
    Fault::CutLeaderFromPeers,
    Fault::CutLeader,
    Fault::CutFollower,
    Fault::DeafLeader,
    Fault::DeafFollower,
    Fault::CutOneLink,
    Fault::CutEverybody,
];

/// Promise: whoever cannot talk to whom, nothing is violated, and whoever has a quorum serves.
#[test]
fn partitions_violate_nothing() {
    let _turn = turn();
    let mut run = Run::shipped(3);
    let mut random = Random::new(3);
    let mut served = Vec::new();
    let count = wanted("BERTH_CUTS", repetitions(7, 21));
    for fault in CUTS.iter().cycle().take(count) {
        let struck = fault.strike(&mut run, &mut random);
        served.push(struck.served_after);
    }
    let ended = run.finish();
    println!(
        "{}\npartition to the next ADD: {}",
        ended.verdict,
        spread(served)
    );
    ended.assert_good();
}

/// Only the leader lacks the safeguard, so that no election before or after its term can go wrong.
fn with_planted_leader(switch: &str) -> Script {
    Script::start(|number| {
        if number == LEADER {
            Setup::planted(switch)
        } else {
            Setup::shipped()
        }
    })
}

/// The leader is cut off. After the others have elected one of them and served an ADD, it serves this call.
fn call_the_deposed_leader(script: &mut Script, cut: &Cut, call: &Call) {
    let _cut = Disturbed::cut(script.ground.member(LEADER), cut);
    script.allow_elections();
    script.add(&FOLLOWERS, &script.sandbox());
    script.call(&[LEADER], call);
    script.ground.member(LEADER).kill();
}

fn commit_alone(cut: &Cut) {
    let mut script = with_planted_leader("commit-alone");
    let call = add(&script.sandbox());
    call_the_deposed_leader(&mut script, cut, &call);
    script.assert_breaks("R3");
}

/// Negative control: a leader that commits alone loses what it acknowledged, cut off from its peers in both directions.
#[test]
fn a_leader_that_commits_alone_is_found() {
    commit_alone(&Cut::Peers);
}

/// Negative control: the same if it only hears nobody.
#[test]
fn a_deaf_leader_that_commits_alone_is_found() {
    commit_alone(&Cut::DeafTo(FOLLOWERS.to_vec()));
}

/// Negative control: a leader that answers reads without asking its peers gives stale answers while another leads already.
#[test]
fn a_leader_that_reads_alone_is_found() {
    let mut script = with_planted_leader("read-alone");
    call_the_deposed_leader(&mut script, &Cut::Peers, &read());
    script.assert_breaks("R9 a read");
}

/// Promise: lost packets make calls slow and repeated, and no call has two effects.
#[test]
fn lost_packets_violate_nothing() {
    let _turn = turn();
    let run = Run::shipped(6);
    let all = run.ground.members.iter();
    let loss: Vec<_> = all
        .map(|member| Disturbed::cut(member, &Cut::Loss(12)))
        .collect();
    let enough = run.load.recorder().count() + 600;
    run.ground.until("calls over a bad network", || {
        run.load.recorder().count() >= enough
    });
    drop(loss);
    run.await_service();
    let ended = run.finish();
    println!("{}", ended.verdict);
    ended.assert_good();
}

/// Negative control: without knowing repeats again, a repeated ADD has two effects.
#[test]
fn forgotten_repeats_are_found() {
    let script = Script::start(|_| Setup::planted("forget-repeats"));
    let sandbox = script.sandbox();
    script.add(&[LEADER], &sandbox);
    // As a client does if the answer is lost.
    script.add(&[LEADER], &sandbox);
    script.assert_breaks("A4");
}
