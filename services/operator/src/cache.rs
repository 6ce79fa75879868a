//! Caches Kubernetes objects, and keeps them current with kube's watcher. A cache may be out of
//! date, so read from the API server before deleting something or relying on an object as proof.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Resource};
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::chain;
use crate::failure::Failure;
use crate::key::Key;
use crate::pauses::Backoff;
use crate::runner::Runner;

/// The timeout of each watch, unless the caller's `Config` sets one. It is short because an idle
/// watch and a dead connection look the same until the watch times out.
const WATCH_SECONDS: u32 = 10;
/// The longest time to wait for the next page of a list.
const PAGE_WITHIN: Duration = Duration::from_secs(20);
/// How often a cache lists all objects again, to pick up changes that a watch has silently missed.
const RELIST_EVERY: Duration = Duration::from_secs(30 * 60);

/// An object that a [`Cache`] can store.
pub trait Cached: PartialEq + Send + Sync + 'static {
    fn key(&self) -> Key;

    /// Returns true if the cache's readers must be notified that `new` has replaced this object.
    fn differs(&self, new: &Self) -> bool {
        self != new
    }
}

impl<K: Resource + Clone + PartialEq + Send + Sync + 'static> Cached for K {
    fn key(&self) -> Key {
        Key::of(self.meta())
    }

    /// Compares the objects, ignoring their resource versions. The version changes with every
    /// update, even if the update affects only fields that the cache does not store.
    fn differs(&self, new: &Self) -> bool {
        let mut old = self.clone();
        old.meta_mut()
            .resource_version
            .clone_from(&new.meta().resource_version);
        old != *new
    }
}

/// A channel that receives the key of each cached object that is added, changed or deleted.
pub type ChangeQueue = mpsc::UnboundedSender<Key>;

/// The result of the last list request, or `None` while the first one is still running.
type Listed = Option<Result<(), Arc<Failure>>>;

/// A local copy of Kubernetes objects of one kind, kept current by a [`Reflector`]. Dropping the
/// cache stops the watch.
pub struct Cache<V> {
    store: Arc<Store<V>>,
    listed: watch::Receiver<Listed>,
    _reflector: JoinSet<()>,
}

/// The objects in a [`Cache`].
pub struct Store<V>(Mutex<HashMap<Key, Arc<V>>>);

/// Lists and watches Kubernetes objects, and writes them to a [`Cache`].
pub struct Reflector<V> {
    store: Arc<Store<V>>,
    /// The objects received so far while the cache is listing all objects. They replace the store's
    /// contents only when the listing has finished. Unchanged objects are shared with the store, so
    /// that listing does not double the memory use.
    incoming: Vec<Arc<V>>,
    listed: watch::Sender<Listed>,
    queues: Vec<ChangeQueue>,
}

// === impl Cache ===

impl<K: Cached + Resource + Clone + Debug + DeserializeOwned> Cache<K> {
    /// Starts caching the objects that match the selectors in `config`. `trim` removes the fields
    /// that the caller does not need, so that changes to those fields do not wake the caller.
    pub fn start(runner: &Runner, api: Api<K>, config: Config, trim: fn(&mut K)) -> Self {
        Reflector::new(Vec::new()).start(runner, api, config, move |mut object| {
            // Drop the managed fields, which make up most of an object's size.
            object.meta_mut().managed_fields = None;
            trim(&mut object);
            object
        })
    }

    /// Returns copies of all objects in [`Self::store`], sorted by name.
    pub async fn list(&self) -> Result<Vec<K>, Failure> {
        let mut objects = self.store().await?.state();
        objects.sort_by(|left, right| left.meta().name.cmp(&right.meta().name));
        Ok(objects.into_iter().map(Arc::unwrap_or_clone).collect())
    }
}

impl<V> Cache<V> {
    /// Returns a receiver for triggering a task. It is notified when a cached object changes, and
    /// when list requests start to succeed or to fail.
    pub fn changes(&self) -> watch::Receiver<Listed> {
        self.listed.clone()
    }

    /// Waits for the first list, then returns the store. Returns an error if the last list failed,
    /// so that no task works with outdated objects.
    pub async fn store(&self) -> Result<&Store<V>, Failure> {
        let mut listed = self.listed.clone();
        if let Ok(Some(Err(failure))) = listed.wait_for(Option::is_some).await.as_deref() {
            return Err(Failure::Shared(Arc::clone(failure)));
        }
        Ok(&self.store)
    }
}

// === impl Store ===

impl<V> Store<V> {
    pub fn get(&self, key: &Key) -> Option<Arc<V>> {
        self.lock().get(key).cloned()
    }

    /// Returns all objects, in no particular order.
    pub fn state(&self) -> Vec<Arc<V>> {
        self.lock().values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Arc<V>>> {
        self.0.lock()
    }
}

// === impl Reflector ===

impl<V: Cached> Reflector<V> {
    pub fn new(queues: Vec<ChangeQueue>) -> Self {
        Self {
            store: Arc::new(Store(Mutex::default())),
            incoming: Vec::new(),
            listed: watch::Sender::new(None),
            queues,
        }
    }

    /// Starts the watch. `convert` turns each received object into the form that the cache stores.
    pub fn start<K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static>(
        self,
        runner: &Runner,
        api: Api<K>,
        mut config: Config,
        convert: impl Fn(K) -> V + Send + Sync + 'static,
    ) -> Cache<V> {
        config.timeout.get_or_insert(WATCH_SECONDS);
        let store = Arc::clone(&self.store);
        let listed = self.listed.subscribe();
        let mut reflector = JoinSet::new();
        reflector.spawn(self.run(api, config, convert, runner.relists()));
        Cache {
            store,
            listed,
            _reflector: reflector,
        }
    }

    /// Lists and watches the objects forever, and lists them again after any error. Because of this
    /// retry, the cache also works if RBAC allows `list` but not `watch`. Changes then arrive a few
    /// seconds late.
    async fn run<K: Resource + Clone + Debug + DeserializeOwned + Send + 'static>(
        mut self,
        api: Api<K>,
        config: Config,
        convert: impl Fn(K) -> V,
        mut relists: watch::Receiver<()>,
    ) {
        let mut pauses = Backoff::new();
        loop {
            let began = Instant::now();
            relists.mark_unchanged();
            let mut events = watcher(api.clone(), config.clone()).boxed();
            let list = async {
                while let Some(event) = timeout(PAGE_WITHIN, events.try_next()).await?? {
                    let is_done = matches!(event, Event::InitDone);
                    self.apply(event, &convert);
                    if is_done {
                        break;
                    }
                }
                Ok::<_, Failure>(())
            };
            let listed = list.await.map_err(Arc::new);
            let is_listed = listed.is_ok();
            self.listed.send_if_modified(|last| {
                last.replace(listed)
                    .is_none_or(|last| last.is_ok() != is_listed)
            });
            if is_listed {
                let watch = events.try_for_each(|event| {
                    self.apply(event, &convert);
                    std::future::ready(Ok(()))
                });
                tokio::select! {
                    Err(error) = watch => debug!(reason = chain(&error), "a watch has ended; listing again"),
                    Ok(()) = relists.changed() => {}
                    () = sleep(RELIST_EVERY) => {}
                }
            }
            sleep(pauses.next_delay(began.elapsed())).await;
        }
    }

    /// Applies a watcher event to the store, and notifies the subscribers about each object that it
    /// changed.
    fn apply<K>(&mut self, event: Event<K>, convert: impl Fn(K) -> V) {
        match event {
            Event::Apply(object) => {
                let new = self.share_if_unchanged(convert(object));
                let old = self.store.lock().insert(new.key(), Arc::clone(&new));
                self.notify_if_changed(old, &new);
            }
            Event::Delete(object) => {
                let key = convert(object).key();
                if self.store.lock().remove(&key).is_some() {
                    self.notify(&key);
                }
            }
            Event::Init => self.incoming.clear(),
            Event::InitApply(object) => {
                let new = self.share_if_unchanged(convert(object));
                self.incoming.push(new);
            }
            Event::InitDone => self.complete_list(),
        }
    }

    /// Returns the stored object if it equals `new`, and otherwise `new`.
    fn share_if_unchanged(&self, new: V) -> Arc<V> {
        let same = self.store.get(&new.key()).filter(|old| **old == new);
        same.unwrap_or_else(|| Arc::new(new))
    }

    /// Replaces the store's contents with the listed objects.
    fn complete_list(&mut self) {
        let incoming = std::mem::take(&mut self.incoming);
        let listed = incoming.iter().map(|new| (new.key(), Arc::clone(new)));
        let mut before = std::mem::replace(&mut *self.store.lock(), listed.collect());
        for new in &incoming {
            self.notify_if_changed(before.remove(&new.key()), new);
        }
        before.keys().for_each(|deleted| self.notify(deleted));
    }

    fn notify_if_changed(&self, old: Option<Arc<V>>, new: &Arc<V>) {
        if old.is_none_or(|old| !Arc::ptr_eq(&old, new) && old.differs(new)) {
            self.notify(&new.key());
        }
    }

    fn notify(&self, key: &Key) {
        self.listed.send_modify(|_| {});
        for queue in &self.queues {
            _ = queue.send(key.clone());
        }
    }
}

#[cfg(test)]
mod tests;
