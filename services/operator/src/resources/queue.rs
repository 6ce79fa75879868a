//! Decides which custom resources of one kind to reconcile. An object is reconciled if it has
//! changed, if its row in the ledger has changed, or if a retry is due.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::{FutureExt, StreamExt};
use kube::ResourceExt;
use kube::runtime::scheduler::{ScheduleRequest, scheduler};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::api::{Resources, explain_failed_write, has_finalizer};
use super::compact::CompactObject;
use super::controller::{Controller, ObjectState, Round, is_deleted};
use super::outside::is_announced;
use super::spec::{Spec, Versions};
use super::{Context, DEBOUNCE, Kind};
use crate::cache::{Cache, Cached, Store};
use crate::chain;
use crate::failure::{Failure, NOT_FOUND};
use crate::key::Key;

/// The work queue of one kind's controller. It is keyed by the name of the ledger row, because
/// objects that declare the same row must be reconciled together.
pub struct Queue<'a, S> {
    context: &'a Context<'a>,
    controller: Controller<'a, S>,
    /// Maps the name of each ledger row to the objects that declare it.
    rows: HashMap<String, Vec<Entry>>,
    row_names: HashMap<Key, String>,
    versions: Versions,
    due: HashSet<String>,
    retries: UnboundedSender<ScheduleRequest<String>>,
    /// The errors from failed updates of Kubernetes objects, keyed by the name of each object's
    /// ledger row.
    failures: BTreeMap<String, String>,
}

struct Entry {
    /// The object as the controller last read or wrote it. When the cache receives the same
    /// version, this field and the cache share one copy.
    object: Arc<CompactObject>,
    memory: ObjectState,
}

impl<'a, S: Spec> Queue<'a, S> {
    pub async fn run(context: &'a Context<'a>) -> Infallible {
        let (sender, changes) = mpsc::unbounded_channel();
        let cache = Resources::new(context.kubernetes, S::KIND).cache(context.runner, vec![sender]);
        Self::run_with_cache(context, &cache, changes).await
    }

    /// Runs the controller on an existing cache, which sends the keys of changed objects to
    /// `changes`.
    pub async fn run_with_cache(
        context: &'a Context<'a>,
        cache: &Cache<CompactObject>,
        mut changes: mpsc::UnboundedReceiver<Key>,
    ) -> Infallible {
        let (retries, requests) = unbounded();
        let mut queue = Self {
            context,
            controller: Controller::new(context),
            rows: HashMap::new(),
            row_names: HashMap::new(),
            versions: Versions::default(),
            due: HashSet::new(),
            retries,
            failures: BTreeMap::new(),
        };
        let mut retries = scheduler(requests);
        let mut task = context
            .runner
            .task(format!("apply {} objects", S::KIND.name));
        let mut changed = Vec::new();
        let mut resync_at = Instant::now();
        loop {
            tokio::select! {
                _ = changes.recv_many(&mut changed, 1) => sleep(DEBOUNCE).await,
                Some(row) = retries.next() => queue.due.extend([row]),
                () = sleep_until(resync_at) => {}
            }
            let begun = Instant::now();
            let is_resync = resync_at <= begun;
            let store = cache.store().await;
            changed.extend(std::iter::from_fn(|| changes.try_recv().ok()));
            match store {
                Ok(store) => {
                    changed.drain(..).for_each(|key| queue.update(key, store));
                    queue
                        .due
                        .extend(std::iter::from_fn(|| retries.next().now_or_never()?));
                    if queue.rows.is_empty() {
                        queue.versions = Versions::default();
                    } else if is_resync {
                        Box::pin(queue.resync()).await;
                    }
                    Box::pin(queue.reconcile_due()).await;
                    task.record(queue.failures.values().next().cloned().map_or(Ok(()), Err));
                }
                Err(failure) => {
                    task.record::<()>(Err(queue.explain_list_failure(&failure).await));
                }
            }
            if is_resync {
                resync_at = Instant::now() + queue.pause_after(begun.elapsed());
            }
        }
    }

    /// Returns the pause until the next resync, given how long this round took.
    ///
    /// For PodNetworkings, a slow round makes the pause longer. Their resync is expensive, because
    /// the leading server scans all pods to compute the status of each object.
    fn pause_after(&self, round: Duration) -> Duration {
        let usual = self.context.resync;
        if S::KIND.name == Kind::POD_NETWORKING.name && self.failures.is_empty() {
            return (round * 30).clamp(usual, usual * 6);
        }
        usual
    }

    /// Returns the message for a failure to list this kind. If the CRD is missing, it also creates
    /// a warning event.
    async fn explain_list_failure(&self, failure: &Failure) -> String {
        if !failure.has_status(NOT_FOUND) {
            return chain(failure);
        }
        let note = "this CustomResourceDefinition is missing. Berth keeps its configuration and all addresses; \
            run `helm upgrade`, then apply the objects again";
        let resources = &self.controller.resources;
        resources
            .warn_of_definition("DefinitionMissing", note)
            .await;
        note.to_owned()
    }

    /// Updates the queue with an object's new version from the cache. The object is not queued
    /// again if that version is just the controller's own write.
    fn update(&mut self, key: Key, store: &Store<CompactObject>) {
        let current = store.get(&key).and_then(|object| {
            let expanded = object.expand();
            (!S::is_generated(&expanded)).then(|| (self.controller.row_name(&expanded), object))
        });
        let row = self.row_names.remove(&key);
        let entries = row.as_ref().and_then(|row| self.rows.get_mut(row));
        let before =
            entries.and_then(|all| all.extract_if(.., |entry| entry.object.key() == key).next());
        let is_echo = before.as_ref().map(|entry| &entry.object)
            == current.as_ref().map(|(_, object)| object);
        if let Some((row, object)) = current {
            let same = before.filter(|entry| entry.object.uid() == object.uid());
            let memory = same.map(|entry| entry.memory).unwrap_or_default();
            self.row_names.insert(key, row.clone());
            self.due.extend((!is_echo).then(|| row.clone()));
            self.insert(row, Entry { object, memory });
        }
        self.due.extend(row.filter(|_| !is_echo));
    }

    fn insert(&mut self, row: String, entry: Entry) {
        let entries = self.rows.entry(row).or_default();
        // Most ledger entries are declared by only one object, and `push` alone would allocate room
        // for four.
        entries.reserve_exact(1);
        entries.push(entry);
    }

    /// Queues the objects whose ledger rows may have changed, or for which the servers now report a
    /// different problem.
    async fn resync(&mut self) {
        let berth = self.context.berth;
        let last = std::mem::take(&mut self.versions);
        // Ignore errors here. If the servers are unreachable, reconciling the first object reports
        // that.
        self.versions = S::versions(berth, last).await.unwrap_or_default();
        let troubles = S::troubles(berth, self.context.cluster)
            .await
            .unwrap_or_default();
        for (row, entries) in &self.rows {
            let version = self.versions.rows.get(row);
            if entries
                .iter()
                .any(|entry| entry.memory.settled.as_ref() != version)
                || troubles.get(row) != self.controller.troubles.get(row)
            {
                self.due.insert(row.clone());
            }
        }
        self.controller.troubles = troubles;
    }

    /// Reconciles the objects of all queued ledger rows.
    async fn reconcile_due(&mut self) {
        // If any vSwitch is due, also retry all others that are not applied yet. The vSwitches that
        // are announced to the outside network must be created last, and that order only holds
        // within one round.
        if S::KIND.name == Kind::VSWITCH.name && !self.due.is_empty() {
            let waiting = self
                .rows
                .iter()
                .filter(|(_, all)| all.iter().any(|entry| entry.memory.settled.is_none()));
            self.due.extend(waiting.map(|(row, _)| row.clone()));
        }
        let mut entries = Vec::new();
        for row in self.due.drain() {
            self.failures.remove(&row);
            entries.extend(
                self.rows
                    .remove(&row)
                    .into_iter()
                    .flatten()
                    .map(|entry| (row.clone(), entry)),
            );
        }
        // Sort the objects in the order in which they may take a ledger row. If two objects declare
        // the same row, the one that already owns it comes first, and otherwise the older one.
        // Deleted objects come last, so that a new object can take over the row before it is
        // deleted.
        entries.sort_by_cached_key(|(_, entry)| {
            let object = &entry.object.expand();
            (
                is_deleted(object),
                !has_finalizer(object),
                is_announced(&object.data["spec"]),
                object.creation_timestamp(),
                object.namespace(),
                object.name_any(),
            )
        });
        for (row, mut entry) in entries {
            self.reconcile(&row, &mut entry).await;
            self.insert(row, entry);
        }
        self.controller.round = Round::default();
    }

    async fn reconcile(&mut self, row: &str, entry: &mut Entry) {
        let mut object = entry.object.expand();
        match self
            .controller
            .reconcile(&mut object, &mut entry.memory)
            .await
        {
            Ok(()) => {
                let written = CompactObject::new(&object);
                if written != *entry.object {
                    entry.object = Arc::new(written);
                }
            }
            Err(failure) => {
                if let Some(cause) = explain_failed_write(&failure) {
                    self.failures
                        .insert(row.to_owned(), format!("{row}: {cause}"));
                }
            }
        }
        if entry.memory.settled.is_none() {
            _ = self.retries.unbounded_send(ScheduleRequest {
                message: row.to_owned(),
                run_at: Instant::now() + entry.memory.retry_delay().min(self.context.resync),
            });
        }
    }
}
