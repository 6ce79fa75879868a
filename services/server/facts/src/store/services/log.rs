//! A compacted change log, which keeps only the newest version of each object, ordered by the time
//! of its last change. The only state that a reader needs is its position in the log. This module
//! does no I/O.

use berth_proto::v1::{EndpointSliceFact, ServiceFact, ServiceNode, ServiceOptOut, ServiceUpdate};
use bytes::{BufMut, Bytes};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::OnceLock;

/// No more entries are added to a gRPC message once it has reached this size. The last entry may go
/// beyond it, but even the largest possible entry keeps the message below gRPC's limit of 4 MiB.
const MESSAGE_BYTES: usize = 64 * 1024;
/// The log keeps as many removal entries as it has live objects, plus this many. Older removals are
/// discarded. A reader that has missed so many removals gets a snapshot instead, which is smaller
/// than the changes would be.
const SPARE_REMOVALS: usize = 16;
/// The length of gRPC's message prefix, which consists of a compression flag and a four-byte
/// length.
const PREFIX_BYTES: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Key {
    /// A Service, identified by its namespace and name.
    Service(String, String),
    Slice(String, String),
    Node(String),
    /// A pod for which Service addresses must not be translated at the socket. It is identified by
    /// its namespace, name and UID.
    OptOut(String, String, String),
}

/// A change log that holds the newest version of each object. Each entry is a pre-encoded
/// [`ServiceUpdate`] that contains just that object. Entries can be concatenated into one message,
/// because protobuf merges concatenated messages.
#[derive(Default)]
pub struct Log {
    positions: HashMap<Key, u64>,
    entries: BTreeMap<u64, (Key, Bytes)>,
    /// The positions of the entries that record an object's removal.
    removals: BTreeSet<u64>,
    last: u64,
    /// The position of the newest removal entry that has been discarded. A reader before this
    /// position needs a snapshot.
    last_discarded: u64,
    snapshot: OnceLock<Batch>,
}

/// A series of encoded gRPC messages that were read from the log. Their `synced` flag is not set.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The encoded messages, including their gRPC prefix.
    pub messages: Vec<Bytes>,
    /// The log position that a reader has reached after receiving these messages.
    pub position: u64,
}

impl Log {
    /// Returns the position of the newest change.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns the number of objects in the log, not counting removed ones.
    pub(super) fn count(&self) -> usize {
        self.entries.len() - self.removals.len()
    }

    /// Returns the encoded entries of all existing Services and EndpointSlices.
    pub(super) fn services(&self) -> Vec<Bytes> {
        let existing = self
            .entries
            .iter()
            .filter(|(position, _)| !self.removals.contains(position));
        let wanted =
            existing.filter(|(_, (key, _))| matches!(key, Key::Service(..) | Key::Slice(..)));
        wanted.map(|(_, (_, entry))| entry.clone()).collect()
    }

    /// Stores the new version of an object, or removes the object if `object` is `None`. Returns
    /// true if the log changed.
    pub(super) fn set(&mut self, key: Key, object: Option<Bytes>) -> bool {
        if self.get(&key) == object.as_ref() {
            return false;
        }
        self.last += 1;
        if let Some(before) = self.positions.insert(key.clone(), self.last) {
            self.entries.remove(&before);
            self.removals.remove(&before);
        }
        if object.is_none() {
            self.removals.insert(self.last);
        }
        let entry = object.unwrap_or_else(|| key.removal());
        self.entries.insert(self.last, (key, entry));
        self.discard_old_entries();
        true
    }

    /// Replaces the log's contents with `objects`, recording only the differences. Returns true if
    /// anything changed.
    pub(super) fn replace(&mut self, objects: HashMap<Key, Bytes>) -> bool {
        let before = self.last;
        let keys = self.positions.keys();
        let gone: Vec<Key> = keys
            .filter(|key| !objects.contains_key(key))
            .cloned()
            .collect();
        for key in gone {
            self.set(key, None);
        }
        for (key, object) in objects {
            self.set(key, Some(object));
        }
        self.last != before
    }

    /// Returns a snapshot of all existing objects. The snapshot is cached and shared between
    /// readers, so it may not include the newest changes (see [`Self::last`]). Use [`Self::since`]
    /// to read those.
    pub fn snapshot(&self) -> Batch {
        let made = self.snapshot.get_or_init(|| {
            let mut existing = self
                .entries
                .iter()
                .filter(|(position, _)| !self.removals.contains(position))
                .map(|(position, (_, entry))| (*position, entry));
            let messages = std::iter::from_fn(|| message(&mut existing));
            Batch {
                messages: messages.map(|(message, _)| message).collect(),
                position: self.last,
            }
        });
        made.clone()
    }

    /// Returns the next changes after `position`. The batch has at most one message, which limits
    /// the memory that a slow reader holds. Returns `None` if the reader is too far behind and
    /// needs a snapshot.
    pub fn since(&self, position: u64) -> Option<Batch> {
        if position < self.last_discarded {
            return None;
        }
        let newer = self.entries.range(position + 1..);
        let next = message(&mut newer.map(|(position, (_, entry))| (*position, entry)));
        Some(Batch {
            position: next.as_ref().map_or(position, |(_, position)| *position),
            messages: next.into_iter().map(|(message, _)| message).collect(),
        })
    }

    fn get(&self, key: &Key) -> Option<&Bytes> {
        let position = self.positions.get(key)?;
        let (_, entry) = self.entries.get(position)?;
        (!self.removals.contains(position)).then_some(entry)
    }

    fn discard_old_entries(&mut self) {
        while self.removals.len() > self.count() + SPARE_REMOVALS
            && let Some(oldest) = self.removals.pop_first()
        {
            if let Some((key, _)) = self.entries.remove(&oldest) {
                self.positions.remove(&key);
            }
            self.last_discarded = oldest;
        }
        // Discard the cached snapshot once about a tenth of the objects have changed. Each new
        // reader must read the snapshot and then all later changes, so by then it is cheaper to
        // build a new one.
        let oldest_useful = self.last.saturating_sub(self.count() as u64 / 10);
        let is_old = |snapshot: &Batch| snapshot.position < self.last_discarded.max(oldest_useful);
        if self.snapshot.get().is_some_and(is_old) {
            self.snapshot.take();
        }
    }
}

/// Packs the next entries into one gRPC message, and returns it with the position of its last
/// entry. Returns `None` if there are no entries left.
fn message<'a>(entries: &mut impl Iterator<Item = (u64, &'a Bytes)>) -> Option<(Bytes, u64)> {
    let mut bytes = vec![0; PREFIX_BYTES];
    let mut last = None;
    while bytes.len() < MESSAGE_BYTES
        && let Some((position, entry)) = entries.next()
    {
        bytes.extend_from_slice(entry);
        last = Some(position);
    }
    let length = (bytes.len() - PREFIX_BYTES) as u32;
    (&mut bytes[1..PREFIX_BYTES]).put_u32(length);
    Some((bytes.into_boxed_slice().into(), last?))
}

/// Encodes a log entry: an empty `ServiceUpdate` to which `fill` adds one object.
pub(super) fn entry(fill: impl FnOnce(&mut ServiceUpdate)) -> Bytes {
    let mut update = ServiceUpdate::default();
    fill(&mut update);
    update.encode_to_vec().into()
}

impl Key {
    fn removal(&self) -> Bytes {
        let gone = true;
        entry(|update| match self.clone() {
            Self::Service(namespace, name) => update.services.push(ServiceFact {
                namespace,
                name,
                gone,
                ..Default::default()
            }),
            Self::Slice(namespace, name) => update.slices.push(EndpointSliceFact {
                namespace,
                name,
                gone,
                ..Default::default()
            }),
            Self::Node(name) => update.nodes.push(ServiceNode {
                name,
                gone,
                ..Default::default()
            }),
            Self::OptOut(namespace, name, uid) => update.opt_outs.push(ServiceOptOut {
                namespace,
                name,
                uid,
                reason: String::new(),
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set(log: &mut Log, name: u16, zone: Option<u8>) {
        let node = |zone: u8| ServiceNode {
            name: name.to_string(),
            // Long, so that a few of them need several messages.
            zone: zone.to_string().repeat(9_000),
            ..Default::default()
        };
        let object = zone.map(|zone| entry(|update| update.nodes.push(node(zone))));
        log.set(Key::Node(name.to_string()), object);
    }

    fn apply(batch: Batch, nodes: &mut BTreeMap<u16, u8>) -> u64 {
        for message in batch.messages {
            let update = ServiceUpdate::decode(&message[PREFIX_BYTES..]).expect("an update");
            for node in update.nodes {
                let name = node.name.parse().expect("a number");
                if node.gone {
                    nodes.remove(&name)
                } else {
                    nodes.insert(name, node.zone.as_bytes()[0] - b'0')
                };
            }
        }
        batch.position
    }

    proptest! {
        /// Promise: however seldom a reader pulls, it has the present objects whenever it is at the end.
        #[test]
        fn a_reader_ends_with_the_present_objects(
            steps in prop::collection::vec((0..60u16, prop::option::weighted(0.4, 0..3u8), 0..25), 0..400),
        ) {
            let (mut log, mut truth) = (Log::default(), BTreeMap::new());
            let (mut read, mut position) = (BTreeMap::new(), None);
            let pulls = steps.into_iter().chain(std::iter::repeat_n((0, None, 0), 30));
            for (name, zone, pull) in pulls {
                set(&mut log, name, zone);
                match zone {
                    Some(zone) => truth.insert(name, zone),
                    None => truth.remove(&name),
                };
                if pull == 0 {
                    let batch = position.and_then(|position| log.since(position));
                    let batch = batch.unwrap_or_else(|| {
                        read.clear();
                        log.snapshot()
                    });
                    position = Some(apply(batch, &mut read));
                    prop_assert!(position != Some(log.last()) || read == truth);
                }
            }
            prop_assert_eq!(position, Some(log.last()));
        }
    }

    /// Promise: objects that come and go leave nothing behind, and a reader that has missed their end gets a snapshot.
    #[test]
    fn removals_are_forgotten() {
        let mut log = Log::default();
        for name in 0..100 {
            set(&mut log, name, Some(1));
            set(&mut log, name, None);
        }
        assert_eq!(log.positions.len(), SPARE_REMOVALS);
        assert!(log.since(1).is_none());
        assert!(log.since(log.last() - 1).is_some());
    }

    /// Promise: readers share one snapshot's memory, also after a few changes.
    #[test]
    fn a_snapshot_is_shared() {
        let mut log = Log::default();
        (0..100).for_each(|name| set(&mut log, name, Some(1)));
        let first = log.snapshot();
        set(&mut log, 0, Some(2));
        assert_eq!(
            log.snapshot().messages[0].as_ptr(),
            first.messages[0].as_ptr()
        );
        (1..100).for_each(|name| set(&mut log, name, Some(2)));
        assert_ne!(
            log.snapshot().messages[0].as_ptr(),
            first.messages[0].as_ptr()
        );
    }
}
