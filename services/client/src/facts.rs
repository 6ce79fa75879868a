//! Reports the state of Kubernetes objects to the servers' leader, as the operator does. The report
//! on one object is called a fact.
//!
//! This module keeps the full list of facts, and streams changes to the leader. If the stream
//! breaks, it automatically starts a new one.

mod age;
mod list;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{FactsAck, FactsReport, RefusalCode};
use futures::channel::mpsc;
use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval_at};
use tonic::Streaming;

use crate::{Client, Error};
use age::LeaderClock;
pub use list::{Facts, PolicyReporting};
use list::{List, Reporting, StreamPosition, report};

/// The interval between heartbeats. The server requires one at least every 30 s.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The heartbeat interval if the heartbeats also report when the API server last confirmed our
/// data. It is short, because the leader sees that data grow older until the next heartbeat
/// arrives.
const AGE_HEARTBEAT: Duration = Duration::from_secs(2);
/// The first pause before reopening the stream. It doubles while streams keep ending quickly, so a
/// server that refuses them is called less and less often.
const REOPEN_AFTER: Duration = Duration::from_millis(200);
/// The longest pause before reopening the stream. It limits how long it takes to notice that a
/// problem has been fixed.
const REOPEN_MAX: Duration = Duration::from_secs(10);

/// Each stream has a 64-bit epoch, and a newer stream has a higher one. This many low bits count
/// the streams of one reporting program. The bits above them hold that program's fencing token.
const STREAM_BITS: u32 = 32;

/// The settings of a program that reports Kubernetes state (facts) to the servers.
/// [`FactsSource::start`] begins the reporting.
#[derive(Clone, Debug)]
pub struct FactsSource {
    /// The name of the Kubernetes cluster to report on. Only one program at a time can report on a
    /// cluster.
    pub cluster: String,
    /// The name of the reporting program, such as "operator" or "loadtest".
    pub source: String,
    /// A number that tells the servers which reporting program is newer, if several take turns. Set
    /// by [`FactsSource::fenced`].
    fencing_token: Option<u32>,
    reporting: Reporting,
    confirmed_at: Option<Instant>,
}

/// A handle to a running report of Kubernetes state (facts). Dropping it ends the stream, after
/// which the reported state becomes stale.
#[derive(Debug)]
pub struct FactsSession {
    list: Arc<List>,
    standing: watch::Receiver<Progress>,
    ending: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// How much of the reported state the leader has acknowledged, and the state of the stream.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// The number of the last change that the leader has acknowledged.
    settled: u64,
    /// The reason why there is currently no stream, if any.
    failure: Option<Error>,
    /// True if the servers have permanently refused our reports, so that no new stream is opened.
    is_over: bool,
}

/// The sending side of one stream of facts to the leader.
struct Feed {
    reports: mpsc::UnboundedSender<FactsReport>,
    version: u64,
    /// The reports that the leader has not acknowledged yet, oldest first. Each entry has two
    /// numbers: the report's version within the stream, and the number of the last change that it
    /// includes.
    unacknowledged: std::collections::VecDeque<(u64, u64)>,
    sent: StreamPosition,
}

// === impl FactsSource ===

impl FactsSource {
    /// Creates the settings for a source named `source` that reports on `cluster`.
    pub fn new(cluster: &str, source: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            source: source.to_owned(),
            fencing_token: None,
            reporting: Reporting::default(),
            confirmed_at: None,
        }
    }

    /// Sets how NetworkPolicies are reported. By default, the source reports none.
    pub fn with_policies(mut self, policies: PolicyReporting) -> Self {
        self.reporting.policies = policies;
        self
    }

    /// Sets whether the list of reported objects includes all of the cluster's Services and
    /// EndpointSlices. If it does not, none of them are sent, and the nodes keep the Services that
    /// they already have.
    pub fn with_services(mut self, is_complete: bool) -> Self {
        self.reporting.has_services = is_complete;
        self
    }

    /// Sets the time at which the API server last confirmed the initial list of objects. If you set
    /// this, you must also call [`FactsSession::confirm`] regularly. Otherwise the servers will
    /// treat the reported state as stale.
    pub fn confirmed_at(mut self, at: Instant) -> Self {
        self.confirmed_at = Some(at);
        self
    }

    /// Sets a fencing token, for use when several programs take turns to report on a cluster. Each
    /// program must use a higher token than the previous one. Once a newer program has begun, the
    /// servers refuse the older program's reports, however late they arrive.
    ///
    /// A program without a token ranks as if its token were a few hundred. Among such programs, the
    /// last to start wins. Real tokens are above a thousand. So a person who reports by hand,
    /// without a token, is accepted only after the program with a token has gone silent.
    pub fn fenced(self, token: u32) -> Self {
        Self {
            fencing_token: Some(token),
            ..self
        }
    }

    /// Returns the lowest epoch that a new stream may use. The servers use epochs to tell which
    /// stream is the newest. The value is based on the fencing token if there is one, and otherwise
    /// on the current time.
    fn epoch_min(&self) -> u64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = since_1970.map_or(0, |since| since.as_millis() as u64);
        let of_token = |token| u64::from(token) << STREAM_BITS;
        self.fencing_token.map_or(now_ms, of_token)
    }

    /// Starts reporting, with these facts as the initial full list. Must be called within a tokio
    /// runtime.
    pub fn start(self, client: Client, facts: impl IntoIterator<Item = Report>) -> FactsSession {
        let mut all = Facts::default();
        all.extend(facts);
        self.start_with(client, all)
    }

    /// Starts reporting like `start`, but takes a list that was built incrementally.
    pub fn start_with(self, client: Client, facts: Facts) -> FactsSession {
        let list = Arc::new(List::new(facts, &self));
        let (standing, watched) = watch::channel(Progress::default());
        let (ending, asked) = watch::channel(false);
        let task = tokio::spawn(run(self, client, Arc::clone(&list), standing, asked));
        FactsSession {
            list,
            standing: watched,
            ending,
            task,
        }
    }
}

// === impl FactsSession ===

impl FactsSession {
    /// Reports a new or changed object, or a deleted one if its `gone` field is set. Returns
    /// immediately; [`FactsSession::settled`] waits for the leader.
    pub fn report(&self, fact: Report) {
        self.list.change(fact);
    }

    /// Tells the leader that every change up to the time `at` has been reported.
    ///
    /// Also tells it that any Node that is not in the list has been missing for at least
    /// `nodes_missing_for`.
    pub fn confirm(&self, at: Instant, nodes_missing_for: Duration) {
        self.list.confirm(at, nodes_missing_for);
    }

    /// Changes how NetworkPolicies are reported. A change starts a new stream, because only a
    /// stream's first message carries this setting.
    pub fn set_policies(&self, policies: PolicyReporting) {
        self.list.change_reporting(|now| now.policies = policies);
    }

    /// Changes whether Services are reported, as in [`FactsSource::with_services`]. A change starts
    /// a new stream.
    pub fn set_services(&self, is_complete: bool) {
        self.list
            .change_reporting(|now| now.has_services = is_complete);
    }

    /// Waits until the leader has acknowledged everything that was reported before this call.
    pub async fn settled(&self, within: Duration) -> Result<(), Error> {
        let all = self.list.changes();
        let mut standing = self.standing.clone();
        let known = standing.wait_for(|standing| standing.settled >= all || standing.is_over);
        if let Ok(Ok(known)) = tokio::time::timeout(within, known).await
            && !known.is_over
        {
            return Ok(());
        }
        let failure = self.standing.borrow().failure.clone();
        Err(failure.unwrap_or(Error::DeadlineExceeded {
            sent: true,
            refusal: None,
            attempts: Vec::new(),
        }))
    }
}

impl FactsSession {
    /// Returns true if the servers have permanently refused our reports, so that this session has
    /// stopped retrying. [`FactsSession::settled`] returns the reason.
    pub fn is_over(&self) -> bool {
        self.standing.borrow().is_over
    }

    /// Waits until the servers reject one of the reported objects as invalid, and returns their
    /// error. A program that reports hand-written objects can use this to exit with that error.
    pub async fn refused(&self) -> Error {
        let mut standing = self.standing.clone();
        let is_refused = |failure: &Error| failure.code() == RefusalCode::Invalid;
        let refused = standing.wait_for(|now| now.failure.as_ref().is_some_and(is_refused));
        match refused.await.map(|standing| standing.failure.clone()) {
            Ok(Some(failure)) => failure,
            // The reporting task has ended, so no refusal can arrive any more.
            _ => std::future::pending().await,
        }
    }

    /// Closes the stream cleanly, and waits at most `within` for that. The servers then expect no
    /// further reports, unless the cluster has an operator.
    ///
    /// If the program disappears without calling this, the servers keep waiting for it to return.
    pub async fn end(mut self, within: Duration) {
        self.ending.send_replace(true);
        // Ignore a timeout or a panic. The servers then treat the source as lost.
        drop(tokio::time::timeout(within, &mut self.task).await);
    }
}

impl Drop for FactsSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    source: FactsSource,
    client: Client,
    list: Arc<List>,
    standing: watch::Sender<Progress>,
    mut ending: watch::Receiver<bool>,
) {
    let mut pause = REOPEN_AFTER;
    while !*ending.borrow() {
        let begun = Instant::now();
        let failure = match open(&source, &client, &list).await {
            Ok((feed, acks)) => {
                standing.send_modify(|standing| standing.failure = None);
                run_stream(feed, acks, &list, &standing, &mut ending).await
            }
            Err(failure) => Some(failure),
        };
        list.ended();
        if begun.elapsed() > REOPEN_MAX {
            pause = REOPEN_AFTER;
        }
        if let Some(failure) = failure {
            let is_over = is_final(&failure);
            standing.send_modify(|standing| {
                standing.failure = Some(failure);
                standing.is_over = is_over;
            });
            if is_over {
                return;
            }
        }
        // Cut the pause short if the session is being ended.
        drop(tokio::time::timeout(pause, ending.changed()).await);
        pause = (pause * 2).min(REOPEN_MAX);
    }
}

/// Returns true if the servers refused the cluster's name, which cannot change while this source
/// runs. Any other failure may be fixed in the meantime, so it is retried.
fn is_final(failure: &Error) -> bool {
    let refusal = failure.refusal();
    refusal.is_some_and(|refusal| refusal.field == "begin.cluster")
}

/// Opens a stream to the leader, and sends the full list of facts on it.
async fn open(
    source: &FactsSource,
    client: &Client,
    list: &List,
) -> Result<(Feed, Streaming<FactsAck>), Error> {
    let last = parking_lot::Mutex::new(None);
    let reports = || {
        let (feed, reports) = Feed::begin(source, list);
        *last.lock() = Some(feed);
        reports
    };
    let acks = client.report_facts(reports).await?;
    let feed = last.into_inner();
    match feed {
        Some(feed) => Ok((feed, acks)),
        None => Err(Error::Option {
            option: "facts",
            reason:
                "the server replied before the report of Kubernetes objects was sent; this is a bug, please report it"
                    .to_owned(),
        }),
    }
}

/// Sends changes and heartbeats until the stream ends. Returns the error that ended it, or `None`
/// after a normal end.
async fn run_stream(
    mut feed: Feed,
    mut acks: Streaming<FactsAck>,
    list: &List,
    standing: &watch::Sender<Progress>,
    ending: &mut watch::Receiver<bool>,
) -> Option<Error> {
    let period = list.confirmed_at().map_or(HEARTBEAT, |_| AGE_HEARTBEAT);
    let mut heartbeat = interval_at(Instant::now() + period, period);
    let mut clock = LeaderClock::default();
    loop {
        tokio::select! {
            () = list.changed() => feed.catch_up(list)?,
            _ = heartbeat.tick() => {
                let heartbeat = list.heartbeat(&clock);
                // Send any pending changes first. The heartbeat confirms those changes, so it must
                // not arrive before them.
                feed.catch_up(list)?;
                feed.send(Report::Heartbeat(heartbeat));
            }
            _ = ending.changed() => {
                drop(feed);
                // Wait for the server to close its side, which shows that it has seen the end of
                // our stream.
                while let Ok(Some(_)) = acks.message().await {}
                return None;
            }
            ack = acks.message() => match ack {
                Ok(Some(ack)) => {
                    clock.set(&ack);
                    if let Some(settled) = feed.acknowledged(ack.version) {
                        standing.send_modify(|standing| standing.settled = settled);
                    }
                }
                Ok(None) => return None,
                Err(status) => return Some(crate::call::stream_error("the leader", &status)),
            },
        }
    }
}

// === impl Feed ===

impl Feed {
    /// Creates a stream that starts with the full list of facts, and the handle for sending later
    /// changes on it.
    fn begin(source: &FactsSource, list: &List) -> (Self, impl Stream<Item = FactsReport> + use<>) {
        let (sender, receiver) = mpsc::unbounded();
        let (begin, facts, told) = list.begin(source);
        let numbered = |version, report| FactsReport {
            version,
            report: Some(report),
        };
        let first = numbered(1, Report::Begin(begin));
        let version = facts.len() as u64 + 2;
        let last = numbered(version, Report::Synced(Default::default()));
        // Decode each fact lazily, only when the stream is ready to send it.
        let facts = { facts.into_iter().zip(2..) }.map(|(sent, version)| report(&sent, version));
        let list = std::iter::once(first).chain(facts).chain([last]);
        let feed = Self {
            reports: sender,
            version,
            unacknowledged: [(version, told.changes)].into(),
            sent: told,
        };
        (feed, stream::iter(list).chain(receiver))
    }

    /// Sends the changes since the last call. Returns `None` if a new stream is needed.
    fn catch_up(&mut self, list: &List) -> Option<()> {
        for fact in list.since(&mut self.sent)? {
            self.send(fact);
        }
        self.unacknowledged
            .push_back((self.version, self.sent.changes));
        Some(())
    }

    fn send(&mut self, report: Report) {
        self.version += 1;
        let version = self.version;
        let report = Some(report);
        let report = FactsReport { version, report };
        // An error means that the stream has ended. That is detected when the acknowledgements end
        // too.
        drop(self.reports.unbounded_send(report));
    }

    /// Records that the leader has acknowledged all reports up to `version`. Returns the number of
    /// the last change in those reports, or `None` if they were all acknowledged before.
    fn acknowledged(&mut self, version: u64) -> Option<u64> {
        let mut settled = None;
        while let Some((_, change)) = self
            .unacknowledged
            .pop_front_if(|(sent, _)| *sent <= version)
        {
            settled = Some(change);
        }
        settled
    }
}
