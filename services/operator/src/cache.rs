//! Copies of Kubernetes objects, which kube's watcher keeps current. A copy may lag, so deletions and proofs read afresh.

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
use crate::pauses::Pauses;
use crate::runner::Runner;

/// Watches are short unless the `Config` says otherwise, because only its end tells a quiet watch from a dead one.
const WATCH_SECONDS: u32 = 10;
const PAGE_WITHIN: Duration = Duration::from_secs(20);
/// A new list repairs what a watch has missed without any sign.
const RELIST_EVERY: Duration = Duration::from_secs(30 * 60);

/// A kind that can be cached.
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

/// Gets the name of each object that appears, changes or goes.
pub type ChangeQueue<K> = mpsc::UnboundedSender<ObjectRef<K>>;

/// The outcome of the last list; none = the first is under way.
type Listed = Option<Result<(), Arc<Failure>>>;

/// The objects that a [`Reflector`] has seen. Dropping the cache ends the watch.
pub struct Cache<K: Cached> {
    store: Store<K>,
    listed: watch::Receiver<Listed>,
    _reflector: JoinSet<()>,
}

/// Fills a [`Cache`].
pub struct Reflector<K: Cached> {
    kind: K::DynamicType,
    trim: fn(&mut K),
    writer: Writer<K>,
    listed: watch::Sender<Listed>,
    queue: Option<ChangeQueue<K>>,
}

// === impl Cache ===

impl<K: Cached<DynamicType = ()>> Cache<K> {
    /// Follows the objects that `config` selects by labels and fields. `trim` removes the fields whose changes need no round.
    pub fn start(runner: &Runner, api: Api<K>, config: Config, trim: fn(&mut K)) -> Self {
        Reflector::new((), trim, None).start(runner, api, config)
    }
}

impl<K: Cached> Cache<K> {
    /// A task's trigger: it fires when a trimmed object has changed, and when lists begin to work or to fail.
    pub fn changes(&self) -> watch::Receiver<Listed> {
        self.listed.clone()
    }

    /// Waits for the first list. Fails while lists fail, so that no task works with outdated objects.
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
        objects.sort_by(|one, other| one.meta().name.cmp(&other.meta().name));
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

    /// Lists again after any error. So a role that allows only lists still works, a few seconds late.
    async fn run(mut self, api: Api<K>, config: Config, mut relists: watch::Receiver<()>) {
        let mut pauses = Pauses::new();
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
            sleep(pauses.after(began.elapsed())).await;
        }
    }

    /// Updates the store, and announces the objects that differ afterwards.
    fn apply(&mut self, event: Event<K>) {
        let event = event.modify(|object| {
            // The managed fields are most of an object's bytes.
            object.meta_mut().managed_fields = None;
            (self.trim)(object);
        });
        let store = self.writer.as_reader();
        let key = |object: &K| ObjectRef::from_obj_with(object, self.kind.clone());
        let concerned = || -> HashMap<_, _> {
            let objects = match &event {
                Event::Apply(object) | Event::Delete(object) => {
                    Vec::from_iter(store.get(&key(object)))
                }
                Event::InitDone => store.state(),
                Event::Init | Event::InitApply(_) => Vec::new(),
            };
            objects.into_iter().map(|one| (key(&one), one)).collect()
        };
        let mut before = concerned();
        self.writer.apply_watcher_event(&event);
        let mut after = concerned();
        after.retain(|key, new| before.remove(key).is_none_or(|old| differs(old, new)));
        for key in after.into_keys().chain(before.into_keys()) {
            self.listed.send_modify(|_| {});
            if let Some(queue) = &self.queue {
                _ = queue.send(key);
            }
        }
    }
}

/// Ignores the resource version, which also changes with the trimmed fields.
fn differs<K: Cached>(old: Arc<K>, new: &K) -> bool {
    let mut old = Arc::unwrap_or_clone(old);
    old.meta_mut()
        .resource_version
        .clone_from(&new.meta().resource_version);
    old != *new
}

#[cfg(test)]
mod tests;
