//! Checks that a plan has enough zones, and that each zone with nodes has a vSwitch for pods.

use super::{Finding, Plan};
use crate::id::Zone;
use std::collections::BTreeSet;

/// The minimum number of zones that the cloud recommends. With only two, one zone's outage takes
/// down half of the cluster.
pub(super) const ZONES_MIN: usize = 3;

pub(super) fn findings(plan: &Plan) -> Vec<Finding> {
    // A plan without node vSwitches is already refused by another check.
    if plan.node_vswitches.is_empty() {
        return Vec::new();
    }
    let zones: BTreeSet<&Zone> = plan
        .node_vswitches
        .iter()
        .map(|vswitch| &vswitch.zone)
        .collect();
    let few = (zones.len() < ZONES_MIN).then_some(Finding::FewZones { zones: zones.len() });
    few.into_iter().chain(without_pods(plan)).collect()
}

fn without_pods(plan: &Plan) -> Vec<Finding> {
    if plan.pod_vswitches.is_empty() {
        return Vec::new();
    }
    let mut seen: BTreeSet<&Zone> = plan
        .pod_vswitches
        .iter()
        .map(|vswitch| &vswitch.zone)
        .collect();
    // Report each zone only once, with its first node vSwitch.
    let empty = plan
        .node_vswitches
        .iter()
        .filter(|vswitch| seen.insert(&vswitch.zone));
    empty
        .map(|vswitch| Finding::ZoneWithoutPods {
            zone: vswitch.zone.clone(),
            vswitch: vswitch.name.clone(),
        })
        .collect()
}
