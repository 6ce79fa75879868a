//! The two questions: what is there, and what has changed since.

use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use kube::api::{ListParams, WatchParams};
use kube::core::{Request, WatchEvent};
use serde::Deserialize;
use tokio::time::{Instant, timeout, timeout_at};

use crate::failure::Failure;
use crate::objects::Object;

/// As client-go has it: larger pages hurt the API server, smaller ones take longer.
const PAGE_SIZE: u32 = 500;
/// The server ends a watch after so long. Where nothing changes, only that shows that the watch is alive, and nodes need to know it
/// several times before their Services expire.
const WATCH_FOR: Duration = Duration::from_secs(5);
/// A page of large pods from a busy server takes seconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// A watch that has not ended by then is given up.
const ENDED_WITHIN: Duration = Duration::from_secs(8);

/// Asks for one kind.
pub struct Ask<K> {
    kubernetes: kube::Client,
    request: Request,
    kind: PhantomData<fn() -> K>,
}

/// Some of all objects.
pub struct Page<K> {
    pub objects: Vec<K>,
    /// Of the whole list.
    pub version: String,
    /// Asks for the next page; none = this is the last.
    pub rest: Option<String>,
}

/// Since a version.
pub struct Changes<K> {
    events: Pin<Box<dyn Stream<Item = kube::Result<WatchEvent<K>>> + Send>>,
    opened_at: Instant,
}

pub enum Change<K> {
    /// New or changed.
    There(K),
    Deleted(K),
    /// Of this kind, up to this version.
    Nothing(String),
}

/// kube's own list type keeps the whole text once more while it reads it.
#[derive(Deserialize)]
struct List<K> {
    metadata: ListMetadata,
    /// Go writes an empty list as null.
    items: Option<Vec<K>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    resource_version: String,
    #[serde(default, rename = "continue")]
    rest: String,
}

// === impl Ask ===

impl<K: Object> Ask<K> {
    pub fn new(kubernetes: kube::Client) -> Self {
        Self {
            kubernetes,
            request: Request::new(K::PATH),
            kind: PhantomData,
        }
    }

    /// A page of what is there; the first one for none.
    pub async fn page(&self, rest: Option<String>) -> Result<Page<K>, Failure> {
        let parameters = ListParams {
            limit: Some(PAGE_SIZE),
            continue_token: rest,
            ..ListParams::default()
        };
        let request = self.request.list(&parameters);
        let request = request.map_err(kube::Error::BuildRequest)?;
        let list: List<K> = timeout(ANSWER_WITHIN, self.kubernetes.request(request)).await??;
        Ok(Page {
            objects: list.items.unwrap_or_default(),
            version: list.metadata.resource_version,
            rest: Some(list.metadata.rest).filter(|rest| !rest.is_empty()),
        })
    }

    /// What has changed since a version, and changes from now on.
    pub async fn changes(&self, since: &str) -> Result<Changes<K>, Failure> {
        let parameters = WatchParams {
            timeout: Some(WATCH_FOR.as_secs() as u32),
            ..WatchParams::default()
        };
        let request = self.request.watch(&parameters, since);
        let request = request.map_err(kube::Error::BuildRequest)?;
        let events = timeout(ENDED_WITHIN, self.kubernetes.request_events(request)).await??;
        let events = Box::pin(events);
        Ok(Changes {
            events,
            opened_at: Instant::now(),
        })
    }
}

// === impl Changes ===

impl<K> Changes<K> {
    /// The latest time at which the server can have sent what was just read.
    pub fn sent_at(&self) -> Instant {
        Instant::now().min(self.opened_at + WATCH_FOR)
    }

    /// None when the server has ended the watch.
    pub async fn next(&mut self) -> Result<Option<Change<K>>, Failure> {
        let Some(event) =
            timeout_at(self.opened_at + ENDED_WITHIN, self.events.try_next()).await??
        else {
            return Ok(None);
        };
        Ok(Some(match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => Change::There(object),
            WatchEvent::Deleted(object) => Change::Deleted(object),
            WatchEvent::Bookmark(bookmark) => Change::Nothing(bookmark.metadata.resource_version),
            WatchEvent::Error(status) => return Err(Failure::Refused(status)),
        }))
    }
}
