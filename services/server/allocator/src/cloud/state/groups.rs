//! Copies each instance's security groups into the ledger, for nodes whose pool specifies no
//! groups. The periodic inventory of cloud resources refreshes the groups once a minute. A node
//! with no recorded groups cannot wait that long, so its instance is queried separately.

use super::inventory::{IDS_PER_CALL, Others};
use super::{CloudRequest, CloudState, Effect};
use berth_cloud::Call;
use berth_cloud::id::InstanceId;
use berth_cloud::vswitch::Instance;
use berth_domain::command::{Command, SetNodeGroups};
use berth_domain::id::{JobId, SecurityGroup};
use berth_domain::row::Node;
use std::collections::BTreeMap;

/// How often to repeat the query for the security groups of nodes that have none in the ledger yet.
const RETRY_MS: u64 = 3_000;

// === impl CloudState ===

impl CloudState {
    pub(super) fn lacks_groups(&self, node: &Node) -> bool {
        let pool = node.pool.and_then(|id| self.pools.get(&id));
        pool.is_some_and(|pool| pool.groups_of(node).is_empty())
    }

    /// Schedules an immediate query for the nodes that lack security groups. Does nothing if the
    /// cluster uses no cloud ENIs.
    pub(super) fn want_groups(&mut self) {
        self.groups_due_ms = self.inventories.next_ms.map(|_| 0);
    }

    pub(super) fn ask_groups(&mut self, now_ms: u64) {
        if self.groups_due_ms.is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        let nodes = self.nodes.values().filter(|node| self.lacks_groups(node));
        let instances: Vec<InstanceId> = nodes
            .filter_map(|node| InstanceId::new(node.identity.as_str()))
            .collect();
        self.groups_due_ms = (!instances.is_empty()).then_some(now_ms + RETRY_MS);
        let is_queued = |request: &CloudRequest| match request {
            CloudRequest::Inventory(call, _) => matches!(**call, Call::DescribeInstances { .. }),
            _ => false,
        };
        if self.queued.values().any(is_queued) {
            return;
        }
        for some in instances.chunks(IDS_PER_CALL) {
            let instances = some.to_vec();
            self.queue_inventory_call(Call::DescribeInstances { instances }, Others::new());
        }
    }

    /// Proposes to update a node's security groups in the ledger if its instance now has different
    /// groups. Once recorded, a node's groups are kept up to date even while its pool specifies
    /// groups of its own. They are needed again if the pool's groups are removed.
    pub(super) fn note_groups(&self, shown: &[Instance], out: &mut Vec<Effect>) {
        let shown: BTreeMap<_, _> = shown
            .iter()
            .map(|instance| (instance.id.as_str(), instance))
            .collect();
        let nodes = self.nodes.values();
        for node in nodes.filter(|node| !node.security_groups.is_empty() || self.lacks_groups(node))
        {
            let instance = shown.get(node.identity.as_str());
            let ids = instance
                .into_iter()
                .flat_map(|listed| &listed.security_groups);
            let mut security_groups: Vec<SecurityGroup> = ids
                .filter_map(|id| SecurityGroup::new(id.as_str()).ok())
                .collect();
            security_groups.sort();
            if !security_groups.is_empty() && security_groups != node.security_groups {
                let set = SetNodeGroups {
                    node: node.id,
                    security_groups,
                };
                out.push(Effect::propose(Command::SetNodeGroups(set), JobId(0)));
            }
        }
    }
}
