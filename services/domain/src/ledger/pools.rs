//! Stores the node pools by ID. There are few, so a lookup by name is a linear search.

use super::Ledger;
use super::rows_read::count_row;
use crate::id::{CloudVSwitchId, NodePoolId, NodePoolName};
use crate::row::{Node, NodePool, VSwitch};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type NodePools = Arc<BTreeMap<NodePoolId, Arc<NodePool>>>;

// === impl Ledger ===

impl Ledger {
    pub fn node_pool(&self, id: NodePoolId) -> Option<&Arc<NodePool>> {
        self.node_pools.get(&id)
    }

    pub fn node_pool_named(&self, name: &NodePoolName) -> Option<&Arc<NodePool>> {
        self.node_pools().find(|pool| pool.name == *name)
    }

    /// Returns all node pools, in order of creation.
    pub fn node_pools(&self) -> impl Iterator<Item = &Arc<NodePool>> {
        self.node_pools.values().inspect(|_| count_row())
    }

    /// Returns the nodes of a pool, in order of registration.
    pub fn nodes_of(&self, pool: NodePoolId) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.of_pool(pool).filter_map(|id| self.node(id))
    }

    /// Returns the node's pool, if it is in one.
    pub fn pool_of(&self, node: &Node) -> Option<&Arc<NodePool>> {
        self.node_pool(node.pool?)
    }

    /// Returns the vSwitch with this cloud ID.
    pub fn vswitch_in_cloud(&self, cloud: &CloudVSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitches()
            .find(|row| row.cloud.as_ref() == Some(cloud))
    }
}
