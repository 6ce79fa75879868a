//! The invariant for node pools (E3).

use super::{Violation, violation};
use crate::ledger::Ledger;
use crate::row::{AddressState, Node, NodePool, UNKNOWN_PARAMETERS};

/// Checks that each node in a pool has a vSwitch in its zone, and uses only addresses that are on
/// its ENIs (invariant E3).
pub(super) fn pool_nodes_use_only_enis(ledger: &Ledger) -> Result<(), Violation> {
    for pool in ledger.node_pools() {
        if pool.idle.min > pool.idle.max {
            let what = format!(
                "node pool {} has a minIdle greater than its maxIdle",
                pool.name
            );
            return violation("E3", what);
        }
    }
    for node in ledger.nodes() {
        let Some(pool) = ledger.pool_of(node) else {
            continue;
        };
        in_its_zone(ledger, node, pool)?;
        on_its_enis(ledger, node)?;
    }
    Ok(())
}

fn in_its_zone(ledger: &Ledger, node: &Node, pool: &NodePool) -> Result<(), Violation> {
    let rows = pool.vswitches.iter().filter_map(|id| ledger.vswitch(*id));
    if rows.clone().any(|row| row.zone == node.zone) {
        Ok(())
    } else {
        violation(
            "E3",
            format!(
                "pool {} has no vSwitch in the zone of node {}",
                pool.name, node.name
            ),
        )
    }
}

/// Checks that the node's assigned and pre-allocated addresses are on its ENIs. Imported and
/// recovered allocations are exempt. After a recovery, the ENI need not have a row yet, because the
/// audit adds missing ENIs later.
fn on_its_enis(ledger: &Ledger, node: &Node) -> Result<(), Violation> {
    let is_managed = |eni: &Option<_>| {
        eni.as_ref().is_some_and(|id| {
            ledger.recovery().is_some() || ledger.eni_named(node.id, id).is_some()
        })
    };
    let bound = ledger
        .node_allocations(node.id)
        .filter(|row| row.parameters != UNKNOWN_PARAMETERS);
    if let Some(row) = bound.into_iter().find(|row| !is_managed(&row.eni)) {
        let what = format!(
            "allocation {} is not on any ENI of its node {}",
            row.key, node.name
        );
        return violation("E3", what);
    }
    let astray = |state: &AddressState| matches!(state, AddressState::Idle { eni, .. } | AddressState::Lent { eni, .. } if !is_managed(eni));
    match ledger
        .node_unbound_addresses(node.id)
        .find(|(_, state)| astray(state))
    {
        None => Ok(()),
        Some((at, _)) => {
            let what = format!(
                "warm address {at} is not on any ENI of its node {}",
                node.name
            );
            violation("E3", what)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::jobs::*;
    use crate::apply::testing::*;
    use crate::command::*;
    use crate::row::Change;
    use std::sync::Arc;

    /// Promise (E3): an address beside the node's ENIs and a pool of another zone are found.
    #[test]
    fn e3() {
        let (mut cloud, id) = Cloudy::pooled();
        let node = cloud.world.node(RegisterNode {
            eni_slots: 2,
            addresses_per_eni: 3,
            pool: Some(id),
            ..register_node("worker-5", "i-5")
        });
        assert_eq!(pool_nodes_use_only_enis(&cloud.world.ledger), Ok(()));
        let pool = cloud.world.ledger.node_pool(id).expect("there").clone();
        let other = NodePool {
            vswitches: Vec::new(),
            ..(*pool).clone()
        };
        let pool_becomes = |after: Option<NodePool>| Change::NodePool {
            id,
            before: Some(pool.clone()),
            after: after.map(Arc::new),
        };
        let astray = AddressState::Idle { node, eni: None };
        let warm = Change::address(cloud.vswitch, ip("10.2.0.9"), None, Some(astray));
        let eni = Some(name("eni-9", crate::id::EniId::new));
        let unknown = Change::address(
            cloud.vswitch,
            ip("10.2.0.9"),
            None,
            Some(AddressState::Idle { node, eni }),
        );
        for planted in [warm, unknown, pool_becomes(Some(other))] {
            let mut ledger = cloud.world.ledger.clone();
            ledger.install(std::slice::from_ref(&planted));
            assert!(pool_nodes_use_only_enis(&ledger).is_err(), "{planted:?}");
        }
    }
}
