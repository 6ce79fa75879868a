//! Computes how full a subnet is, by combining the servers' address counts with the load tester's
//! own.

use std::collections::{BTreeMap, HashSet};

use berth_proto::v1::StateCounts;

/// Tracks the pods that have an address in one subnet, and their peak number. The peak is needed
/// because a burst can start and end between two samples from the servers.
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

/// Returns the number of addresses in each state. Other states are left out, because they occur
/// only with a cloud or after a recovery.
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

    /// Raises the `bound` count in a sample from the servers to the peak seen since the last
    /// sample, and lowers the other counts to match.
    pub(super) fn apply_peak(&mut self, states: &mut BTreeMap<String, u64>) {
        let peak = std::mem::replace(&mut self.peak, self.pods.len()) as u64;
        let mut bound = states.get("bound").copied().unwrap_or(0);
        // Take the difference from the recently released addresses first, so that no address is
        // counted twice.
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
