//! Clusters for scripts.

use berth_sim::plan::Plan;
use berth_sim::script::{Script, Went};
use berthd_allocator::sessions::Times;
use std::ops::Range;

/// The only member of a cluster of one.
pub const ALONE: u64 = 1;
/// How many addresses [`small`] has.
pub const ADDRESSES: usize = 6;

/// Two machines and ordinary pods. Nothing happens by itself.
pub fn quiet(members: u64) -> Plan {
    let mut plan = Plan::calm(members);
    plan.moment_ms = 20;
    let fleet = &mut plan.fleet;
    fleet.nodes = 2;
    fleet.static_pods = 0;
    // As long as a link may outlive its DEL.
    fleet.cooling_ms = 2_000;
    fleet.churn_per_ten_thousand = 0;
    fleet.admin_per_mille = 0;
    fleet.collect_per_mille = 0;
    plan
}

/// One member, and so few addresses that a script knows which one a pod gets.
pub fn small() -> Plan {
    let mut plan = quiet(1);
    plan.fleet.has_small_network = true;
    plan
}

/// Machines have agents, and static addresses fall silent with their sessions.
pub fn with_sessions(plan: Plan) -> Plan {
    Plan {
        moment_ms: 50,
        sessions: Some(Times::of_ttl(3_000)),
        ..plan
    }
}

/// Starts these pods at the same time, and waits for their addresses.
pub fn start_all(script: &mut Script, pods: Range<usize>, machine: usize) -> Went {
    for pod in pods.clone() {
        script.schedule(pod, machine);
    }
    for pod in pods {
        script.live(pod)?;
    }
    Ok(())
}
