//! A sorted map that is stored in shared chunks. A clone shares all chunks, and a later change
//! copies only the affected chunk.
//!
//! The standard library's maps copy everything when cloned, which would take hundreds of
//! milliseconds with a million rows.

use super::rows_read::count_row;
use std::collections::VecDeque;
use std::sync::Arc;

/// The default number of entries in a chunk. It is small enough that copying a chunk takes about a
/// microsecond, and large enough that a million rows need only a few thousand chunks.
const CHUNK_DEFAULT: usize = 128;

/// A sorted map with cheap clones, which copies its chunks on write.
#[derive(Clone, Debug)]
pub(crate) struct Sorted<K, V, const CHUNK: usize = CHUNK_DEFAULT> {
    /// The first key of each chunk. They are stored separately, so that a search touches few cache
    /// lines.
    firsts: Vec<K>,
    /// The chunks, none of which is empty. They are deques, because expiry queues change at both
    /// ends.
    chunks: Vec<Arc<VecDeque<(K, V)>>>,
    length: usize,
}

/// Returns the chunk for modification. If it is shared, it is first copied, with capacity for
/// `room` entries.
fn make_unique<T: Clone>(shared: &mut Arc<VecDeque<T>>, room: usize) -> &mut VecDeque<T> {
    if Arc::get_mut(shared).is_none() {
        let mut copy = VecDeque::with_capacity(room.max(shared.len()));
        let (front, back) = shared.as_slices();
        copy.extend(front.iter().chain(back).cloned());
        *shared = Arc::new(copy);
    }
    Arc::make_mut(shared)
}

// === impl Sorted ===

impl<K, V, const CHUNK: usize> Default for Sorted<K, V, CHUNK> {
    fn default() -> Self {
        Self {
            firsts: Vec::new(),
            chunks: Vec::new(),
            length: 0,
        }
    }
}

impl<K: Copy + Ord, V: Clone, const CHUNK: usize> Sorted<K, V, CHUNK> {
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// Returns the index of the chunk that contains the key, or that it would be inserted into.
    fn chunk_of(&self, key: &K) -> usize {
        self.firsts
            .partition_point(|first| first <= key)
            .saturating_sub(1)
    }

    fn find(&self, key: &K) -> Option<(usize, Result<usize, usize>)> {
        // Check the end of the map first. Most new keys are greater than all others, and a binary
        // search would cause a dozen cache misses.
        let last = self.chunks.last()?;
        if last.back().is_some_and(|row| row.0 < *key) {
            return Some((self.chunks.len() - 1, Err(last.len())));
        }
        let chunk = self.chunk_of(key);
        let rows = self.chunks.get(chunk)?;
        Some((chunk, rows.binary_search_by(|row| row.0.cmp(key))))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        count_row();
        match self.find(key)? {
            (chunk, Ok(row)) => Some(&self.chunks[chunk][row].1),
            _ => None,
        }
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self.find(key)? {
            (chunk, Ok(row)) => Some(&mut make_unique(&mut self.chunks[chunk], CHUNK)[row].1),
            _ => None,
        }
    }

    /// Inserts a value, and returns the previous value for that key.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some((chunk, place)) = self.find(&key) else {
            self.append_chunk(key, value);
            return None;
        };
        let row = match place {
            Ok(row) => {
                let rows = make_unique(&mut self.chunks[chunk], CHUNK);
                return Some(std::mem::replace(&mut rows[row].1, value));
            }
            Err(row) => row,
        };
        if self.chunks[chunk].len() < CHUNK {
            self.insert_at(chunk, row, (key, value));
        } else if row == CHUNK && chunk + 1 == self.chunks.len() {
            // The key is greater than all others, so start a new chunk instead of splitting. This
            // keeps chunks full when keys are inserted in order.
            self.append_chunk(key, value);
        } else {
            self.split(chunk);
            return self.insert(key, value);
        }
        None
    }

    fn append_chunk(&mut self, key: K, value: V) {
        let mut rows = VecDeque::with_capacity(CHUNK);
        rows.push_back((key, value));
        self.firsts.push(key);
        self.chunks.push(Arc::new(rows));
        self.length += 1;
    }

    fn insert_at(&mut self, chunk: usize, row: usize, entry: (K, V)) {
        if row == 0 {
            self.firsts[chunk] = entry.0;
        }
        make_unique(&mut self.chunks[chunk], CHUNK).insert(row, entry);
        self.length += 1;
    }

    fn split(&mut self, chunk: usize) {
        let rows = make_unique(&mut self.chunks[chunk], CHUNK);
        let mut upper = VecDeque::with_capacity(CHUNK);
        upper.extend(rows.drain(CHUNK / 2..));
        self.firsts.insert(chunk + 1, upper[0].0);
        self.chunks.insert(chunk + 1, Arc::new(upper));
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk, Ok(row)) = self.find(key)? else {
            return None;
        };
        let rows = make_unique(&mut self.chunks[chunk], CHUNK);
        let (_, value) = rows.remove(row)?;
        self.length -= 1;
        match rows.front() {
            None => {
                self.firsts.remove(chunk);
                self.chunks.remove(chunk);
            }
            Some((first, _)) => {
                self.firsts[chunk] = *first;
                self.merge(chunk);
            }
        }
        Some(value)
    }

    /// Merges a nearly empty chunk with the next one if both fit into half a chunk, so that small
    /// chunks do not pile up.
    fn merge(&mut self, chunk: usize) {
        if self.chunks[chunk].len() > CHUNK / 4 || chunk + 1 >= self.chunks.len() {
            return;
        }
        if self.chunks[chunk].len() + self.chunks[chunk + 1].len() <= CHUNK / 2 {
            let upper = self.chunks.remove(chunk + 1);
            self.firsts.remove(chunk + 1);
            make_unique(&mut self.chunks[chunk], CHUNK).extend(upper.iter().cloned());
        }
    }

    /// Iterates over all entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.chunks
            .iter()
            .flat_map(|chunk| chunk.iter())
            .inspect(|_| count_row())
            .map(|(key, value)| (*key, value))
    }

    /// Iterates in order over the entries whose key is at least `key`.
    pub(crate) fn from(&self, key: K) -> impl Iterator<Item = (K, &V)> {
        let chunk = self.chunk_of(&key);
        self.chunks[chunk.min(self.chunks.len())..]
            .iter()
            .flat_map(|rows| rows.iter())
            .skip_while(move |row| row.0 < key)
            .inspect(|_| count_row())
            .map(|(key, value)| (*key, value))
    }

    pub(crate) fn last(&self) -> Option<&V> {
        self.chunks.last()?.back().map(|(_, value)| value)
    }

    #[cfg(test)]
    pub(crate) fn first(&self) -> Option<(K, &V)> {
        let (key, value) = self.chunks.first()?.front()?;
        Some((*key, value))
    }
}

#[cfg(test)]
mod tests;
