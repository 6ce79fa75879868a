//! Sends the list and watch requests for one kind of Kubernetes object, and decodes the responses.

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
use crate::known::KnownObjects;
use crate::objects::Object;

/// The number of objects per page of a list, the same as in client-go. Larger pages strain the API
/// server, and smaller ones make the list slower.
const PAGE_SIZE: u32 = 500;
/// The server-side timeout of each watch.
///
/// If no object changes, the regular end of a watch is the only sign that it still works. The
/// agents stop using their Service data if no such sign arrives for a while. The timeout is short,
/// so that several watches end within that time.
const WATCH_FOR: Duration = Duration::from_secs(5);
/// The timeout for one page of a list. A page of large pods from a busy API server can take several
/// seconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// How long to wait for the API server to end a watch. A watch that is still open after this time
/// is treated as hanging.
const ENDED_WITHIN: Duration = Duration::from_secs(8);

type Response<'a, T> = BoxFuture<'a, Result<T, Failure>>;

/// The operations on one Kubernetes kind, as function pointers. Erasing the type here means that
/// the follower is compiled once instead of once per kind.
pub struct Kind {
    pub name: &'static str,
    pub is_optional: bool,
    pub is_complete: fn(bool) -> Option<Report>,
    pub complete_list: fn(&mut KnownObjects) -> Vec<Report>,
    pub page: fn(&kube::Client, Option<String>) -> Response<'_, Page>,
    pub changes: fn(&kube::Client, String) -> Response<'_, Changes>,
}

/// A Kubernetes object of any watched kind, with its concrete type erased.
pub trait AnyObject: Send {
    fn version(&self) -> &String;
    fn add_to(self: Box<Self>, known: &mut KnownObjects) -> Vec<Report>;
    fn remove_from(&self, known: &mut KnownObjects) -> Option<Report>;
}

/// One page of a list response.
pub struct Page {
    pub objects: Vec<Box<dyn AnyObject>>,
    /// The resource version of the whole list.
    pub version: String,
    /// The continue token for the next page, or `None` on the last page.
    pub continue_token: Option<String>,
}

/// An open watch, which yields the changes since a resource version.
pub struct Changes {
    events: BoxStream<'static, Result<Change, Failure>>,
    opened_at: Instant,
}

pub enum Change {
    /// The object was added or modified.
    Applied(Box<dyn AnyObject>),
    Deleted(Box<dyn AnyObject>),
    /// A bookmark: nothing else of this kind has changed up to the given resource version.
    Bookmark(String),
}

/// The body of a list response. It replaces kube's list type, which keeps a second copy of the
/// whole JSON text while parsing.
#[derive(Deserialize)]
struct List<K> {
    metadata: ListMetadata,
    /// The listed objects. This is optional because the API server may encode an empty list as
    /// null.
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

    fn add_to(self: Box<Self>, known: &mut KnownObjects) -> Vec<Report> {
        known.upsert(*self)
    }

    fn remove_from(&self, known: &mut KnownObjects) -> Option<Report> {
        known.remove(self)
    }
}

impl Kind {
    pub fn of<K: Object>() -> Self {
        Self {
            name: K::KIND,
            is_optional: K::IS_OPTIONAL,
            is_complete: K::completeness_report,
            complete_list: KnownObjects::complete_list::<K>,
            page: |client, rest| Box::pin(page::<K>(client, rest)),
            changes: |client, since| Box::pin(changes::<K>(client, since)),
        }
    }
}

/// Fetches one page of objects. `continue_token` is the continue token, or `None` for the first
/// page.
async fn page<K: Object>(
    client: &kube::Client,
    continue_token: Option<String>,
) -> Result<Page, Failure> {
    let parameters = ListParams {
        limit: Some(PAGE_SIZE),
        continue_token,
        ..ListParams::default()
    };
    let request = Request::new(K::path())
        .list(&parameters)
        .map_err(kube::Error::BuildRequest)?;
    let list: List<K> = timeout(ANSWER_WITHIN, client.request(request)).await??;
    let items = list.items.unwrap_or_default().into_iter();
    Ok(Page {
        objects: items.map(|object| Box::new(object) as _).collect(),
        version: list.metadata.resource_version,
        continue_token: Some(list.metadata.rest).filter(|rest| !rest.is_empty()),
    })
}

/// Opens a watch for all changes after the resource version `since`.
async fn changes<K: Object>(client: &kube::Client, since: String) -> Result<Changes, Failure> {
    let parameters = WatchParams {
        timeout: Some(WATCH_FOR.as_secs() as u32),
        ..WatchParams::default()
    };
    let request = Request::new(K::path())
        .watch(&parameters, &since)
        .map_err(kube::Error::BuildRequest)?;
    let events = timeout(ENDED_WITHIN, client.request_events::<K>(request)).await??;
    let events = Box::pin(events.map(|event| match event? {
        WatchEvent::Added(object) | WatchEvent::Modified(object) => {
            Ok(Change::Applied(Box::new(object)))
        }
        WatchEvent::Deleted(object) => Ok(Change::Deleted(Box::new(object))),
        WatchEvent::Bookmark(bookmark) => Ok(Change::Bookmark(bookmark.metadata.resource_version)),
        WatchEvent::Error(status) => Err(Failure::Refused(status)),
    }));
    Ok(Changes {
        events,
        opened_at: Instant::now(),
    })
}

// === impl Changes ===

impl Changes {
    /// Returns the latest time at which the API server could have sent the event that was just
    /// read.
    pub fn sent_at(&self) -> Instant {
        Instant::now().min(self.opened_at + WATCH_FOR)
    }

    /// Returns the next change, or `None` once the API server has ended the watch.
    pub async fn next(&mut self) -> Result<Option<Change>, Failure> {
        let event = timeout_at(self.opened_at + ENDED_WITHIN, self.events.next()).await?;
        event.transpose()
    }
}
