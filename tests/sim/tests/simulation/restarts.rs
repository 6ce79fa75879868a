//! What a member finds on its disk when it starts again.

use crate::judge::finds;
use crate::plans::{ALONE, quiet};
use berth_domain::command::{Command, CreateClaim, DeleteClaim};
use berth_domain::planted::Planted as Ledger;
use berth_domain::row::{AddressState, Policy};
use berth_raft::options::Mutant;
use berth_sim::make;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berthd_replica::planted::Planted as Server;

/// For a pod that no script starts.
fn create_claim(script: &Script) -> Command {
    Command::CreateClaim(CreateClaim {
        name: make::claim_name(99),
        vswitch: script.ledger().vswitches().next().expect("a vSwitch").id,
        addresses: Vec::new(),
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}

fn with_snapshots() -> Plan {
    let mut plan = quiet(1);
    plan.replicas.options.snapshot_every_entries = 1;
    plan
}

/// A claim comes and goes, so its creation could take effect again. Then the member restarts from a snapshot.
fn restart_after_a_claim(script: &mut Script, request_id: &str) -> Went {
    script.request(request_id, create_claim(script));
    script.until_ledger("the claim", |ledger| ledger.claims().next().is_some())?;
    let claim = script.ledger().claims().next().expect("it has come");
    let address = claim.addresses[0];
    script.propose(Command::DeleteClaim(DeleteClaim {
        claim: claim.id,
        override_holder: false,
        policy_fired: false,
    }));
    script.until_ledger("a free address", |ledger| {
        matches!(
            ledger.address_state(address),
            Some(AddressState::Free { .. })
        )
    })?;
    script.until_status(ALONE, |status| {
        status
            .snapshot
            .is_some_and(|meta| meta.index == status.applied)
    })?;
    script.restart(ALONE)
}

/// Promise (H1): a restart does not apply again what its snapshot has.
#[test]
fn a_snapshots_entries_are_not_applied_again() {
    let bug = Bug::Replica(Mutant::ApplyTwice);
    finds(with_snapshots(), bug, "H1", |script| {
        restart_after_a_claim(script, "")?;
        script.start(0, 0).map(drop)
    });
}

/// Promise (A4): a repeated request gets its first answer, also from a snapshot.
#[test]
fn a_snapshot_keeps_the_answers_of_requests() {
    let bug = Bug::Ledger(Ledger::SnapshotWithoutRequests);
    finds(with_snapshots(), bug, "A4", |script| {
        restart_after_a_claim(script, "once")?;
        script.request("once", create_claim(script));
        script.wait(30)
    });
}

/// Promise (H1): a snapshot waits for the history that it covers.
#[test]
fn a_snapshot_waits_for_the_history() {
    let bug = Bug::Server(Server::SnapshotBeforeHistory);
    finds(with_snapshots(), bug, "H1", |script| {
        script.stall_history(ALONE);
        script.start(0, 0)?;
        script.wait(100)?;
        script.restart(ALONE)
    });
}

/// Promise (H3): a restart replays the committed entries behind its snapshot.
#[test]
fn a_restart_replays_the_log() {
    let bug = Bug::Replica(Mutant::ForgetReplay);
    finds(quiet(1), bug, "H3", |script| {
        script.start(0, 0)?;
        script.restart(ALONE)?;
        script.start(1, 0).map(drop)
    });
}

/// Promise (R3): a new leader's entries replace the old ones on the disk (Qdrant #1329).
#[test]
fn a_conflicting_suffix_is_replaced() {
    let bug = Bug::Replica(Mutant::KeepSuffix);
    finds(quiet(3), bug, "R3", |script| {
        let old = script.leader()?;
        script.start(0, 0)?;
        script.isolate(old);
        script.schedule(1, 0);
        script.until_status(old, |status| status.persisted_index > status.commit)?;
        script.reaches_only(0, None);
        script.await_successor(old)?;
        script.start(2, 1)?;
        script.reconnect();
        script.catch_up(old)?;
        // This entry takes the commit index to the disk.
        script.start(3, 1)?;
        script.catch_up(old)?;
        script.restart(old)?;
        script.wait(10)
    });
}
