//! A Deployment's pods that share the slots of a claim template, while everything goes wrong.

use crate::judge::seed_holds;
use berth_sim::plan::Plan;
use berth_testkit_core::repetitions;

/// Promise (A1, A3): the slots go from pod to pod of their workload and to nobody else, and never to two at once, whatever happens to
/// replicas, nodes and messages.
#[test]
fn slots_go_from_pod_to_pod() {
    let mut slots = 0;
    for seed in 1..=4 {
        let mut plan = Plan::drawn(seed);
        (plan.disaster, plan.cloud) = (None, None);
        plan.moments = 600;
        plan.lag.has_facts = true;
        plan.fleet.pods = 8;
        plan.fleet.static_pods = 2;
        plan.fleet.shared_pods = 4;
        slots += seed_holds(seed, &plan).slots;
        if seed >= repetitions(2, 4) && slots > 10 {
            break;
        }
    }
    assert!(slots > 10, "{slots} pods had a slot");
}
