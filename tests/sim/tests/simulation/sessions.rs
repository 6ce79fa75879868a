//! Sessions of node agents under leaders that stand still for long, and machines that reach only those.

use crate::judge::seed_holds;
use berth_sim::plan::Plan;
use berth_testkit_core::repetitions;
use berthd_allocator::sessions::Times;

/// Sessions end while their leader is stopped: the lifetime is short and stops are long.
fn plan() -> Plan {
    let mut plan = Plan::calm(3);
    plan.moments = 2_500;
    plan.moment_ms = 50;
    plan.sessions = Some(Times::of_ttl(3_000));
    plan.replicas.options.election_ticks = 4;
    plan.replicas.freeze_per_mille = 8;
    plan.replicas.freeze_moments_max = 500;
    plan.fleet.pods = 6;
    plan.fleet.static_pods = 6;
    plan
}

/// Promise (A10): no agent is told that its session lives when it has ended, and no address has two live holders.
/// Its negative control is in `races::r4_deposed_leader`.
#[test]
fn a_deposed_leader_keeps_nobody_alive() {
    for seed in 1..=repetitions(1, 12) {
        seed_holds(seed, &plan());
    }
}
