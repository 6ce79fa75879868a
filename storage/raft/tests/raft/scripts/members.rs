//! Who takes part, who votes, and who is who.

use super::hand::Hand;
use berth_raft::options::Mutant;
use berth_raft::replica::input::Change;
use berth_raft::replica::output::ChangeRefused;
use berth_raft::start::Start;

/// Several election timeouts.
const TICKS: usize = 60;

fn remove(member: u64) -> Change {
    let forced = false;
    Change::Remove { member, forced }
}

/// Three members, led by 1.
fn cluster(mutant: Option<Mutant>) -> Hand {
    let mut hand = Hand::of(&[1, 2, 3], mutant);
    hand.elect(1, &[]);
    hand
}

/// Leader 1 commits its own removal, unchecked as raft-rs takes it; who leads in the end.
fn leader_removes_itself(mutant: Option<Mutant>) -> (Hand, Option<u64>) {
    let mut hand = cluster(mutant);
    assert!(hand.node_mut(1).replica.propose_unchecked_removal(1));
    hand.work_of(1);
    hand.pass(TICKS, |_| false);
    let leader = hand.leader();
    (hand, leader)
}

#[test]
fn a_removed_leader_stops_and_the_others_go_on() {
    // Promise (V2): a leader whose removal is applied stops at once, and the rest elects a leader and commits.
    let (mut hand, leader) = leader_removes_itself(None);
    assert_eq!(hand.members[&1].stopped.as_deref(), Some("removed"));
    let leader = leader.expect("the others go on");
    hand.propose(leader);
    hand.pass(5, |_| false);
    assert_eq!((hand.count(2), hand.count(3)), (1, 1));
    let (_, leader) = leader_removes_itself(Some(Mutant::KeepLeadingWhenRemoved));
    assert!(
        leader.is_none_or(|leader| leader == 1),
        "it would be seen to stay"
    );
}

#[test]
fn a_leader_hands_over_before_it_is_removed() {
    // Promise: asked to remove itself, a leader hands over and says so; the new leader removes it without a gap.
    let mut hand = cluster(None);
    let asked = hand.change(1, remove(1));
    hand.settle(|_| false);
    let refused = Err(ChangeRefused::HandingOver);
    assert_eq!(hand.members[&1].changes[&asked], refused);
    let leader = hand.leader().expect("without a tick");
    assert_ne!(leader, 1);
    let asked = hand.change(leader, remove(1));
    hand.pass(5, |_| false);
    let made = hand.members[&leader].changes[&asked].clone();
    assert!(!made.expect("it is made").voters.contains(&1));
    assert_eq!(hand.members[&1].stopped.as_deref(), Some("removed"));
}

/// Two changes in one turn: what became of each, and whether the second was made.
fn two_at_once(mutant: Option<Mutant>) -> (bool, Result<(), ChangeRefused>, Vec<u64>) {
    let mut hand = cluster(mutant);
    let first = hand.change(1, Change::AddLearner { member: 8 });
    let second = hand.change(1, Change::AddLearner { member: 9 });
    hand.settle(|_| false);
    let answers = &hand.members[&1].changes;
    let second = answers[&second].clone().map(drop);
    (answers[&first].is_ok(), second, hand.membership(1).learners)
}

#[test]
fn a_second_change_is_refused_and_never_reported_as_made() {
    // Promise (V3): of two changes at once one is made and the other refused; nobody is told of a change that is not there.
    let refused = Err(ChangeRefused::Pending);
    assert_eq!(two_at_once(None), (true, refused, vec![8]));
    let (_, second, learners) = two_at_once(Some(Mutant::CompleteChangeOnPropose));
    assert!(
        second.is_ok() && !learners.contains(&9),
        "raft-rs's Ok would be taken for the change itself"
    );
}

#[test]
fn a_newcomer_is_promoted_only_when_it_has_caught_up() {
    // Promise: a learner that nobody has heard of gets no vote; with a snapshot it replaces a voter, which stops.
    let mut hand = cluster(None);
    hand.propose(1);
    hand.change(1, Change::AddLearner { member: 4 });
    hand.settle(|_| false);
    let promote = Change::Promote {
        member: 4,
        replaces: Some(3),
    };
    let early = hand.change(1, promote.clone());
    let refused = hand.members[&1].changes[&early].clone();
    assert!(matches!(
        refused,
        Err(ChangeRefused::NotCaughtUp { member: 4, .. })
    ));
    hand.start(4, &Start::Join, None);
    // What it was offered before it began has to fail first.
    hand.pass(2 * TICKS, |_| false);
    assert!(hand.count(4) == 1 && hand.members[&4].fetches > 0);
    hand.change(1, promote);
    hand.pass(20, |_| false);
    let now = hand.membership(1);
    assert_eq!((now.voters, now.voters_outgoing), (vec![1, 2, 4], vec![]));
    assert_eq!(hand.members[&3].stopped.as_deref(), Some("removed"));
}

#[test]
fn a_removal_that_would_endanger_the_quorum_is_refused() {
    // Promise: a live voter is not removed while the rest could not make a quorum; the one that is down is.
    let mut hand = cluster(None);
    hand.pass(20, |letter| letter.from == 3 || letter.to == 3);
    let live = hand.change(1, remove(2));
    let down = hand.change(1, remove(3));
    hand.settle(|letter| letter.to == 3);
    let (alive, needed) = (1, 2);
    let refused = Err(ChangeRefused::QuorumAtRisk { alive, needed });
    assert_eq!(hand.members[&1].changes[&live], refused);
    assert!(hand.members[&1].changes[&down].is_ok());
}

/// 1 and 3 acknowledge five entries; 3 loses its disk and begins anew under its id, and 1 is away. Whether the one that
/// forgot and the one that missed it all go on without 1.
fn forgetters_lead(mutant: Option<Mutant>) -> bool {
    let mut hand = cluster(mutant);
    hand.register(&[1, 2, 3]);
    for _ in 0..5 {
        hand.propose(1);
        hand.settle(|letter| letter.to == 2);
    }
    assert_eq!((hand.count(1), hand.count(2)), (5, 0));
    let members = vec![1, 2, 3];
    hand.wipe(3, &Start::Bootstrap { members }, mutant);
    hand.register(&[1, 2, 3]);
    hand.pass(TICKS, |letter| letter.from == 1 || letter.to == 1);
    let leads = |member: u64| hand.members[&member].role.leads();
    let forgotten = leads(2) || leads(3);
    if !forgotten {
        hand.pass(TICKS, |_| false);
        assert_eq!(
            (hand.count(1), hand.count(2)),
            (5, 5),
            "1 brings all of it back"
        );
    }
    forgotten
}

#[test]
fn a_wiped_member_cannot_vote_under_its_old_id() {
    // Promise: a member whose disk was lost counts for nothing under its old id; acknowledged entries survive.
    assert!(!forgetters_lead(None));
    assert!(
        forgetters_lead(Some(Mutant::TrustAnyStore)),
        "a wiped member that is believed would lose acknowledged entries"
    );
}

#[test]
fn an_emptied_voter_that_joins_again_stops_itself() {
    // Promise: even where its store was never registered, a wiped voter that joins under its old id refuses to go on.
    let mut hand = cluster(None);
    hand.propose(1);
    hand.settle(|_| false);
    // The new leader does not know what 3 had.
    hand.change(1, remove(1));
    hand.settle(|letter| letter.to == 3);
    assert_eq!(hand.leader(), Some(2));
    hand.wipe(3, &Start::Join, None);
    hand.pass(TICKS, |_| false);
    let why = hand.members[&3].stopped.clone().expect("it stops");
    assert!(why.contains("is already a voter"), "{why}");
}

/// Member 3 has forgotten three entries that it acknowledged to the present leader; why it stopped.
fn rolled_back(mutant: Option<Mutant>) -> Option<String> {
    let mut hand = cluster(mutant);
    for _ in 0..3 {
        hand.propose(1);
        hand.settle(|_| false);
    }
    let members = vec![1, 2, 3];
    hand.wipe(3, &Start::Bootstrap { members }, mutant);
    hand.pass(5, |_| false);
    hand.members[&3].stopped.clone()
}

#[test]
fn a_rolled_back_disk_stops_its_member() {
    // Promise: a member that has forgotten what it acknowledged to the present leader stops and says so.
    let why = rolled_back(None).expect("it stops");
    assert!(why.contains("rolled back"), "{why}");
    assert_eq!(rolled_back(Some(Mutant::IgnoreRollback)), None);
}
