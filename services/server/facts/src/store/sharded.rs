//! A hash map that is cheap to clone because it is copy-on-write.
//!
//! Every ADD needs the store's lock, so that lock must only be held briefly. A reader therefore
//! clones the map under the lock, and iterates over the clone after releasing it.

use foldhash::fast::{FixedState, RandomState};
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

/// A hash map that is split into 256 copy-on-write shards. A clone shares all shards, and a later
/// write copies only the affected shard.
#[derive(Clone)]
pub(super) struct ShardedMap<K, V> {
    shards: BTreeMap<u8, Arc<HashMap<K, V, RandomState>>>,
    len: usize,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        Self {
            shards: BTreeMap::new(),
            len: 0,
        }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> ShardedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.shards.get(&shard(key))?.get(key)
    }

    pub fn get_key_value(&self, key: &K) -> Option<(&K, &V)> {
        self.shards.get(&shard(key))?.get_key_value(key)
    }

    pub fn contains_key<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    pub fn insert(&mut self, key: K, value: V) {
        let before = self.shard_mut(&key).insert(key, value);
        self.len += usize::from(before.is_none());
    }

    pub fn remove(&mut self, key: &K) {
        let before = self.shard_mut(key).remove(key);
        self.len -= usize::from(before.is_some());
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.shards.values().flat_map(|shard| shard.iter())
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    fn shard_mut(&mut self, key: &K) -> &mut HashMap<K, V, RandomState> {
        Arc::make_mut(self.shards.entry(shard(key)).or_default())
    }
}

fn shard(key: impl Hash) -> u8 {
    FixedState::default().hash_one(key) as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a clone keeps its entries while the map changes, and each counts its own.
    #[test]
    fn a_clone_keeps_its_entries() {
        let mut map = ShardedMap::default();
        (0..1_000).for_each(|number| map.insert(number.to_string(), number));
        let clone = map.clone();
        map.insert("1".to_owned(), -1);
        map.remove(&"2".to_owned());
        map.remove(&"absent".to_owned());
        assert_eq!([map.get("1"), map.get("2")], [Some(&-1), None]);
        assert_eq!([clone.get("1"), clone.get("2")], [Some(&1), Some(&2)]);
        assert_eq!(
            [map.len(), map.iter().count(), clone.len()],
            [999, 999, 1_000]
        );
    }
}
