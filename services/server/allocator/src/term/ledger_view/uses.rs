//! Counts each network's pods in each vSwitch. This is how Berth finds out which vSwitch a network
//! uses, because the ledger does not record that.

use berth_domain::id::{AttachmentKey, ClusterName, NetworkName, VSwitchId};
use berth_domain::row::{Allocation, Change, Provenance};
use std::collections::BTreeMap;

/// The number of pods for each combination of vSwitch, cluster and network. This is a sorted list
/// instead of a map to save memory: it has few entries, and every node has its own copy.
#[derive(Clone, Debug, Default)]
pub struct Uses(Vec<(Use, Counts)>);

/// The pod counts, indexed by `Provenance`.
type Counts = [u64; 3];

type Use = (VSwitchId, ClusterName, NetworkName);

// === impl Uses ===

impl Uses {
    /// Returns the number of pods that the attachment's network has in each vSwitch. The map is
    /// empty if the network has no pods.
    pub(crate) fn of_network(&self, key: &AttachmentKey) -> BTreeMap<VSwitchId, u64> {
        let own = self.0.iter().filter(|((_, cluster, network), _)| {
            *cluster == key.cluster && *network == key.network
        });
        own.map(|((id, ..), count)| (*id, count.iter().sum()))
            .collect()
    }

    /// Returns the vSwitches in which the network of `key` has pods with the given [`Provenance`].
    /// The provenance says whether a pod's address followed the network's CNI configuration.
    pub(crate) fn with(&self, key: &AttachmentKey, provenance: Provenance) -> Vec<VSwitchId> {
        let own = self.0.iter().filter(|((_, cluster, network), counts)| {
            *cluster == key.cluster && *network == key.network && counts[provenance as usize] > 0
        });
        own.map(|((id, ..), _)| *id).collect()
    }

    /// Returns the number of pods in each vSwitch, summed over all networks.
    pub(crate) fn of_all(&self) -> BTreeMap<VSwitchId, u64> {
        let mut all = BTreeMap::new();
        for ((id, ..), count) in &self.0 {
            *all.entry(*id).or_default() += count.iter().sum::<u64>();
        }
        all
    }

    /// Updates the counts from an applied ledger change.
    pub fn observe(&mut self, change: &Change) {
        if let Change::Allocation { before, after, .. } = change {
            before.iter().for_each(|row| self.remove(row));
            after.iter().for_each(|row| self.add(row));
        }
    }

    /// Adds an allocation to the counts.
    pub(crate) fn add(&mut self, row: &Allocation) {
        match self.find(row) {
            Ok(place) => self.0[place].1[row.provenance() as usize] += 1,
            Err(place) => {
                let used = (
                    row.vswitch,
                    row.key.cluster.clone(),
                    row.key.network.clone(),
                );
                let mut counts = Counts::default();
                counts[row.provenance() as usize] = 1;
                self.0.insert(place, (used, counts));
            }
        }
    }

    /// Removes an allocation from the counts.
    pub(crate) fn remove(&mut self, row: &Allocation) {
        let Ok(place) = self.find(row) else { return };
        let count = &mut self.0[place].1[row.provenance() as usize];
        *count = count.saturating_sub(1);
        if self.0[place].1 == Counts::default() {
            self.0.remove(place);
        }
    }

    fn find(&self, row: &Allocation) -> Result<usize, usize> {
        let wanted = (row.vswitch, &row.key.cluster, &row.key.network);
        self.0
            .binary_search_by_key(&wanted, |((id, cluster, network), _)| {
                (*id, cluster, network)
            })
    }
}
