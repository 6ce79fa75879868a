//! Publishes the problems that the servers report as Kubernetes events on the affected objects, so
//! that `kubectl describe` shows them.
//!
//! There is one event for each object and reason, with a count of its repetitions. The event's name
//! is derived from the object and reason, so a new leading operator continues the same event.

mod due;

mod warning;
pub use warning::{CLUSTER_EVENTS, event_metadata, warn_once, warning};

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::reason::Reason;
use berth_proto::v1::{ListTroublesRequest, Trouble};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::{Event, EventSeries};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use tokio::time::Instant;
use tracing::info;

use crate::failure::{CONFLICT, Failure, NOT_FOUND, with_timeout};
use crate::known::Directory;
use crate::objects::{Name, NetworkPolicy, Object};
use crate::runner::{Runner, TaskError};
use crate::terms::RefusalCause;
use due::Due;

/// How often the servers are asked for problems. A pod that has waited this long for an address
/// should get an event.
pub const POLL_EVERY: Duration = Duration::from_secs(10);
/// The `action` field of events about NetworkPolicies.
const ENFORCE: &str = "EnforcePolicy";

/// Polls the servers for problems, and writes them as Kubernetes events.
pub struct Events {
    kubernetes: kube::Client,
    /// The name by which Berth's servers identify this Kubernetes cluster.
    cluster: String,
    /// The index of the objects that the operator watches. It provides the uid of the object that
    /// an event is about.
    objects: Directory,
    due: Due<(String, String)>,
    started: Instant,
}

// === impl Events ===

impl Events {
    /// Creates the event writer. It makes no requests until it is run.
    pub fn new(kubernetes: kube::Client, cluster: &str, objects: Directory) -> Self {
        Self {
            kubernetes,
            cluster: cluster.to_owned(),
            objects,
            due: Due::default(),
            started: Instant::now(),
        }
    }

    /// Polls for problems and writes events forever. Errors are only retried, so a failure to write
    /// events never stops the operator's reports to the servers.
    pub async fn run(mut self, berth: &Client, runner: &Runner) -> Infallible {
        let task = runner
            .task("write Kubernetes events")
            .at_most_every(POLL_EVERY);
        task.run(async || -> Result<(), TaskError> {
            let cluster = self.cluster.clone();
            let answer = berth.list_troubles(ListTroublesRequest { cluster }).await?;
            Ok(self.write(answer.troubles).await?)
        })
        .await
    }

    /// Writes an event for each problem that is new or due to be repeated. Call this at most once
    /// per [`POLL_EVERY`], which keeps the write rate limited.
    pub async fn write(&mut self, troubles: Vec<Trouble>) -> Result<(), Failure> {
        let events = troubles
            .into_iter()
            .filter_map(|trouble| self.event(trouble));
        // Remove duplicate events. Several pods of one workload may be waiting for the same reason.
        let events: BTreeMap<_, Event> = events.map(|event| (key(&event), event)).collect();
        // Only a few events are written per round, so their order matters. Events about duplicate
        // IP addresses go first, and events about NetworkPolicies go last. After an upgrade, every
        // policy may have a problem, and those events must not delay the ones for waiting pods.
        let mut events = Vec::from_iter(events);
        events.sort_by_key(|(_, event)| {
            (
                event.reason.as_deref().map(Reason::named) != Some(Reason::DuplicateAddress),
                event.action.as_deref() == Some(ENFORCE),
            )
        });
        let (keys, events): (Vec<_>, Vec<_>) = events.into_iter().unzip();
        let mut outcome = Ok(());
        for (index, previous_count) in self.due.select_due(&keys, self.started.elapsed()) {
            let event = &events[index];
            let key = &keys[index];
            match self.create_or_repeat(event, previous_count).await {
                Ok(count) => self
                    .due
                    .record_write(key.clone(), count, self.started.elapsed()),
                Err(failure) if failure.has_status(NOT_FOUND) => self.due.forget(key),
                // Ignore the refusal if the namespace is being deleted, because it no longer
                // accepts events.
                Err(failure) if failure.has_cause(RefusalCause::NamespaceTerminating) => {}
                Err(failure) => outcome = Err(failure),
            }
        }
        outcome
    }

    /// Builds the event for a problem. Returns `None` if the object does not exist, or if the
    /// operator does not watch its kind.
    fn event(&self, trouble: Trouble) -> Option<Event> {
        let name = Name {
            namespace: trouble.namespace,
            name: trouble.name,
        };
        let (api_version, uid) = self.objects.find(&trouble.kind, &name)?;
        let is_policy = trouble.kind == NetworkPolicy::TYPE.1;
        let regarding = ObjectReference {
            api_version: Some(api_version.to_owned()),
            kind: Some(trouble.kind),
            namespace: Some(name.namespace).filter(|namespace| !namespace.is_empty()),
            name: Some(name.name),
            uid: Some(uid),
            ..ObjectReference::default()
        };
        if is_policy {
            // The message for a policy can change while the reason stays the same, but an event's
            // text is immutable. So include the message in the hash that names the event. A changed
            // message then creates a new event.
            return Some(warning(
                regarding,
                ENFORCE,
                &trouble.reason,
                &trouble.message,
            ));
        }
        Some(Event {
            metadata: event_metadata(&regarding, &trouble.reason),
            ..warning(
                regarding,
                "AssignAddress",
                &trouble.reason,
                &trouble.message,
            )
        })
    }

    /// Creates the event, or increments its count if it already exists. Returns the new count. An
    /// existing event keeps its original message.
    ///
    /// `previous_count` is the count that this operator last wrote for the event, if any.
    async fn create_or_repeat(
        &self,
        event: &Event,
        previous_count: Option<i32>,
    ) -> Result<i32, Failure> {
        let (namespace, name) = key(event);
        let events: Api<Event> = Api::namespaced(self.kubernetes.clone(), &namespace);
        let patch = async |change: &Event| {
            let parameters = PatchParams::default();
            let change = Patch::Merge(change);
            with_timeout(events.patch(&name, &parameters, &change)).await
        };
        let before = match previous_count {
            Some(count) => count,
            None => match with_timeout(events.create(&PostParams::default(), event)).await {
                Ok(_) => {
                    info!(%namespace, %name, reason = event.reason, "created an event");
                    return Ok(1);
                }
                // The event already exists, from another operator or from an earlier write by this
                // one. Read its count with an empty patch, which returns the object.
                Err(failure) if failure.has_status(CONFLICT) => {
                    let there = patch(&Event::default()).await?;
                    there.series.map_or(1, |series| series.count)
                }
                Err(failure) => return Err(failure),
            },
        };
        let count = before.saturating_add(1);
        let series = EventSeries {
            count,
            last_observed_time: MicroTime(Timestamp::now()),
        };
        let again = Event {
            series: Some(series),
            ..Event::default()
        };
        patch(&again).await?;
        Ok(count)
    }
}

/// Returns the event's namespace and name, which together identify its object and reason.
fn key(event: &Event) -> (String, String) {
    let metadata = &event.metadata;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    (text(&metadata.namespace), text(&metadata.name))
}
