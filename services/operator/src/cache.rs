//! Caches Kubernetes objects, and keeps them current with kube's watcher. A cache may be out of
//! date, so read from the API server before deleting something or relying on an object as proof.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::chain;
use crate::failure::Failure;
use crate::pauses::Backoff;
use crate::runner::Runner;

/// The timeout of each watch, unless the caller's `Config` sets one. It is short because an idle
/// watch and a dead connection look the same until the watch times out.
const WATCH_SECONDS: u32 = 10;
/// The longest time to wait for the next page of a list.
const PAGE_WITHIN: Duration = Duration::from_secs(20);
/// How often a cache lists all objects again, to pick up changes that a watch has silently missed.
const RELIST_EVERY: Duration = Duration::from_secs(30 * 60);

/// The trait bounds that a Kubernetes resource type needs to be stored in a [`Cache`].
pub trait Cached:
    Resource<DynamicType: Clone + Eq + Hash + Send + Sync>
    + Clone
    + Debug
    + DeserializeOwned
    + PartialEq
    + Send
    + Sync
    + 'static
{
}

impl<K> Cached for K where
    K: Resource<DynamicType: Clone + Eq + Hash + Send + Sync>
        + Clone
        + Debug
        + DeserializeOwned
        + PartialEq
        + Send
        + Sync
        + 'static
{
}

/// A channel that receives a reference to each cached object that is added, changed or deleted.
pub type ChangeQueue<K> = mpsc::UnboundedSender<ObjectRef<K>>;

/// The result of the last list request, or `None` while the first one is still running.
type Listed = Option<Result<(), Arc<Failure>>>;

/// A local copy of Kubernetes objects of one kind, kept current by a [`Reflector`]. Dropping the
/// cache stops the watch.
pub struct Cache<K: Cached> {
    store: Store<K>,
    listed: watch::Receiver<Listed>,
    _reflector: JoinSet<()>,
}

/// Lists and watches Kubernetes objects, and writes them to a [`Cache`].
pub struct Reflector<K: Cached> {
    kind: K::DynamicType,
    trim: fn(&mut K),
    writer: Writer<K>,
    listed: watch::Sender<Listed>,
    queue: Option<ChangeQueue<K>>,
}

// === impl Cache ===

impl<K: Cached<DynamicType = ()>> Cache<K> {
    /// Starts caching the objects that match the selectors in `config`. `trim` removes the fields
    /// that the caller does not need, so that changes to those fields do not wake the caller.
    pub fn start(runner: &Runner, api: Api<K>, config: Config, trim: fn(&mut K)) -> Self {
        Reflector::new((), trim, None).start(runner, api, config)
    }
}

impl<K: Cached> Cache<K> {
    /// Returns a receiver for triggering a task. It is notified when a cached object changes, and
    /// when list requests start to succeed or to fail.
    pub fn changes(&self) -> watch::Receiver<Listed> {
        self.listed.clone()
    }

    /// Waits for the first list, then returns the store. Returns an error if the last list failed,
    /// so that no task works with outdated objects.
    pub async fn store(&self) -> Result<&Store<K>, Failure> {
        let mut listed = self.listed.clone();
        if let Ok(Some(Err(failure))) = listed.wait_for(Option::is_some).await.as_deref() {
            return Err(Failure::Shared(Arc::clone(failure)));
        }
        Ok(&self.store)
    }

    /// Returns copies of all objects in [`Self::store`], sorted by name.
    pub async fn list(&self) -> Result<Vec<K>, Failure> {
        let mut objects = self.store().await?.state();
        objects.sort_by(|left, right| left.meta().name.cmp(&right.meta().name));
        Ok(objects.into_iter().map(Arc::unwrap_or_clone).collect())
    }
}

// === impl Reflector ===

impl<K: Cached> Reflector<K> {
    pub fn new(kind: K::DynamicType, trim: fn(&mut K), queue: Option<ChangeQueue<K>>) -> Self {
        Self {
            writer: Writer::new(kind.clone()),
            kind,
            trim,
            listed: watch::Sender::new(None),
            queue,
        }
    }

    pub fn start(self, runner: &Runner, api: Api<K>, mut config: Config) -> Cache<K> {
        config.timeout.get_or_insert(WATCH_SECONDS);
        let store = self.writer.as_reader();
        let listed = self.listed.subscribe();
        let mut reflector = JoinSet::new();
        reflector.spawn(self.run(api, config, runner.relists()));
        Cache {
            store,
            listed,
            _reflector: reflector,
        }
    }

    /// Lists and watches the objects forever, and lists them again after any error. Because of this
    /// retry, the cache also works if RBAC allows `list` but not `watch`. Changes then arrive a few
    /// seconds late.
    async fn run(mut self, api: Api<K>, config: Config, mut relists: watch::Receiver<()>) {
        let mut pauses = Backoff::new();
        loop {
            let began = Instant::now();
            relists.mark_unchanged();
            let mut events = watcher(api.clone(), config.clone()).boxed();
            let list = async {
                while let Some(event) = timeout(PAGE_WITHIN, events.try_next()).await?? {
                    let is_done = matches!(event, Event::InitDone);
                    self.apply(event);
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
                    self.apply(event);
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
    fn apply(&mut self, event: Event<K>) {
        let event = event.modify(|object| {
            // Drop the managed fields, which make up most of an object's size.
            object.meta_mut().managed_fields = None;
            (self.trim)(object);
        });
        let store = self.writer.as_reader();
        let key = |object: &K| ObjectRef::from_obj_with(object, self.kind.clone());
        let affected_objects = || -> HashMap<_, _> {
            let objects = match &event {
                Event::Apply(object) | Event::Delete(object) => {
                    Vec::from_iter(store.get(&key(object)))
                }
                Event::InitDone => store.state(),
                Event::Init | Event::InitApply(_) => Vec::new(),
            };
            objects
                .into_iter()
                .map(|object| (key(&object), object))
                .collect()
        };
        let mut before = affected_objects();
        self.writer.apply_watcher_event(&event);
        let mut after = affected_objects();
        after.retain(|key, new| before.remove(key).is_none_or(|old| differs(old, new)));
        for key in after.into_keys().chain(before.into_keys()) {
            self.listed.send_modify(|_| {});
            if let Some(queue) = &self.queue {
                _ = queue.send(key);
            }
        }
    }
}

/// Returns true if the objects differ in anything but the resource version. The version is ignored
/// because it also changes when only trimmed fields change.
fn differs<K: Cached>(old: Arc<K>, new: &K) -> bool {
    let mut old = Arc::unwrap_or_clone(old);
    old.meta_mut()
        .resource_version
        .clone_from(&new.meta().resource_version);
    old != *new
}

#[cfg(test)]
mod tests;
