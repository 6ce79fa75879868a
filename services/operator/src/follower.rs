//! Lists and watches one kind of Kubernetes object. It lists again when a watch expires or hangs,
//! or when etcd was restored.
//!
//! If the API server has not answered for a minute, the operator exits. The servers trust the
//! reported state for as long as the operator stays connected, so staying connected would make them
//! rely on outdated state.

mod ask;

use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::failure::{FORBIDDEN, Failure, GONE, NOT_FOUND, TIMEOUT};
use crate::health::KindMetrics;
use crate::known::KnownObjects;
use crate::objects::Object;
use crate::pauses::Backoff;
use crate::{Error, chain};
use ask::{Change, Kind};

/// How long the API server may be unreachable before the operator exits.
///
/// The servers should not base decisions on Kubernetes state that is older than two minutes. They
/// keep using the last report for a grace period after the operator exits. This limit is short, so
/// that the two periods together are not much longer than two minutes.
const MAX_API_OUTAGE: Duration = Duration::from_secs(60);
/// How long to wait before retrying a kind that RBAC forbids. Permissions only change when a person
/// edits them, so frequent retries would not help.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(10);

/// The shortest interval between two `FollowerUpdate::Confirmed` messages from a busy watch. Each
/// such message says that the watch is up to date.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// The next step after a watch has ended: start another watch, or list all objects again.
enum Next {
    Watch,
    List,
}

/// A message from a [`Follower`], which watches one kind of object, to the task that reports to the
/// servers.
#[derive(Debug)]
pub enum FollowerUpdate {
    /// Reports about changed objects, in the order of the changes.
    Facts(Vec<Report>),
    /// A new list of this kind is starting, so changes since the last `Confirmed` message may have
    /// been missed.
    Listing(&'static str),
    /// All changes of this kind up to the given time have been sent. The first such message follows
    /// a complete list.
    Confirmed(&'static str, Instant),
    /// The watch of this kind has failed. No changes will arrive until the next `Confirmed`
    /// message.
    Interrupted(&'static str),
    /// This optional kind cannot be watched at present, because RBAC forbids it or its CRD is not
    /// installed.
    Forbidden(&'static str),
}

/// Lists and watches the Kubernetes objects of one kind, and converts their changes into reports
/// for the servers.
pub struct Follower {
    kubernetes: kube::Client,
    kind: Kind,
    updates: mpsc::Sender<FollowerUpdate>,
    seen: KindMetrics,
    known: KnownObjects,
    pauses: Backoff,
    /// The time of the last response from the API server.
    last_response_at: Instant,
    /// The time at which the last request was sent to the API server.
    last_request_at: Instant,
    confirmed_at: Option<Instant>,
    /// True if the last request failed because the kind is forbidden or not installed. It prevents
    /// repeated log messages.
    is_forbidden: bool,
}

// === impl Follower ===

impl Follower {
    /// Creates a follower for the kind `K`. It makes no requests until it is run.
    pub fn new<K: Object>(
        kubernetes: kube::Client,
        updates: mpsc::Sender<FollowerUpdate>,
        known: KnownObjects,
        seen: KindMetrics,
    ) -> Self {
        Self {
            kubernetes,
            kind: Kind::of::<K>(),
            updates,
            seen,
            known,
            pauses: Backoff::new(),
            last_response_at: Instant::now(),
            last_request_at: Instant::now(),
            confirmed_at: None,
            is_forbidden: false,
        }
    }

    /// Lists and watches the objects until a fatal error occurs, and returns that error.
    pub async fn run(mut self, mut restores: watch::Receiver<()>) -> Error {
        loop {
            let followed = match self.list().await {
                Ok(version) => self.watch_from(version, &mut restores).await,
                Err(failure) => self.handle_failure(failure).await,
            };
            if let Err(error) = followed {
                return error;
            }
        }
    }

    /// Lists all objects, and reports those that are new, changed or gone. Returns the resource
    /// version from which to watch.
    async fn list(&mut self) -> Result<String, Failure> {
        self.send(FollowerUpdate::Listing(self.kind.name)).await;
        self.known.begin_list();
        // All pages of a list come from the same snapshot, so the list is only as fresh as its
        // first request.
        let mut rest = None;
        let mut version = None;
        let listed_at = Instant::now();
        loop {
            self.last_request_at = Instant::now();
            let page = (self.kind.page)(&self.kubernetes, rest).await?;
            self.record_response();
            for object in page.objects {
                let facts = object.add_to(&mut self.known);
                self.send(FollowerUpdate::Facts(facts)).await;
            }
            let version = version.get_or_insert(page.version);
            rest = page.continue_token;
            if rest.is_none() {
                let gone = (self.kind.complete_list)(&mut self.known);
                self.send(FollowerUpdate::Facts(gone)).await;
                self.send(FollowerUpdate::Facts(Vec::from_iter((self
                    .kind
                    .is_complete)(
                    true
                ))))
                .await;
                if self.confirmed_at.is_none() || self.is_forbidden {
                    info!(kind = self.kind.name, count = self.known.count(), "listed");
                }
                self.seen.count_list();
                self.is_forbidden = false;
                self.confirm(listed_at).await;
                return Ok(version.clone());
            }
        }
    }

    /// Watches from `version` and reports changes. Returns `Ok` when a new list is needed.
    async fn watch_from(
        &mut self,
        mut version: String,
        restores: &mut watch::Receiver<()>,
    ) -> Result<(), Error> {
        // Stop watching if etcd was restored. The resource version then belongs to a different
        // history, and a watch from it would silently skip changes.
        while !restores.borrow_and_update().has_changed() {
            match self.watch(&mut version).await {
                // The API server ends each watch after its timeout. Continue from the last version
                // with a new watch.
                Ok(Next::Watch) => self.pause().await,
                Ok(Next::List) => return Ok(()),
                Err(failure) if failure.has_status(TIMEOUT) => {
                    return self.handle_failure(failure).await;
                }
                Err(failure) if failure.has_status(GONE) => {
                    info!(
                        kind = self.kind.name,
                        version,
                        "the Kubernetes watch expired, which is normal; listing the objects again"
                    );
                    return Ok(());
                }
                Err(failure) => self.handle_failure(failure).await?,
            }
            // If access to this kind was forbidden, list it again. It counts as complete only after
            // a successful list.
            if self.is_forbidden {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn watch(&mut self, version: &mut String) -> Result<Next, Failure> {
        self.last_request_at = Instant::now();
        let mut changes = (self.kind.changes)(&self.kubernetes, version.clone()).await?;
        loop {
            match changes.next().await {
                Ok(Some(change)) => self.apply_change(change, version).await,
                // A watch that ends almost immediately does not show that the objects are up to
                // date, because a proxy may be closing every watch.
                Ok(None) if self.last_request_at.elapsed() < CONFIRM_EVERY => {
                    return Ok(Next::Watch);
                }
                Ok(None) => {
                    self.confirm(changes.sent_at()).await;
                    return Ok(Next::Watch);
                }
                Err(Failure::TimedOut(_)) if self.last_response_at > self.last_request_at => {
                    return Ok(Next::Watch);
                }
                // The watch timed out without any response. The next one may hang too, so list the
                // objects to get their current state.
                Err(Failure::TimedOut(_)) => {
                    debug!(
                        kind = self.kind.name,
                        "the watch neither spoke nor ended; listing the objects again"
                    );
                    self.send(FollowerUpdate::Interrupted(self.kind.name)).await;
                    return Ok(Next::List);
                }
                Err(failure) => return Err(failure),
            }
            let sent_at = changes.sent_at();
            if self
                .confirmed_at
                .is_none_or(|at| at + CONFIRM_EVERY <= sent_at)
            {
                self.confirm(sent_at).await;
            }
        }
    }

    async fn apply_change(&mut self, change: Change, version: &mut String) {
        self.record_response();
        let facts = match change {
            Change::Applied(object) => {
                version.clone_from(object.version());
                object.add_to(&mut self.known)
            }
            Change::Deleted(object) => {
                version.clone_from(object.version());
                object.remove_from(&mut self.known).into_iter().collect()
            }
            Change::Bookmark(now) => {
                *version = now;
                return;
            }
        };
        self.pauses.reset();
        self.send(FollowerUpdate::Facts(facts)).await;
    }

    async fn confirm(&mut self, at: Instant) {
        self.record_response();
        self.confirmed_at = Some(at);
        self.send(FollowerUpdate::Confirmed(self.kind.name, at))
            .await;
    }

    fn record_response(&mut self) {
        self.last_response_at = Instant::now();
    }

    async fn send(&mut self, update: FollowerUpdate) {
        self.seen.set_object_count(self.known.count());
        // Ignore a send error. It means that the receiver is gone, and this follower is about to be
        // dropped too.
        drop(self.updates.send(update).await);
    }

    /// Handles a failed list or watch, and waits before the next attempt. Returns an error if the
    /// API server has not answered for longer than `MAX_API_OUTAGE`.
    async fn handle_failure(&mut self, failure: Failure) -> Result<(), Error> {
        if let Some(incomplete) = (self.kind.is_complete)(false)
            .filter(|_| failure.has_status(NOT_FOUND) || failure.has_status(FORBIDDEN))
        {
            // Tell the servers that the list of this kind is incomplete, and only then report its
            // objects as gone. Otherwise, deleting a CRD would make the servers free the addresses
            // of all its objects.
            let mut facts = vec![incomplete];
            self.known.begin_list();
            facts.extend((self.kind.complete_list)(&mut self.known));
            self.send(FollowerUpdate::Facts(facts)).await;
            // The CRD is not installed, which is normal. Set the flag here so that
            // `handle_forbidden` does not log a warning.
            if failure.has_status(NOT_FOUND) && !std::mem::replace(&mut self.is_forbidden, true) {
                self.send(FollowerUpdate::Forbidden(self.kind.name)).await;
            }
            self.handle_forbidden().await;
            return Ok(());
        }
        if self.kind.is_optional && failure.has_status(FORBIDDEN) {
            self.handle_forbidden().await;
            return Ok(());
        }
        self.send(FollowerUpdate::Interrupted(self.kind.name)).await;
        let for_so_long = self.last_response_at.elapsed();
        if for_so_long > MAX_API_OUTAGE {
            return Err(Error::Blind {
                kind: self.kind.name,
                elapsed: for_so_long,
                source: Box::new(failure),
            });
        }
        warn!(
            kind = self.kind.name,
            failure = chain(&failure),
            "cannot list or watch Kubernetes objects of this kind; trying again"
        );
        self.pause().await;
        Ok(())
    }

    async fn handle_forbidden(&mut self) {
        self.record_response();
        if !std::mem::replace(&mut self.is_forbidden, true) {
            warn!(
                "the operator is not allowed to read {0}, so changes to them have no effect; allow its ClusterRole to list and watch {0}",
                self.kind.name
            );
            self.send(FollowerUpdate::Forbidden(self.kind.name)).await;
        }
        sleep(FORBIDDEN_PAUSE).await;
    }

    async fn pause(&mut self) {
        let lasted = self.last_request_at.elapsed();
        sleep(self.pauses.next_delay(lasted)).await;
    }
}
