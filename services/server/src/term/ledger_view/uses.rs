//! How many pods each network has in each vSwitch: what a network uses, no row says.

use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, ClusterName, NetworkName, VSwitchId};
use berth_domain::row::{Allocation, Change};
use std::collections::BTreeMap;

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Uses(BTreeMap<(ClusterName, NetworkName), BTreeMap<VSwitchId, u64>>);

// === impl Uses ===

impl Uses {
    /// As the ledger has it.
    pub fn of(ledger: &Ledger) -> Self {
        let mut uses = Self::default();
        let rows = ledger.allocations_unordered();
        rows.filter(|row| ledger.node(row.node).is_some())
            .for_each(|row| uses.come(row));
        uses
    }

    /// By the vSwitches of a network; empty = it has no pods.
    pub fn of_network(&self, key: &AttachmentKey) -> BTreeMap<VSwitchId, u64> {
        let found = self.0.get(&(key.cluster.clone(), key.network.clone()));
        found.cloned().unwrap_or_default()
    }

    /// Of all networks together.
    pub fn of_all(&self) -> BTreeMap<VSwitchId, u64> {
        let mut all = BTreeMap::new();
        for (id, count) in self.0.values().flatten() {
            *all.entry(*id).or_default() += count;
        }
        all
    }

    /// An applied change.
    pub fn observe(&mut self, change: &Change) {
        if let Change::Allocation { before, after, .. } = change {
            before.iter().for_each(|row| self.go(row));
            after.iter().for_each(|row| self.come(row));
        }
    }

    /// Counts one more.
    pub fn come(&mut self, row: &Allocation) {
        let network = (row.key.cluster.clone(), row.key.network.clone());
        let counts = self.0.entry(network).or_default();
        *counts.entry(row.vswitch).or_default() += 1;
    }

    /// Counts one less.
    pub fn go(&mut self, row: &Allocation) {
        let network = (row.key.cluster.clone(), row.key.network.clone());
        let Some(counts) = self.0.get_mut(&network) else {
            return;
        };
        if let Some(count) = counts.get_mut(&row.vswitch) {
            *count = count.saturating_sub(1);
        }
        counts.retain(|_, count| *count > 0);
        if counts.is_empty() {
            self.0.remove(&network);
        }
    }
}
