//! Wraps a small eBPF map and keeps a copy of its contents in memory, so that only changed entries
//! cost a system call.

use std::collections::BTreeMap;

use crate::Error;
use crate::kernel::bpf::{Layout, Map};

#[derive(Debug)]
pub struct Mirror<K: Layout, V: Layout> {
    map: Map<K, V>,
    written: BTreeMap<K, V>,
}

impl<K: Layout + Ord, V: Layout + Eq> Mirror<K, V> {
    pub fn new(map: Map<K, V>) -> Self {
        let written = map.entries().collect();
        Self { map, written }
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.written.get(key)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.written.keys()
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.written.values()
    }

    /// Writes the entries of `wanted` that are missing from the eBPF map or have a different value
    /// there. Returns true if it wrote any.
    pub fn add(&mut self, wanted: &BTreeMap<K, V>) -> Result<bool, Error> {
        let mut has_changed = false;
        for (key, value) in wanted {
            if self.written.get(key) != Some(value) {
                self.map.insert(key, value)?;
                self.written.insert(*key, *value);
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Removes the entries whose keys are not in `wanted` from the eBPF map. Returns true if it
    /// removed any.
    pub fn retain(&mut self, wanted: &BTreeMap<K, V>) -> Result<bool, Error> {
        let keys = self.written.keys().copied();
        let obsolete = Vec::from_iter(keys.filter(|key| !wanted.contains_key(key)));
        for key in &obsolete {
            self.map.remove(key)?;
            self.written.remove(key);
        }
        Ok(!obsolete.is_empty())
    }
}
