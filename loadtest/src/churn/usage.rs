//! Computes how full a subnet is, by combining the servers' address counts with the load tester's
//! own.

use std::collections::{BTreeMap, HashSet};

use berth_proto::v1::StateCounts;

/// Tracks the pods that have an address in one subnet, and the highest number of them. The servers'
/// counts are only sampled now and then, so they can miss a short burst entirely.
#[derive(Default)]
pub(super) struct Occupancy {
    pods: HashSet<u64>,
    peak: usize,
}

/// Returns the address counts of the IP family that has fewer addresses left. A pod takes one
/// address of each family, so that family runs out first.
pub(super) fn fuller_family(families: &[StateCounts]) -> Option<BTreeMap<String, u64>> {
    families
        .iter()
        .map(states)
        .min_by_key(|states| states["free"].saturating_add(states["idle"]))
}

/// Returns the number of addresses in each of five states. The servers have further states, which
/// are left out because they occur only with a cloud or after a disaster recovery.
fn states(counts: &StateCounts) -> BTreeMap<String, u64> {
    let states = [
        ("bound", &counts.bound),
        ("cooling", &counts.cooling),
        ("held", &counts.held),
        ("idle", &counts.idle),
        ("free", &counts.free),
    ];
    // Use `u64::MAX` for a count that does not fit. That can only happen for the free addresses of
    // an IPv6 subnet.
    states
        .map(|(state, count)| (state.to_owned(), count.parse().unwrap_or(u64::MAX)))
        .into()
}

// === impl Occupancy ===

impl Occupancy {
    pub(super) fn insert(&mut self, pod: u64) {
        self.pods.insert(pod);
        self.peak = self.peak.max(self.pods.len());
    }

    pub(super) fn remove(&mut self, pod: u64) {
        self.pods.remove(&pod);
    }

    /// Corrects a sample of the servers' address counts, which may have missed a short burst. The
    /// number of addresses in use (`bound`) is raised to the peak since the last sample. The other
    /// counts are lowered by the same total.
    pub(super) fn apply_peak(&mut self, states: &mut BTreeMap<String, u64>) {
        let peak = std::mem::replace(&mut self.peak, self.pods.len()) as u64;
        let mut bound = states.get("bound").copied().unwrap_or(0);
        // The pods of the burst have just released their addresses, so take from those states
        // first. Otherwise the same address would be counted as both bound and released.
        for state in ["cooling", "held", "free", "idle"] {
            if let Some(count) = states.get_mut(state) {
                let moved = peak.saturating_sub(bound).min(*count);
                *count -= moved;
                bound += moved;
            }
        }
        states.insert("bound".to_owned(), bound);
    }
}
