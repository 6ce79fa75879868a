//! Berth's troubles as events of the objects that they are about: `kubectl describe` shows them there.
//!
//! One event for each object and reason, which counts how often it was said. Its name follows from these, so that the next operator goes on with it.

mod due;

mod warning;
pub use warning::{named, warn_once, warning};

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{ListTroublesRequest, Trouble};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::{Event, EventSeries};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use tokio::time::Instant;
use tracing::info;

use crate::failure::{CONFLICT, Failure, NOT_FOUND, within};
use crate::known::Directory;
use crate::objects::{Name, NetworkPolicy, Object};
use crate::runner::{Runner, TaskError};
use due::Due;

/// A pod that waits for so long is worth a word.
pub const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The action of events about NetworkPolicies.
const ENFORCE: &str = "EnforcePolicy";

/// Writes what Berth says is wrong, for as long as it is called.
pub struct Events {
    kubernetes: kube::Client,
    /// Berth's name for this Kubernetes cluster, whose pods get the events.
    cluster: String,
    /// Where the objects' uids are.
    objects: Directory,
    due: Due<(String, String)>,
    started: Instant,
}

// === impl Events ===

impl Events {
    /// Asks nobody yet.
    pub fn new(kubernetes: kube::Client, cluster: &str, objects: Directory) -> Self {
        Self {
            kubernetes,
            cluster: cluster.to_owned(),
            objects,
            due: Due::default(),
            started: Instant::now(),
        }
    }

    /// For ever: that an event cannot be written keeps nobody from telling facts.
    pub async fn run(mut self, berth: &Client, runner: &Runner) -> Infallible {
        let task = runner
            .task("write Kubernetes events")
            .at_most_every(LOOK_EVERY);
        task.run(async || -> Result<(), TaskError> {
            let cluster = self.cluster.clone();
            let answer = berth.list_troubles(ListTroublesRequest { cluster }).await?;
            Ok(self.write(answer.troubles).await?)
        })
        .await
    }

    /// Writes those that are due. Call it at most every [`LOOK_EVERY`].
    pub async fn write(&mut self, troubles: Vec<Trouble>) -> Result<(), Failure> {
        let events = troubles.into_iter().filter_map(|one| self.event(one));
        // Several pods of one workload may wait for the same.
        let events: BTreeMap<_, Event> = events.map(|event| (key(&event), event)).collect();
        // After an upgrade every policy may have a trouble. They must not use up the writes that duplicates and waiting pods need.
        let mut events = Vec::from_iter(events);
        events.sort_by_key(|(_, event)| {
            (
                event.reason.as_deref() != Some("DuplicateAddress"),
                event.action.as_deref() == Some(ENFORCE),
            )
        });
        let (keys, events): (Vec<_>, Vec<_>) = events.into_iter().unzip();
        let mut outcome = Ok(());
        for (place, said) in self.due.look(&keys, self.started.elapsed()) {
            let (event, key) = (&events[place], &keys[place]);
            match self.say(event, said).await {
                Ok(count) => self.due.wrote(key.clone(), count, self.started.elapsed()),
                Err(failure) if failure.is(NOT_FOUND) => self.due.lost(key),
                // A namespace that is being deleted takes no events.
                Err(Failure::Refused(status)) if status.message.contains("being terminated") => {}
                Err(failure) => outcome = Err(failure),
            }
        }
        outcome
    }

    /// None if the object is not there, or is none that is followed.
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
            // Its cause and remedy change under one reason, and an event's words cannot. So they are part of the name.
            return Some(warning(
                regarding,
                (ENFORCE, &trouble.reason),
                &trouble.message,
            ));
        }
        let why = ("AssignAddress", trouble.reason.as_str());
        Some(Event {
            metadata: named(&regarding, &trouble.reason),
            ..warning(regarding, why, &trouble.message)
        })
    }

    /// How often it says that it was said, with this time. An event's words stay what they were at first.
    async fn say(&self, event: &Event, said: Option<i32>) -> Result<i32, Failure> {
        let (namespace, name) = key(event);
        let events: Api<Event> = Api::namespaced(self.kubernetes.clone(), &namespace);
        let patch = async |change: &Event| {
            let (parameters, change) = (PatchParams::default(), Patch::Merge(change));
            within(events.patch(&name, &parameters, &change)).await
        };
        let before = match said {
            Some(count) => count,
            None => match within(events.create(&PostParams::default(), event)).await {
                Ok(_) => {
                    info!(%namespace, %name, reason = event.reason, "created an event");
                    return Ok(1);
                }
                // Another operator's, or this one's of some time ago. A change of nothing says what is there.
                Err(failure) if failure.is(CONFLICT) => {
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

/// Namespace and name, which say the object and the reason.
fn key(event: &Event) -> (String, String) {
    let metadata = &event.metadata;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    (text(&metadata.namespace), text(&metadata.name))
}
