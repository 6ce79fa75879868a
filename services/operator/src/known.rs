//! Tracks which objects of one kind exist. Comparing them with a new list shows which objects were
//! deleted while no watch was running.

use std::collections::HashMap;
use std::sync::Arc;

use berth_proto::v1::facts_report::Report;
use parking_lot::{Mutex, MutexGuard};

use crate::key::Key;
use crate::objects::{Name, Node, Object, Quantities};

/// The objects of one kind that are known to exist. It stores only names, uids and node capacities;
/// the full reports are kept by the client's `FactsSource`.
#[derive(Debug, Default)]
pub struct KnownObjects {
    objects: Shared,
    /// The number of lists started so far, which identifies the current list.
    lists: u64,
}

type Shared = Arc<Mutex<HashMap<Key, KnownObject>>>;

/// An index of the watched objects of all kinds, keyed by the Kubernetes kind name, such as "Pod".
#[derive(Clone, Debug, Default)]
pub struct Directory {
    kinds: HashMap<&'static str, (&'static str, Shared)>,
}

#[derive(Debug)]
struct KnownObject {
    uid: Box<str>,
    /// The object's capacity for Berth's extended resources, or `None` if it has none. Only Nodes
    /// have a capacity. The field is boxed so that it takes little space in the entries for pods.
    capacity: Option<Box<Quantities>>,
    /// The value of `KnownObjects::lists` when this object was last seen. If it is out of date at
    /// the end of a list, the object has been deleted.
    list: u64,
}

// === impl Directory ===

impl Directory {
    /// Adds the objects of the kind `K` to the index. The index shares its map with `known`, so
    /// later changes to `known` show up in the index.
    pub fn add<K: Object>(&mut self, known: &KnownObjects) {
        let (version, kind) = K::TYPE;
        let objects = Arc::clone(&known.objects);
        self.kinds.insert(kind, (version, objects));
    }

    /// Returns the object's API version (such as "apps/v1") and uid, or `None` if the object is not
    /// known.
    pub fn find(&self, kind: &str, name: &Name) -> Option<(&'static str, String)> {
        let (version, objects) = self.kinds.get(kind)?;
        let key = Key::new(&name.namespace, &name.name);
        Some((version, lock(objects).get(&key)?.uid.to_string()))
    }

    /// Returns the capacity of Berth's extended resources on a Node, or `None` if there is no such
    /// Node.
    pub fn capacity(&self, node: &str) -> Option<Quantities> {
        let (_, objects) = self.kinds.get(Node::TYPE.1)?;
        let objects = lock(objects);
        let capacity = objects.get(&Key::new("", node))?.capacity.as_deref();
        Some(capacity.cloned().unwrap_or_default())
    }
}

/// Locks the map and ignores poisoning. That is safe because no code that holds the lock can leave
/// the map half updated.
fn lock(objects: &Shared) -> MutexGuard<'_, HashMap<Key, KnownObject>> {
    objects.lock()
}

// === impl Known ===

impl KnownObjects {
    /// Marks the start of a new list. The previous list does not have to be complete.
    pub fn begin_list(&mut self) {
        self.lists += 1;
    }

    /// Finishes a list. Removes the objects that the list did not contain, and returns a deletion
    /// report for each.
    pub fn complete_list<K: Object>(&mut self) -> Vec<Report> {
        let lists = self.lists;
        let mut objects = lock(&self.objects);
        let went = objects.extract_if(|_, seen| seen.list != lists);
        went.map(|(key, seen)| deletion_report::<K>(&key, seen))
            .collect()
    }

    /// Records that the object exists, and returns the reports to send to the servers. The object
    /// may replace an older one with the same name but another uid. In that case, the first report
    /// is the older object's deletion.
    pub fn upsert<K: Object>(&mut self, object: K) -> Vec<Report> {
        let metadata = object.metadata();
        let key = Key::new(&metadata.namespace, &metadata.name);
        let capacity = object.capacity();
        let seen = KnownObject {
            uid: metadata.uid.as_str().into(),
            capacity: (!capacity.0.is_empty()).then(|| Box::new(capacity)),
            list: self.lists,
        };
        let before = lock(&self.objects).insert(key.clone(), seen);
        let other = before.filter(|before| *before.uid != metadata.uid);
        let gone = other.map(|other| deletion_report::<K>(&key, other));
        gone.into_iter().chain([object.fact()]).collect()
    }

    /// Removes a deleted object, and returns its deletion report. Returns `None` if the object is
    /// unknown, or if its name now belongs to an object with another uid.
    pub fn remove<K: Object>(&mut self, object: &K) -> Option<Report> {
        let metadata = object.metadata();
        let key = Key::new(&metadata.namespace, &metadata.name);
        let mut objects = lock(&self.objects);
        if *objects.get(&key)?.uid != metadata.uid {
            return None;
        }
        Some(deletion_report::<K>(&key, objects.remove(&key)?))
    }

    pub fn count(&self) -> usize {
        lock(&self.objects).len()
    }
}

fn deletion_report<K: Object>(key: &Key, object: KnownObject) -> Report {
    let name = Name {
        namespace: key.namespace().to_owned(),
        name: key.name().to_owned(),
    };
    K::gone(name, object.uid.into())
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::facts_report::Report;
    use serde_json::json;

    use super::KnownObjects;
    use crate::objects::Pod;

    fn pod(name: &str, uid: u32) -> Pod {
        let metadata = json!({"name": name, "namespace": "shop", "uid": uid.to_string()});
        serde_json::from_value(json!({ "metadata": metadata })).expect("a pod")
    }

    fn words(facts: impl IntoIterator<Item = Report>) -> Vec<String> {
        let word = |fact| match fact {
            Report::Pod(pod) if pod.gone => format!("-{}/{}", pod.name, pod.uid),
            Report::Pod(pod) => format!("{}/{}", pod.name, pod.uid),
            other => panic!("{other:?}"),
        };
        facts.into_iter().map(word).collect()
    }

    /// Promise: what a new list does not name is gone; half a list takes nothing away.
    #[test]
    fn a_list_tells_what_went() {
        let mut known = KnownObjects::default();
        known.begin_list();
        known.upsert(pod("a", 1));
        known.upsert(pod("b", 1));
        assert!(known.complete_list::<Pod>().is_empty());
        known.upsert(pod("c", 1));
        known.begin_list();
        known.upsert(pod("a", 1));
        known.begin_list();
        known.upsert(pod("b", 1));
        let mut went = words(known.complete_list::<Pod>());
        went.sort();
        assert_eq!(went, ["-a/1", "-c/1"]);
        assert_eq!(known.count(), 1);
    }

    /// Promise: a pod that came in another's place is told after the other has gone, and survives late news of its end.
    #[test]
    fn a_successor_outlives_news_of_its_predecessor() {
        let mut known = KnownObjects::default();
        assert_eq!(words(known.upsert(pod("a", 1))), ["a/1"]);
        assert_eq!(words(known.upsert(pod("a", 2))), ["-a/1", "a/2"]);
        assert_eq!(words(known.remove(&pod("a", 1))), Vec::<String>::new());
        assert_eq!(words(known.remove(&pod("a", 2))), ["-a/2"]);
        assert_eq!(words(known.remove(&pod("a", 2))), Vec::<String>::new());
    }
}
