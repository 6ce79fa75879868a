//! Compares the addresses that an agent sees in its pods with the ledger, and remembers the differences for diagnostics.

use super::NodeSessions;
use crate::wall_clock::now_wall_ms;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, EniId, Generation, NodeName, SessionEpoch};
use berth_domain::row::{Allocation, VSwitch};
use berthd_allocator::sessions::{Difference, MissingEnis};
use berthd_facts::audit::has_own_kernel;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Of one node. With so many, something is wrong with all of them.
const LISTED_MAX: usize = 20;

/// A sandbox in which an agent sees other addresses than it gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The attachment in which the agent saw them.
    pub key: AttachmentKey,
    /// Of the bind that the agent knows of.
    pub generation: Generation,
    /// Given, and nowhere in its network namespace.
    pub missing: Vec<IpAddr>,
    /// On its interface, and not given to it.
    pub others: Vec<IpAddr>,
}

impl NodeSessions {
    /// Replaces the differences that this session's agent has reported. The ledger does not change.
    pub async fn report_differences(&self, node: NodeName, session: SessionEpoch, seen: Vec<Seen>) {
        let differences = match seen.is_empty() {
            true => Vec::new(), // as nearly always: the replica's thread has other things to do
            false => {
                let compared = self
                    .reads
                    .read_stale(move |ledger, _| compare(ledger, &node, seen));
                // A replica that is stopping remembers nothing.
                compared.await.unwrap_or_default()
            }
        };
        self.sessions.report_differences(session, differences);
    }

    /// All ENIs that a node's agent misses now.
    pub fn report_missing_enis(&self, node: &NodeName, missing: MissingEnis) {
        self.sessions.miss_enis(node, missing);
    }

    /// The agent's last report, in sentences; empty on a follower.
    pub fn missing_enis(&self, node: &str) -> BTreeMap<EniId, String> {
        NodeName::new(node)
            .map(|node| self.sessions.missing_enis(&node))
            .unwrap_or_default()
    }

    /// What the agent of this session saw last, without the healthy sandboxes; empty on a replica that does not lead.
    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        let mut all = self.sessions.differences(session);
        all.retain_mut(|one| {
            if self.may_have_own_kernel(&one.allocation) {
                one.missing.clear();
            }
            !one.missing.is_empty() || !one.others.is_empty()
        });
        all.truncate(LISTED_MAX);
        all
    }

    /// gVisor and virtual machines take the addresses off the interface. Facts that are older than the pod cannot tell.
    fn may_have_own_kernel(&self, row: &Allocation) -> bool {
        let facts = self.reads.facts();
        match facts.last_of(&row.key.cluster, &row.pod) {
            Some(fact) => has_own_kernel(&fact.unconfined),
            None => facts.predate(&row.key.cluster, row.bound_wall_ms, now_wall_ms()),
        }
    }
}

/// Of binds that are over nothing is to be said, and other networks' addresses are not ours to know.
fn compare(ledger: &Ledger, node: &NodeName, seen: Vec<Seen>) -> Vec<Difference> {
    let node = ledger.node_named(node).map(|row| row.id);
    // What is excluded is somebody's on purpose: a pod may have it beside its own.
    let is_ours = |address: &IpAddr| {
        let vswitch = ledger.vswitch_containing(*address);
        let excludes = |row: &VSwitch| row.excluded.iter().any(|range| range.contains(*address));
        vswitch.is_some_and(|row| !excludes(row))
    };
    let one = |seen: Seen| {
        let row = ledger.allocation(&seen.key)?;
        let is_it = row.generation == seen.generation && Some(row.node) == node;
        let mut difference = Difference {
            allocation: Arc::clone(row),
            missing: seen.missing,
            others: seen.others,
        };
        difference
            .missing
            .retain(|address| row.addresses.contains(address));
        difference.others.retain(&is_ours);
        let is_one = !difference.missing.is_empty() || !difference.others.is_empty();
        (is_it && is_one).then_some(difference)
    };
    seen.into_iter().filter_map(one).collect()
}
