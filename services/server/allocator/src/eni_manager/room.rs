//! Rejects an ADD early if the node's ENIs certainly have no capacity for it, before any vSwitch is
//! asked for an address.
//!
//! This counts only the node's current allocations. The ledger checks again, and also counts the
//! unused addresses on each ENI.

use super::choice::{Allocations, Plan};
use crate::eni_manager::work::Add;
use berth_domain::address::Family;
use berth_domain::choose::Families;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, Node, VSwitch};

/// Checks that the node's ENIs have capacity for one more pod interface. There is no limit if the
/// node is in no pool and its instance type is unknown.
pub(super) fn check(
    add: &Add,
    node: &Node,
    allocations: &Allocations,
    plan: &Plan,
) -> Result<(), Refusal> {
    let capacity = node.pod_capacity();
    if capacity == 0 && node.pool.is_none() {
        return Ok(());
    }
    let staying = || {
        allocations
            .values()
            .filter(|held| !is_replaced_by_add(add, held))
            .flat_map(|held| &held.addresses)
    };
    let used = |family| {
        let of_family = staying().filter(|address| Family::of_canonical(**address) == family);
        u32::try_from(of_family.count()).unwrap_or(u32::MAX)
    };
    let most = |vswitch: &VSwitch| Families::of(vswitch).iter().map(used).max().unwrap_or(0);
    let used = plan.candidates.iter().map(|vswitch| most(vswitch)).min();
    match used.filter(|used| *used >= capacity) {
        None => Ok(()),
        Some(used) => Err(Refusal::NodeFull {
            node: node.name.clone(),
            used,
            capacity,
        }),
    }
}

/// Returns true if this ADD would replace the allocation `held`, because that belongs to the same
/// attachment or to an earlier sandbox of the same pod.
fn is_replaced_by_add(add: &Add, held: &Allocation) -> bool {
    let uid = &add.request.pod.uid;
    *held.key == *add.key || (!uid.as_str().is_empty() && held.pod.uid == *uid)
}
