//! The two questions: what is there, and what has changed since.

use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use kube::api::{ListParams, WatchParams};
use kube::core::{Request, WatchEvent};
use serde::Deserialize;
use tokio::time::{Instant, timeout, timeout_at};

use crate::failure::Failure;
use crate::known::Known;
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

type Response<'a, T> = BoxFuture<'a, Result<T, Failure>>;

/// All that depends on a kind's type. Behind this, the follower is compiled once and not for each kind.
pub struct Kind {
    pub name: &'static str,
    pub is_optional: bool,
    pub is_complete: fn(bool) -> Option<Report>,
    pub complete_list: fn(&mut Known) -> Vec<Report>,
    pub page: fn(&kube::Client, Option<String>) -> Response<'_, Page>,
    pub changes: fn(&kube::Client, String) -> Response<'_, Changes>,
}

pub trait AnyObject: Send {
    fn version(&self) -> &String;
    fn add_to(self: Box<Self>, known: &mut Known) -> Vec<Report>;
    fn remove_from(&self, known: &mut Known) -> Option<Report>;
}

/// Some of all objects.
pub struct Page {
    pub objects: Vec<Box<dyn AnyObject>>,
    /// Of the whole list.
    pub version: String,
    /// Asks for the next page; none = this is the last.
    pub rest: Option<String>,
}

/// Since a version.
pub struct Changes {
    events: BoxStream<'static, Result<Change, Failure>>,
    opened_at: Instant,
}

pub enum Change {
    /// New or changed.
    There(Box<dyn AnyObject>),
    Deleted(Box<dyn AnyObject>),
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

impl<K: Object> AnyObject for K {
    fn version(&self) -> &String {
        &self.metadata().resource_version
    }

    fn add_to(self: Box<Self>, known: &mut Known) -> Vec<Report> {
        known.there(*self)
    }

    fn remove_from(&self, known: &mut Known) -> Option<Report> {
        known.deleted(self)
    }
}

impl Kind {
    pub fn of<K: Object>() -> Self {
        Self {
            name: K::KIND,
            is_optional: K::IS_OPTIONAL,
            is_complete: K::is_complete,
            complete_list: Known::complete_list::<K>,
            page: |client, rest| Box::pin(page::<K>(client, rest)),
            changes: |client, since| Box::pin(changes::<K>(client, since)),
        }
    }
}

/// A page of what is there; the first one for none.
async fn page<K: Object>(client: &kube::Client, rest: Option<String>) -> Result<Page, Failure> {
    let parameters = ListParams {
        limit: Some(PAGE_SIZE),
        continue_token: rest,
        ..ListParams::default()
    };
    let request = Request::new(K::path()).list(&parameters);
    let request = request.map_err(kube::Error::BuildRequest)?;
    let list: List<K> = timeout(ANSWER_WITHIN, client.request(request)).await??;
    let items = list.items.unwrap_or_default().into_iter();
    Ok(Page {
        objects: items.map(|one| Box::new(one) as _).collect(),
        version: list.metadata.resource_version,
        rest: Some(list.metadata.rest).filter(|rest| !rest.is_empty()),
    })
}

/// What has changed since a version, and changes from now on.
async fn changes<K: Object>(client: &kube::Client, since: String) -> Result<Changes, Failure> {
    let parameters = WatchParams {
        timeout: Some(WATCH_FOR.as_secs() as u32),
        ..WatchParams::default()
    };
    let request = Request::new(K::path()).watch(&parameters, &since);
    let request = request.map_err(kube::Error::BuildRequest)?;
    let events = timeout(ENDED_WITHIN, client.request_events::<K>(request)).await??;
    let events = Box::pin(events.map(|event| match event? {
        WatchEvent::Added(one) | WatchEvent::Modified(one) => Ok(Change::There(Box::new(one))),
        WatchEvent::Deleted(one) => Ok(Change::Deleted(Box::new(one))),
        WatchEvent::Bookmark(bookmark) => Ok(Change::Nothing(bookmark.metadata.resource_version)),
        WatchEvent::Error(status) => Err(Failure::Refused(status)),
    }));
    Ok(Changes {
        events,
        opened_at: Instant::now(),
    })
}

// === impl Changes ===

impl Changes {
    /// The latest time at which the server can have sent what was just read.
    pub fn sent_at(&self) -> Instant {
        Instant::now().min(self.opened_at + WATCH_FOR)
    }

    /// None when the server has ended the watch.
    pub async fn next(&mut self) -> Result<Option<Change>, Failure> {
        let event = timeout_at(self.opened_at + ENDED_WITHIN, self.events.next()).await?;
        event.transpose()
    }
}
