//! Follows one kind: a list, then its changes, and a new list when a watch expires or hangs, or etcd was restored.
//!
//! Gives up when the API server has been silent for a minute: what Berth is told counts as true while its source lives.

mod ask;

use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::failure::{FORBIDDEN, Failure, GONE, NOT_FOUND, TIMEOUT};
use crate::health::Seen;
use crate::known::Known;
use crate::objects::Object;
use crate::pauses::Pauses;
use crate::{Error, chain};
use ask::{Change, Kind};

/// Berth decides nothing on facts that are older than two minutes; this and its own patience are hardly more.
const BLIND_AFTER: Duration = Duration::from_secs(60);
/// A role that lacks a right stays so until somebody changes it.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(10);

/// A busy watch confirms no more often.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// How to go on after a watch.
enum Next {
    Watch,
    List,
}

/// What a follower says.
#[derive(Debug)]
pub enum Told {
    /// What is new, in order.
    Facts(Vec<Report>),
    /// A new list of this kind begins, so changes since the last confirmation may have been missed.
    Listing(&'static str),
    /// Every change of this kind up to that time has been told. The first follows a complete list.
    Confirmed(&'static str, Instant),
    /// Changes of this kind do not arrive until its next confirmation.
    Interrupted(&'static str),
    /// This optional kind may not be followed now.
    Forbidden(&'static str),
}

/// Follows objects of one kind.
pub struct Follower {
    kubernetes: kube::Client,
    kind: Kind,
    told: mpsc::Sender<Told>,
    seen: Seen,
    known: Known,
    pauses: Pauses,
    /// When the API server was last heard.
    heard_at: Instant,
    /// When it was last asked.
    asked_at: Instant,
    confirmed_at: Option<Instant>,
    /// The last request was, and the log says so.
    is_forbidden: bool,
}

// === impl Follower ===

impl Follower {
    /// Asks nobody yet.
    pub fn new<K: Object>(
        kubernetes: kube::Client,
        told: mpsc::Sender<Told>,
        known: Known,
        seen: Seen,
    ) -> Self {
        Self {
            kubernetes,
            kind: Kind::of::<K>(),
            told,
            seen,
            known,
            pauses: Pauses::new(),
            heard_at: Instant::now(),
            asked_at: Instant::now(),
            confirmed_at: None,
            is_forbidden: false,
        }
    }

    /// Follows for as long as it can; why it cannot any more.
    pub async fn run(mut self, mut restores: watch::Receiver<()>) -> Error {
        loop {
            let followed = match self.list().await {
                Ok(version) => self.watch_from(version, &mut restores).await,
                Err(failure) => self.failed(failure).await,
            };
            if let Err(error) = followed {
                return error;
            }
        }
    }

    /// Tells all that there is, and what is no more; the version from which to watch.
    async fn list(&mut self) -> Result<String, Failure> {
        self.tell(Told::Listing(self.kind.name)).await;
        self.known.begin_list();
        // All pages show the moment of the first.
        let (mut rest, mut version, listed_at) = (None, None, Instant::now());
        loop {
            self.asked_at = Instant::now();
            let page = (self.kind.page)(&self.kubernetes, rest).await?;
            self.heard();
            for object in page.objects {
                let facts = object.add_to(&mut self.known);
                self.tell(Told::Facts(facts)).await;
            }
            let version = version.get_or_insert(page.version);
            rest = page.rest;
            if rest.is_none() {
                let gone = (self.kind.complete_list)(&mut self.known);
                self.tell(Told::Facts(gone)).await;
                self.tell(Told::Facts(Vec::from_iter((self.kind.is_complete)(true))))
                    .await;
                if self.confirmed_at.is_none() || self.is_forbidden {
                    info!(kind = self.kind.name, count = self.known.count(), "listed");
                }
                self.seen.listed();
                self.is_forbidden = false;
                self.confirm(listed_at).await;
                return Ok(version.clone());
            }
        }
    }

    /// Tells changes until a new list is needed.
    async fn watch_from(
        &mut self,
        mut version: String,
        restores: &mut watch::Receiver<()>,
    ) -> Result<(), Error> {
        // After a restore the version is of another history, and a watch from it would skip changes without an error.
        while !restores.borrow_and_update().has_changed() {
            match self.watch(&mut version).await {
                // The server ends each watch after a while: the next one goes on where this one ended.
                Ok(Next::Watch) => self.pause().await,
                Ok(Next::List) => return Ok(()),
                Err(failure) if failure.is(TIMEOUT) => return self.failed(failure).await,
                Err(failure) if failure.is(GONE) => {
                    info!(
                        kind = self.kind.name,
                        version,
                        "the Kubernetes watch expired, which is normal; listing the objects again"
                    );
                    return Ok(());
                }
                Err(failure) => self.failed(failure).await?,
            }
            // Only a new list makes the kind complete again.
            if self.is_forbidden {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn watch(&mut self, version: &mut String) -> Result<Next, Failure> {
        self.asked_at = Instant::now();
        let mut changes = (self.kind.changes)(&self.kubernetes, version.clone()).await?;
        loop {
            match changes.next().await {
                Ok(Some(change)) => self.take(change, version).await,
                // A proxy that closes each watch at once confirms nothing.
                Ok(None) if self.asked_at.elapsed() < CONFIRM_EVERY => return Ok(Next::Watch),
                Ok(None) => {
                    self.confirm(changes.sent_at()).await;
                    return Ok(Next::Watch);
                }
                Err(Failure::Silence(_)) if self.heard_at > self.asked_at => {
                    return Ok(Next::Watch);
                }
                // The next watch may hang in the same way, so only a list shows what there is.
                Err(Failure::Silence(_)) => {
                    debug!(
                        kind = self.kind.name,
                        "the watch neither spoke nor ended; listing the objects again"
                    );
                    self.tell(Told::Interrupted(self.kind.name)).await;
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

    async fn take(&mut self, change: Change, version: &mut String) {
        self.heard();
        let facts = match change {
            Change::There(object) => {
                version.clone_from(object.version());
                object.add_to(&mut self.known)
            }
            Change::Deleted(object) => {
                version.clone_from(object.version());
                object.remove_from(&mut self.known).into_iter().collect()
            }
            Change::Nothing(now) => {
                *version = now;
                return;
            }
        };
        self.pauses.reset();
        self.tell(Told::Facts(facts)).await;
    }

    async fn confirm(&mut self, at: Instant) {
        self.heard();
        self.confirmed_at = Some(at);
        self.tell(Told::Confirmed(self.kind.name, at)).await;
    }

    fn heard(&mut self) {
        self.heard_at = Instant::now();
    }

    async fn tell(&mut self, told: Told) {
        self.seen.count(self.known.count());
        // Nobody listens any more: then this follower is dropped at once.
        drop(self.told.send(told).await);
    }

    /// Waits before the next try, if there is to be one.
    async fn failed(&mut self, failure: Failure) -> Result<(), Error> {
        if let Some(incomplete) = (self.kind.is_complete)(false)
            .filter(|_| failure.is(NOT_FOUND) || failure.is(FORBIDDEN))
        {
            // First, so that the end of a definition frees no address.
            let mut facts = vec![incomplete];
            self.known.begin_list();
            facts.extend((self.kind.complete_list)(&mut self.known));
            self.tell(Told::Facts(facts)).await;
            // A cluster without the definition is nothing to warn of.
            if failure.is(NOT_FOUND) && !std::mem::replace(&mut self.is_forbidden, true) {
                self.tell(Told::Forbidden(self.kind.name)).await;
            }
            self.forbidden().await;
            return Ok(());
        }
        if self.kind.is_optional && failure.is(FORBIDDEN) {
            self.forbidden().await;
            return Ok(());
        }
        self.tell(Told::Interrupted(self.kind.name)).await;
        let for_so_long = self.heard_at.elapsed();
        if for_so_long > BLIND_AFTER {
            return Err(Error::Blind {
                kind: self.kind.name,
                for_so_long,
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

    async fn forbidden(&mut self) {
        self.heard();
        if !std::mem::replace(&mut self.is_forbidden, true) {
            warn!(
                "the operator is not allowed to read {0}, so changes to them have no effect; allow its ClusterRole to list and watch {0}",
                self.kind.name
            );
            self.tell(Told::Forbidden(self.kind.name)).await;
        }
        sleep(FORBIDDEN_PAUSE).await;
    }

    async fn pause(&mut self) {
        let lasted = self.asked_at.elapsed();
        sleep(self.pauses.after(lasted)).await;
    }
}
