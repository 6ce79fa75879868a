//! Tracks ENIs that are attached to a node according to the ledger, but that the node's kernel does
//! not show. Agents repeat this report in every session renewal.

use super::Sessions;
use berth_domain::id::{EniId, NodeName};
use parking_lot::MutexGuard;
use std::collections::BTreeMap;

/// One node's missing ENIs, each with the name of a pod that needs it.
pub type MissingEnis = BTreeMap<EniId, String>;

impl Sessions {
    /// Stores the ENIs that this node's agent cannot find, replacing its previous report.
    pub fn report_missing_enis(&self, node: &NodeName, missing: MissingEnis) {
        let mut all = self.all_missing_enis();
        let before = all.remove(&node.to_lowercase()).unwrap_or_default();
        for (eni, pod) in missing.iter().filter(|(eni, _)| !before.contains_key(*eni)) {
            tracing::warn!("{}", missing_eni_message(node, eni, pod));
        }
        if !missing.is_empty() {
            all.insert(node.to_lowercase(), missing);
        }
    }

    /// Returns the ENIs that the node cannot find, each with a message that gives the cause and the
    /// remedy.
    pub fn missing_enis(&self, node: &NodeName) -> BTreeMap<EniId, String> {
        let all = self.all_missing_enis();
        let missing = all.get(&node.to_lowercase()).into_iter().flatten();
        missing
            .map(|(eni, pod)| (eni.clone(), missing_eni_message(node, eni, pod)))
            .collect()
    }

    pub(super) fn all_missing_enis(&self) -> MutexGuard<'_, BTreeMap<NodeName, MissingEnis>> {
        self.missing_enis.lock()
    }
}

fn missing_eni_message(node: &NodeName, eni: &EniId, pod: &str) -> String {
    format!(
        "node {node} cannot find ENI {eni}, which pod {pod} needs. New pods get other ENIs. Delete the pods that use this one; `berthctl \
         check --cloud` shows whether it was detached or deleted"
    )
}
