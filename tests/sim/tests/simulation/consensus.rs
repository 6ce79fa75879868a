//! Elections, commits and reads.

use crate::judge::finds;
use crate::plans::{ALONE, quiet};
use berth_domain::command::{Command, RegisterNode};
use berth_domain::id::{InstanceType, NodeIdentity, Zone};
use berth_raft::options::Mutant;
use berth_sim::make;
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berthd_replica::planted::Planted as Server;

/// Every message is compared with its sender's disk, so any election and commit will do.
fn elect_and_commit(script: &mut Script) -> Went {
    script.start(0, 0).map(drop)
}

/// Promise (R7): acknowledgements and votes leave only when they are durable.
#[test]
fn answers_wait_for_the_disk() {
    let bug = Bug::Replica(Mutant::SendBeforePersist);
    finds(quiet(3), bug, "R7", elect_and_commit);
}

/// Promise (R7): a batch counts as durable only after a sync.
#[test]
fn batches_are_synced() {
    let bug = Bug::Replica(Mutant::SkipSync);
    finds(quiet(3), bug, "R7", elect_and_commit);
}

/// Promise (R7): a vote is written.
#[test]
fn votes_are_written() {
    let bug = Bug::Replica(Mutant::ForgetVote);
    finds(quiet(3), bug, "R7", elect_and_commit);
}

/// Promise (R3): a leader commits nothing without a quorum.
#[test]
fn an_isolated_leader_commits_nothing() {
    let bug = Bug::Replica(Mutant::CommitAlone);
    finds(quiet(3), bug, "R3", |script| {
        let leader = script.leader()?;
        script.start(0, 0)?;
        script.isolate(leader);
        script.schedule(1, 0);
        script.wait(20)
    });
}

/// Promise (R7): a lone voter sends its learner nothing before its new term is durable.
#[test]
fn a_lone_voter_writes_its_term_first() {
    let bug = Bug::Replica(Mutant::LeadBeforePersist);
    finds(quiet(1), bug, "R7", |script| {
        let learner = script.add_learner()?;
        script.start(0, 0)?;
        script.catch_up(learner)?;
        script.restart(ALONE)
    });
}

/// Promise (R8): the commit index is never written before its entries.
#[test]
fn entries_are_written_before_their_commit() {
    let bug = Bug::Replica(Mutant::HardStateAhead);
    finds(quiet(3), bug, "R8", |script| {
        let follower = script.follower()?;
        script.start(0, 0)?;
        script.catch_up(follower)?;
        let before = script.status(follower).commit;
        script.schedule(1, 0);
        // The follower leaves the writing of this commit index to its next tick.
        script.until_status(follower, |status| status.commit > before)?;
        // That tick comes together with two entries, of which the second says that the first is committed.
        script.freeze(follower, 50);
        script.start(2, 0)?;
        script.start(3, 0)?;
        script.catch_up(follower)
    });
}

/// Promise (R9): a late answer to an earlier read does not let a deposed leader read (etcd #20418).
#[test]
fn an_old_answer_confirms_no_new_read() {
    let bug = Bug::Replica(Mutant::ReuseReadContext);
    finds(quiet(3), bug, "R9", |script| {
        let leader = script.leader()?;
        let follower = script.follower()?;
        script.hold_messages(follower, leader);
        script.read_replica(leader);
        script.wait(10)?;
        script.isolate(leader);
        script.freeze(leader, 10_000);
        script.await_successor(leader)?;
        script.freeze(leader, 1);
        script.read_replica(leader);
        script.wait(1)?;
        script.deliver_held();
        script.wait(10)
    });
}

/// Promise (R9): a read waits until its index is applied.
#[test]
fn a_read_waits_for_what_is_committed() {
    let mut plan = quiet(1);
    plan.replicas.write_moments_max = 0;
    plan.limits.journal.entries = 8;
    let bug = Bug::Replica(Mutant::ReadBeforeApplied);
    finds(plan, bug, "R9", |script| {
        // A replica puts off applying in each turn in which it has a new entry to write.
        for pod in 0..8 {
            script.schedule(pod, 0);
            script.read_replica(ALONE);
            script.wait(1)?;
        }
        Ok(())
    });
}

/// Promise (R9): a member that is behind answers no linearizable read.
#[test]
fn an_isolated_follower_answers_no_read() {
    let bug = Bug::Server(Server::StaleRead);
    finds(quiet(3), bug, "R9", |script| {
        let follower = script.follower()?;
        script.isolate(follower);
        let (sandbox, _) = script.start(0, 0)?;
        script.read(follower, sandbox);
        script.wait(20)
    });
}

/// Promise (A4): a deposed leader does not report a command as failed that its successor commits.
#[test]
fn a_command_in_flight_is_not_said_to_fail() {
    let bug = Bug::Server(Server::UnknownIsFailure);
    finds(quiet(3), bug, "A4", |script| {
        let leader = script.leader()?;
        script.propose(Command::RegisterNode(RegisterNode {
            name: make::node_name(2),
            identity: NodeIdentity::new("third").expect("a name"),
            zone: Zone::new("").expect("may be empty"),
            instance_type: InstanceType::new("").expect("may be empty"),
            eni_slots: 0,
            addresses_per_eni: 0,
            warm_target: 0,
            pool: None,
            joined: false,
        }));
        script.until_status(leader, |status| status.last_index > status.commit)?;
        script.deafen(leader);
        script.until_ledger("the node", |ledger| ledger.nodes().count() == 3)
    });
}
