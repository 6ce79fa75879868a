//! A watch: a line of JSON for each change, until it has lasted long enough or fails.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::answer::status;
use super::faults::{Deafness, Fault};
use super::path::Target;
use super::store::Change;
use super::{Inner, lock};

/// More often than a real one, so that each test sees some.
const BOOKMARK_EVERY: Duration = Duration::from_millis(500);

struct Watch {
    inner: Arc<Inner>,
    target: Target,
    changed: tokio::sync::watch::Receiver<u64>,
    version: u64,
    /// The last changes that were said.
    said: Vec<Change>,
    ends_at: Instant,
    /// Ends after so many changes.
    left: Option<u64>,
    is_over: bool,
}

/// The answer goes on for as long as the watch does.
pub(super) fn answer(
    inner: Arc<Inner>,
    target: Target,
    query: &HashMap<String, String>,
) -> Response {
    let number = |name: &str| query.get(name).and_then(|text| text.parse::<u64>().ok());
    let question = target.resource.clone();
    let forgets = inner.plan.strikes(Fault::Forgetting, &question).is_some();
    let watch = Watch {
        changed: inner.changed.subscribe(),
        version: number("resourceVersion")
            .filter(|_| !forgets)
            .unwrap_or_default(),
        said: Vec::new(),
        ends_at: Instant::now() + Duration::from_secs(number("timeoutSeconds").unwrap_or(300)),
        left: inner.plan.ends_after(&question),
        is_over: false,
        inner,
        target,
    };
    let lines = stream::unfold(watch, async |mut watch| {
        let line = watch.next().await?;
        Some((line, watch))
    });
    Body::from_stream(lines).into_response()
}

impl Watch {
    /// The next lines; an error cuts the connection.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.inner.plan.deafness == Some(Deafness::ToWatches) {
            return std::future::pending().await;
        }
        while !self.is_over {
            self.changed.borrow_and_update();
            if self.inner.plan.is_down() {
                self.is_over = true;
                return Some(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let (known, newest) = {
                let store = lock(&self.inner.store);
                (store.since(&self.target, self.version), store.version())
            };
            match known {
                None if self.inner.plan.deafness == Some(Deafness::ToGone) => self.version = newest,
                None => {
                    self.is_over = true;
                    let gone = (
                        410,
                        "Expired",
                        format!("too old resource version: {}", self.version),
                    );
                    return Some(Ok(line("ERROR", &status(&gone))));
                }
                Some(changes) if !changes.is_empty() => return Some(self.say(changes)),
                Some(_) => {
                    self.version = newest;
                    let until = self.ends_at.min(Instant::now() + BOOKMARK_EVERY);
                    if timeout_at(until, self.changed.changed()).await.is_err() {
                        self.is_over = Instant::now() >= self.ends_at;
                        return Some(Ok(self.bookmark()));
                    }
                }
            }
        }
        None
    }

    fn say(&mut self, mut changes: Vec<Change>) -> io::Result<Bytes> {
        if let Some(left) = &mut self.left {
            changes.truncate(*left as usize);
            *left -= changes.len() as u64;
            self.is_over = *left == 0;
        }
        if let Some(last) = changes.last() {
            self.version = last.version;
        }
        let again = self
            .inner
            .plan
            .strikes(Fault::RepeatedEvents, &self.target.resource);
        let again = again.map_or(&[][..], |_| &self.said);
        let lines = again.iter().chain(&changes).filter(|change| {
            change.what != "DELETED" || self.inner.plan.deafness != Some(Deafness::ToDeletes)
        });
        let mut text: Vec<u8> = lines
            .flat_map(|change| line(change.what, &change.object))
            .collect();
        if self.is_over && self.version.is_multiple_of(2) {
            // Half a line more, as when a connection breaks.
            text.extend(b"{\"type\":\"MODI");
        }
        self.said = changes;
        Ok(text.into())
    }

    /// Nothing of this kind has changed up to here.
    fn bookmark(&self) -> Bytes {
        let metadata = json!({"resourceVersion": self.version.to_string()});
        line(
            "BOOKMARK",
            &json!({"kind": "Any", "apiVersion": "v1", "metadata": metadata}),
        )
    }
}

fn line(what: &str, object: &Value) -> Bytes {
    let mut text = json!({"type": what, "object": object}).to_string();
    text.push('\n');
    text.into()
}
