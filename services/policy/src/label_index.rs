//! An index of one namespace's pods by label. With it, the pods that a new selector matches can be
//! found without checking every pod. Speed matters here, because a pod's start may be waiting for
//! the result.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::pod::Pod;
use crate::selector::Selector;

/// The pods of one namespace, keyed by name.
type Pods = BTreeMap<String, Arc<Pod>>;
/// Maps each value of one label to the pods that have it, sorted by name.
type ByValue = HashMap<String, Vec<Arc<Pod>>>;

/// An index of pods by label key and value, built on demand. It contains only the keys that a
/// selector has used and that at least one pod has.
#[derive(Debug, Default)]
pub struct LabelIndex(Mutex<HashMap<String, ByValue>>);

impl LabelIndex {
    /// Returns the pods that `selector` might match, out of the namespace's `pods`. The caller must
    /// still test each one.
    pub fn candidates(&self, pods: &Pods, selector: &Selector) -> Vec<Arc<Pod>> {
        let Some((key, values)) = selector.required_label() else {
            return pods.values().cloned().collect();
        };
        let mut keys = self.0.lock();
        let by_value = keys.entry(key.to_owned()).or_insert_with(|| {
            let mut by_value = ByValue::new();
            pods.values()
                .for_each(|pod| insert(&mut by_value, key, pod));
            by_value
        });
        let lists = values.iter().filter_map(|value| by_value.get(value));
        let found = lists.flatten().cloned().collect();
        if by_value.is_empty() {
            keys.remove(key);
        }
        found
    }

    /// Updates the index when a pod is added, changed or removed. This must be called for every
    /// change to the namespace's pods.
    pub fn replace(&mut self, before: Option<&Arc<Pod>>, after: Option<&Arc<Pod>>) {
        let keys = self.0.get_mut();
        keys.retain(|key, by_value| {
            before
                .into_iter()
                .for_each(|pod| remove(by_value, key, pod));
            after.into_iter().for_each(|pod| insert(by_value, key, pod));
            !by_value.is_empty()
        });
    }
}

fn insert(by_value: &mut ByValue, key: &str, pod: &Arc<Pod>) {
    if let Some(value) = pod.labels.get(key) {
        let list = by_value.entry(value.clone()).or_default();
        let at = list.partition_point(|listed| listed.name < pod.name);
        list.insert(at, Arc::clone(pod));
    }
}

fn remove(by_value: &mut ByValue, key: &str, pod: &Pod) {
    if let Some(value) = pod.labels.get(key)
        && let Some(list) = by_value.get_mut(value)
        && let Ok(at) = list.binary_search_by(|listed| listed.name.cmp(&pod.name))
    {
        list.remove(at);
        if list.is_empty() {
            by_value.remove(value);
        }
    }
}
