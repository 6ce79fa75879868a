//! Copies each instance's security groups into the ledger, for nodes whose pool specifies no
//! groups. The periodic inventory refreshes them once a minute. Nodes without any recorded groups
//! cannot wait that long, so they are queried separately.

use super::inventory::{IDS_PER_CALL, Others};
use super::{CloudRequest, CloudState, Effect};
use berth_cloud::Call;
use berth_cloud::id::InstanceId;
use berth_cloud::vswitch::Instance;
use berth_domain::command::{Command, SetNodeGroups};
use berth_domain::id::{JobId, SecurityGroup};
use berth_domain::row::Node;
use std::collections::BTreeMap;

/// The interval between queries for the security groups of nodes that still have none recorded.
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
        let is_queued = |one: &CloudRequest| match one {
            CloudRequest::Inventory(call, _) => matches!(**call, Call::DescribeInstances { .. }),
            _ => false,
        };
        if self.asked.values().any(is_queued) {
            return;
        }
        for some in instances.chunks(IDS_PER_CALL) {
            let instances = some.to_vec();
            self.read(Call::DescribeInstances { instances }, Others::new());
        }
    }

    /// Proposes to update each node's recorded security groups if its instance now has different
    /// ones. An existing record is kept up to date even while the pool specifies its own groups,
    /// because those may be removed again.
    pub(super) fn note_groups(&self, shown: &[Instance], out: &mut Vec<Effect>) {
        let shown: BTreeMap<_, _> = shown.iter().map(|one| (one.id.as_str(), one)).collect();
        let nodes = self.nodes.values();
        for node in nodes.filter(|node| !node.security_groups.is_empty() || self.lacks_groups(node))
        {
            let instance = shown.get(node.identity.as_str());
            let ids = instance.into_iter().flat_map(|one| &one.security_groups);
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
