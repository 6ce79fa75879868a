//! Compares the addresses that an agent finds in its pods with the ledger, and keeps the
//! differences for diagnostics.

use super::NodeSessions;
use crate::wall_clock::now_wall_ms;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, EniId, Generation, NodeName, SessionEpoch};
use berth_domain::row::{Allocation, VSwitch};
use berth_proto::unconfined::is_virtual_machine;
use berthd_allocator::sessions::{Difference, MissingEnis};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of differences listed for one node. If there are more, all of the node's pods
/// probably have the same problem, so a longer list would not help.
const LISTED_MAX: usize = 20;

/// An agent's report of a sandbox whose actual addresses differ from the ones assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedDifference {
    /// The network attachment in which the agent found the difference.
    pub key: AttachmentKey,
    /// The generation of the allocation, as the agent knows it.
    pub generation: Generation,
    /// Addresses that were assigned to the sandbox, but are on no interface in its network
    /// namespace.
    pub missing: Vec<IpAddr>,
    /// Addresses that are on the sandbox's interface, but were not assigned to it.
    pub others: Vec<IpAddr>,
}

impl NodeSessions {
    /// Stores the address differences that this session's agent has reported, replacing its
    /// previous report. They are kept in memory, and the ledger does not change.
    pub async fn report_differences(
        &self,
        node: NodeName,
        session: SessionEpoch,
        seen: Vec<ReportedDifference>,
    ) {
        let differences = if seen.is_empty() {
            Vec::new()
        } else {
            // as nearly always: the replica's thread has other things to do
            let compared = self
                .reads
                .read_stale(move |ledger, _| compare(ledger, &node, seen));
            // The read fails if the replica is shutting down. Store no differences in that
            // case.
            compared.await.unwrap_or_default()
        };
        self.sessions.report_differences(session, differences);
    }

    /// Stores the list of ENIs that a node's agent currently cannot find on its node, replacing its
    /// previous report.
    pub fn report_missing_enis(&self, node: &NodeName, missing: MissingEnis) {
        self.sessions.report_missing_enis(node, missing);
    }

    /// Returns a message for each ENI that the node's agent last reported as missing. Empty on a
    /// follower.
    pub fn missing_enis(&self, node: &str) -> BTreeMap<EniId, String> {
        NodeName::new(node)
            .map(|node| self.sessions.missing_enis(&node))
            .unwrap_or_default()
    }

    /// Returns the sandboxes whose addresses differ from the ledger, as last reported by this
    /// session's agent. Empty on a follower.
    ///
    /// A missing address is ignored if the sandbox may run its own kernel (gVisor or a VM), because
    /// the agent cannot see its addresses.
    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        let mut all = self.sessions.differences(session);
        all.retain_mut(|difference| {
            if self.may_have_own_kernel(&difference.allocation) {
                difference.missing.clear();
            }
            !difference.missing.is_empty() || !difference.others.is_empty()
        });
        all.truncate(LISTED_MAX);
        all
    }

    /// Returns true if the pod may run its own kernel, as with gVisor or a virtual machine. Such
    /// runtimes remove the addresses from the sandbox's interface.
    ///
    /// Also returns true if the pod is newer than the operator's last report, because its runtime
    /// is then unknown.
    fn may_have_own_kernel(&self, row: &Allocation) -> bool {
        let facts = self.reads.facts();
        match facts.last_known_pod(&row.key.cluster, &row.pod) {
            Some(fact) => is_virtual_machine(&fact.unconfined),
            None => facts.may_predate(&row.key.cluster, row.bound_wall_ms, now_wall_ms()),
        }
    }
}

/// Converts an agent's reports into differences from the ledger. Ignores allocations that have
/// ended, and addresses that Berth does not manage.
fn compare(ledger: &Ledger, node: &NodeName, seen: Vec<ReportedDifference>) -> Vec<Difference> {
    let node = ledger.node_named(node).map(|row| row.id);
    // Ignore addresses that are excluded from their vSwitch. They are deliberately managed outside
    // Berth, and a pod may have such an address in addition to the one from Berth.
    let is_managed = |address: &IpAddr| {
        let vswitch = ledger.vswitch_containing(*address);
        let excludes = |row: &VSwitch| row.excluded.iter().any(|range| range.contains(*address));
        vswitch.is_some_and(|row| !excludes(row))
    };
    let to_difference = |seen: ReportedDifference| {
        let row = ledger.allocation(&seen.key)?;
        let is_same_allocation = row.generation == seen.generation && Some(row.node) == node;
        let mut difference = Difference {
            allocation: Arc::clone(row),
            missing: seen.missing,
            others: seen.others,
        };
        difference
            .missing
            .retain(|address| row.addresses.contains(address));
        difference.others.retain(&is_managed);
        let has_difference = !difference.missing.is_empty() || !difference.others.is_empty();
        (is_same_allocation && has_difference).then_some(difference)
    };
    seen.into_iter().filter_map(to_difference).collect()
}
