//! Builds and writes warning events about Kubernetes objects, which `kubectl describe` shows.

use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use tracing::warn;

use crate::chain;
use crate::failure::{CONFLICT, with_timeout};

/// The longest event message that the API server accepts.
const NOTE_BYTES_MAX: usize = 1_024;
/// The longest object name that the API server accepts.
const NAME_BYTES_MAX: usize = 253;
/// The namespace for events about cluster-scoped objects. Kubernetes allows only this one and
/// `default`. Tenants often work in `default`, and these events name other tenants' pods and
/// claims.
pub const CLUSTER_EVENTS: &str = "kube-system";

/// Builds a warning event about the given object. The event's name is derived from the object,
/// `reason` and `note`, so repeating the same warning gives the same name.
pub fn warning(regarding: ObjectReference, action: &str, reason: &str, note: &str) -> Event {
    Event {
        metadata: event_metadata(&regarding, (reason, note)),
        regarding: Some(regarding),
        event_time: Some(MicroTime(Timestamp::now())),
        type_: Some("Warning".to_owned()),
        action: Some(action.to_owned()),
        reason: Some(reason.to_owned()),
        note: Some(truncate(note, NOTE_BYTES_MAX).to_owned()),
        reporting_controller: Some("berth.io/operator".to_owned()),
        reporting_instance: Some("berth-operator".to_owned()),
        ..Event::default()
    }
}

/// Returns metadata with a deterministic event name, so that each object has only one event for
/// each `topic`.
pub fn event_metadata(regarding: &ObjectReference, topic: impl Hash) -> ObjectMeta {
    let mut hasher = DefaultHasher::new();
    (&regarding.uid, topic).hash(&mut hasher);
    let hash = format!(".{:016x}", hasher.finish());
    let name = regarding.name.as_deref().unwrap_or_default();
    let stem = truncate(name, NAME_BYTES_MAX - hash.len()).trim_end_matches(['.', '-']);
    let namespace = regarding.namespace.as_deref().unwrap_or(CLUSTER_EVENTS);
    ObjectMeta {
        name: Some(format!("{stem}{hash}")),
        namespace: Some(namespace.to_owned()),
        ..ObjectMeta::default()
    }
}

/// Creates and logs the event, unless it already exists. Kubernetes keeps an event for an hour, so
/// repeated calls do not flood the log.
pub async fn warn_once(kubernetes: &kube::Client, event: Event) {
    let namespace = event.metadata.namespace.as_deref().unwrap_or_default();
    let events: Api<Event> = Api::namespaced(kubernetes.clone(), namespace);
    let unwritten = match with_timeout(events.create(&PostParams::default(), &event)).await {
        Err(failure) if failure.has_status(CONFLICT) => return,
        written => written.err().map(|failure| chain(&failure)),
    };
    let ObjectReference {
        kind,
        namespace,
        name,
        ..
    } = event.regarding.unwrap_or_default();
    warn!(
        kind,
        namespace,
        name,
        reason = event.reason,
        unwritten,
        "{}",
        event.note.unwrap_or_default()
    );
}

/// Truncates `text` to at most `bytes` bytes, at a character boundary.
fn truncate(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
