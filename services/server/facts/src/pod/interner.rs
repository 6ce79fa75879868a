//! Lets pods and workloads share one copy of the values that they have in common.

use super::{PodNode, PodTemplate};
use berth_policy::PodLabels;
use foldhash::fast::RandomState;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

/// A table must reach this size before unused values are removed from it.
const PRUNE_THRESHOLD_MIN: usize = 256;

/// The interning tables for the pods and workloads of one Kubernetes cluster. When the operator
/// sends all of the cluster's objects again, the tables are kept. The new objects therefore share
/// values with the old ones.
#[derive(Default)]
pub(crate) struct Interners {
    pub nodes: Interner<PodNode>,
    pub templates: Interner<PodTemplate>,
    labels: Interner<(String, String)>,
    label_sets: Interner<PodLabels>,
}

/// A table that holds one copy of each distinct value.
#[derive(Default)]
pub(crate) struct Interner<T> {
    values: HashSet<Arc<T>, RandomState>,
    /// The number of values that were still in use after the last cleanup.
    used: usize,
}

impl Interners {
    /// Returns the shared copy of a set of labels. Sets that differ still share the labels that
    /// they have in common.
    pub fn intern_labels(&mut self, labels: HashMap<String, String>) -> Arc<PodLabels> {
        let shared = labels.into_iter().map(|label| self.labels.intern(label));
        self.label_sets.intern(shared.collect())
    }
}

impl<T: Eq + Hash> Interner<T> {
    /// Returns the shared copy of `value`. Each time the table has doubled in size, this method
    /// also removes unused values. A value is unused if the table holds the only reference to it.
    pub fn intern(&mut self, value: T) -> Arc<T> {
        if let Some(shared) = self.values.get(&value) {
            return Arc::clone(shared);
        }
        if self.values.len() >= PRUNE_THRESHOLD_MIN.max(2 * self.used) {
            self.values.retain(|shared| Arc::strong_count(shared) > 1);
            self.used = self.values.len();
        }
        let shared = Arc::new(value);
        self.values.insert(Arc::clone(&shared));
        shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a value stays shared while it is in use, and unused values do not pile up.
    #[test]
    fn unused_values_are_removed() {
        let mut interner = Interner::default();
        let used = interner.intern(0);
        (1..1_000).for_each(|number| drop(interner.intern(number)));
        assert!(Arc::ptr_eq(&used, &interner.intern(0)));
        assert!(interner.values.len() <= PRUNE_THRESHOLD_MIN);
    }
}
