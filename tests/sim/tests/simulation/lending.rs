//! Ordinary pods that start while no leader answers, on addresses that the ledger lent to their node's agent.

use crate::judge::{finds, seed_holds};
use crate::plans::{ADDRESSES, small, with_sessions};
use berth_domain::planted::Planted as Ledger;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_testkit_core::repetitions;
use berthd_allocator::sessions::Times;

/// Members stand still so often and so long that there is no quorum for a good part of the run.
fn plan() -> Plan {
    let mut plan = Plan::calm(3);
    plan.moments = 1_500;
    plan.moment_ms = 50;
    plan.sessions = Some(Times::of_ttl(3_000));
    plan.replicas.options.election_ticks = 4;
    plan.replicas.freeze_per_mille = 12;
    plan.replicas.freeze_moments_max = 500;
    plan.fleet.pods = 10;
    plan.fleet.static_pods = 0;
    plan.fleet.warm_target = 3;
    plan.fleet.churn_per_ten_thousand = 200;
    plan
}

/// Promise (A1): no address has two live sandboxes, neither without a quorum nor afterwards.
#[test]
fn lending_holds_while_members_freeze() {
    for seed in 1..=repetitions(1, 12) {
        seed_holds(seed, &plan());
    }
}

/// Promise (A1): a pod starts without a leader, and the ledger gives its address to nobody else.
#[test]
fn what_is_lent_is_given_by_one_only() {
    let mut plan = with_sessions(small());
    plan.fleet.warm_target = 2;
    let bug = Bug::Ledger(Ledger::LendingIgnored);
    // The bug takes the route away a few moments before it gives the address out, and routes may be judged in between.
    finds(plan, bug, "A1 or N1", |script| {
        // Several renewals, which bring the agents their addresses.
        script.wait(100)?;
        script.reaches_only(0, None);
        // The agent notices that it is alone.
        script.wait(150)?;
        script.start(0, 0)?;
        let others = 1..=ADDRESSES;
        others.clone().for_each(|pod| script.schedule(pod, 1));
        script.wait(200)?;
        others.for_each(|pod| script.delete(pod));
        Ok(())
    });
}
