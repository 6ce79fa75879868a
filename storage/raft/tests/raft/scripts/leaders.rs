//! Leaders that hand over, and leaders that were away.

use super::hand::Hand;
use berth_raft::options::Mutant;
use berth_raft::replica::input::Input;
use berth_raft::replica::output::TransferRefused;

#[test]
fn a_hand_over_is_answered_either_way() {
    // Promise: a transfer ends with the new leader or with a reason, and never blocks proposals for longer than that.
    let mut hand = Hand::of(&[1, 2, 3], None);
    hand.elect(1, &[]);
    let transfer = |id, to| Input::Transfer { id, to };
    hand.input(2, transfer(1, None));
    hand.input(1, transfer(2, Some(3)));
    hand.pass(25, |letter| letter.from == 3 || letter.to == 3);
    let refused = Err(TransferRefused::NotLeader);
    assert_eq!(hand.members[&2].transfers[&1], refused);
    let late = Err(TransferRefused::TimedOut(3));
    assert_eq!(hand.members[&1].transfers[&2], late);
    hand.propose(1);
    hand.settle(|letter| letter.to == 3);
    assert_eq!(hand.count(1), 1);
    hand.input(1, transfer(3, None));
    hand.settle(|_| false);
    assert_eq!(hand.members[&1].transfers[&3], Ok(2));
    assert_eq!(hand.leader(), Some(2));
}

/// A leader that comes back from a pause longer than an election timeout.
fn after_a_pause(mutant: Option<Mutant>) -> Hand {
    let mut hand = Hand::of(&[1, 2, 3], mutant);
    hand.elect(1, &[]);
    hand.input(1, Input::Paused);
    hand
}

#[test]
fn a_leader_that_was_away_serves_nothing_before_it_has_asked() {
    // Promise: after a pause a leader is not ready until a fresh round proves it; it asks by itself.
    let mut hand = after_a_pause(None);
    let role = hand.members[&1].role;
    assert!(role.leads() && !role.ready);
    hand.settle(|_| false);
    assert!(hand.members[&1].role.ready);
    let hand = after_a_pause(Some(Mutant::ServeAfterPause));
    assert!(hand.members[&1].role.ready, "it would just go on");
}
