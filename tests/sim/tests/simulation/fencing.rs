//! Static addresses whose old pods still run: the agent's veto, and fencing by the overlay.

use crate::judge::{finds, holds};
use crate::plans::{quiet, with_sessions};
use berth_domain::Ledger;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_sim::script::Outage;
use berthd_replica::planted::Planted;

const FIXED: usize = 0;

fn plan(members: u64) -> Plan {
    let mut plan = with_sessions(quiet(members));
    plan.has_overlay = true;
    plan.fleet.nodes = 3;
    plan.fleet.static_pods = 1;
    plan
}

fn has_fence(ledger: &Ledger) -> bool {
    ledger.nodes().any(|node| !node.fences.binds.is_empty())
}

fn has_overlay(ledger: &Ledger) -> bool {
    ledger
        .nodes()
        .all(|node| node.endpoint.is_some() && !node.fences.tunnelled.is_empty())
}

/// Promise: when a Node is deleted under its living agent, its pod's address moves only after that agent has blocked it.
#[test]
fn a_living_agent_has_a_veto() {
    finds(
        plan(1),
        Bug::Server(Planted::AgentOverruled),
        "A2",
        |script| {
            let (_, address) = script.start(FIXED, 0)?;
            script.delete_node(0);
            assert_eq!(script.start(FIXED, 1)?.1, address);
            Ok(())
        },
    );
}

/// Promise: a frozen machine's deleted or tainted Node frees no address while a fence is unconfirmed, and the confirmation still moves it.
#[test]
fn a_living_kernel_has_a_veto() {
    for outage in [Outage::FrozenAndDeleted, Outage::FrozenAndTainted] {
        finds(
            plan(1),
            Bug::Server(Planted::HungNodeBelieved),
            "A2",
            |script| {
                let (_, address) = script.start(FIXED, 0)?;
                script.until_ledger("the overlay", has_overlay)?;
                script.wait(20)?;
                script.stall_streams(2, true);
                script.fail(0, outage, 1_000_000);
                script.schedule(FIXED, 1);
                script.until_ledger("the session's end", |ledger| {
                    ledger
                        .nodes()
                        .any(|node| ledger.open_session(node.id).is_none())
                })?;
                script.wait(100)?;
                script.stall_streams(2, false);
                assert_eq!(script.live(FIXED)?.1, address);
                Ok(())
            },
        );
    }
}

/// Promise: a cut-off machine's address moves only when every other machine drops its packets. The fence ends after the machine's return.
#[test]
fn every_machine_confirms_the_fence() {
    finds(
        plan(1),
        Bug::Server(Planted::FenceUnconfirmed),
        "A2",
        |script| {
            let (_, address) = script.start(FIXED, 0)?;
            script.until_ledger("the overlay", has_overlay)?;
            script.wait(20)?;
            script.stall_streams(2, true);
            script.fail(0, Outage::CutOff, 10_000);
            script.schedule(FIXED, 1);
            script.until_ledger("the fence", has_fence)?;
            script.wait(100)?;
            script.stall_streams(2, false);
            assert_eq!(script.live(FIXED)?.1, address);
            script.fail(0, Outage::CutOff, 0);
            script.until_ledger("the fence's end", |ledger| !has_fence(ledger))
        },
    );
}

/// Promise: an address also moves if the leader dies together with its machine.
#[test]
fn a_new_leader_fences_a_machine_that_it_never_heard() {
    holds(&plan(3), |script| {
        let (_, address) = script.start(FIXED, 0)?;
        script.until_ledger("the overlay", has_overlay)?;
        let leader = script.leader()?;
        script.fail(0, Outage::CutOff, 10_000);
        script.isolate(leader);
        assert_eq!(script.start(FIXED, 1)?.1, address);
        Ok(())
    });
}

/// Promise: an address leaves a machine that hangs, or whose address or name a replacement has, and the fence ends afterwards.
#[test]
fn an_address_leaves_a_hung_or_replaced_machine() {
    for outage in [
        Outage::KubeletHangs,
        Outage::Frozen,
        Outage::AddressTakenBy(1),
        Outage::NameTaken,
    ] {
        holds(&plan(1), |script| {
            let (_, address) = script.start(FIXED, 0)?;
            script.until_ledger("the overlay", has_overlay)?;
            script.fail(0, outage, 1_000_000);
            assert_eq!(script.start(FIXED, 1)?.1, address);
            script.fail(0, Outage::CutOff, 0);
            script.until_ledger("the fence's end", |ledger| !has_fence(ledger))
        });
    }
}

/// Promise: a second frozen machine, which would still hear the old pod, stops the move.
#[test]
fn only_the_holders_machine_may_answer_probes() {
    let mut plan = plan(1);
    plan.fleet.nodes = 5;
    finds(plan, Bug::Server(Planted::ProbesIgnored), "A2", |script| {
        let (_, address) = script.start(FIXED, 0)?;
        script.until_ledger("the overlay", has_overlay)?;
        script.wait(20)?;
        script.fail(0, Outage::Frozen, 1_000_000);
        script.fail(2, Outage::Frozen, 600);
        assert_eq!(script.start(FIXED, 1)?.1, address);
        Ok(())
    });
}
