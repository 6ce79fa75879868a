//! Models the ConfigMap in which the operator's shell publishes the servers' data for berthctl.

use std::cmp::Reverse;

use berth_disks::published::Location;
use berth_operator_planner::{Facts, Inventory};

use crate::world::World;

pub fn update(world: &mut World, facts: &Facts) {
    let inventory = Inventory::of(facts);
    let berth = &mut world.etcd.berth;
    let undecided = inventory.undecided().into_iter();
    berth.undecided = undecided.map(|(id, _)| id).collect();
    berth.folders.clear();
    for data in inventory.data.iter().filter(|data| !data.folder.is_empty()) {
        let is_other_ledger = inventory.other_ledger(data).is_some();
        if facts.leader.is_none() || data.server.is_none() || is_other_ledger {
            berth.folders.push(Location {
                node: data.node.to_owned(),
                path: data.folder.to_owned(),
                summary: data.summary.cloned(),
                is_other_ledger,
            });
        }
    }
    berth.folders.sort_by_key(|folder| {
        let changed_wall_ms = folder.summary.as_ref().map(|data| data.changed_wall_ms);
        Reverse((folder.is_other_ledger, changed_wall_ms))
    });
}
