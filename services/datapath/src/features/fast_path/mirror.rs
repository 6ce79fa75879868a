//! A small map with a copy of what was written, so that only differences cost a system call.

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

    /// Writes those that are missing or differ. Whether there were any.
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

    /// Removes all others. Whether there were any.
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
