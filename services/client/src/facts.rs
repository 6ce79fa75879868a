//! A source of facts: keeps the full list, and a stream to whoever leads, and begins again by itself when either side
//! goes away.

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
use tokio::time::{Instant, interval_at, sleep};
use tonic::Streaming;

use crate::{Client, Error};
use age::LeaderClock;
pub use list::{Facts, PolicyReporting};
use list::{LeftOut, List, Reporting, Told, report};

/// The server wants one at least each 30 s.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// For a source that reports ages: each second of waiting adds to them.
const AGE_HEARTBEAT: Duration = Duration::from_secs(2);
/// Between two streams that ended. Doubled while they end soon: a server that refuses is asked less and less.
const REOPEN_AFTER: Duration = Duration::from_millis(200);
/// See [`REOPEN_AFTER`]. What was mended meanwhile is found out this late.
const REOPEN_MOST: Duration = Duration::from_secs(10);
/// A stream that leaves kinds out ends after this time, because an upgraded server may have become the leader just before it began.
const OFFER_ALL_EVERY: Duration = Duration::from_secs(60);

/// An epoch has the fencing token above this many bits, and counts one source's streams below.
const STREAM_BITS: u32 = 32;

/// Who reports, before it does.
#[derive(Clone, Debug)]
pub struct FactsSource {
    /// The Kubernetes cluster whose facts these are. One source per cluster at a time.
    pub cluster: String,
    /// The source's own name: "operator", "loadtest".
    pub source: String,
    /// See [`FactsSource::fenced`].
    fencing_token: Option<u32>,
    reporting: Reporting,
    confirmed_at: Option<Instant>,
}

/// A source at work. Dropping it ends the stream; what was reported then grows old.
#[derive(Debug)]
pub struct FactsSession {
    list: Arc<List>,
    standing: watch::Receiver<Standing>,
    ending: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// How far the leader has followed.
#[derive(Clone, Debug, Default)]
struct Standing {
    /// All changes up to this one are known to the leader.
    settled: u64,
    /// Why there is no stream now.
    failure: Option<Error>,
    /// It was refused for good: there will be none any more.
    is_over: bool,
}

/// The sending half of one stream.
struct Feed {
    reports: mpsc::UnboundedSender<FactsReport>,
    version: u64,
    /// (version, change) of what is not acknowledged yet, oldest first.
    unsettled: std::collections::VecDeque<(u64, u64)>,
    told: Told,
}

// === impl FactsSource ===

impl FactsSource {
    /// Names a source.
    pub fn new(cluster: &str, source: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            source: source.to_owned(),
            fencing_token: None,
            reporting: Reporting::default(),
            confirmed_at: None,
        }
    }

    /// Without this, the source reports no NetworkPolicies.
    pub fn with_policies(mut self, policies: PolicyReporting) -> Self {
        self.reporting.policies = policies;
        self
    }

    /// Whether the list has all of the cluster's Services and EndpointSlices. Otherwise none is sent, and nodes keep what they have.
    pub fn with_services(mut self, is_complete: bool) -> Self {
        self.reporting.has_services = is_complete;
        self
    }

    /// When the API server last confirmed the first list. Such a source goes on with [`FactsSession::confirm`], or its facts grow old.
    pub fn confirmed_at(mut self, at: Instant) -> Self {
        self.confirmed_at = Some(at);
        self
    }

    /// One of several sources that take turns, each with a higher token than the one before: servers refuse the older
    /// one's facts from when the newer one has begun, however late they come. A source without a token counts like one
    /// with a token of a few hundred; among its like the one that began last is the newest. So a person can report facts by hand
    /// once a source with a token, which has one above a thousand, is silent.
    pub fn fenced(self, token: u32) -> Self {
        Self {
            fencing_token: Some(token),
            ..self
        }
    }

    /// The least that a stream's epoch may be now.
    fn epoch_min(&self) -> u64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = since_1970.map_or(0, |since| since.as_millis() as u64);
        let of_token = |token| u64::from(token) << STREAM_BITS;
        self.fencing_token.map_or(now_ms, of_token)
    }

    /// Starts with these facts as the full list. Needs a tokio runtime.
    pub fn start(self, client: Client, facts: impl IntoIterator<Item = Report>) -> FactsSession {
        let mut all = Facts::default();
        all.extend(facts);
        self.start_with(client, all)
    }

    /// The same for a list that was made bit by bit.
    pub fn start_with(self, client: Client, facts: Facts) -> FactsSession {
        let list = Arc::new(List::new(facts, &self));
        let (standing, watched) = watch::channel(Standing::default());
        let (ending, asked) = watch::channel(false);
        let task = tokio::spawn(run(self, client, Arc::clone(&list), (standing, asked)));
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
    /// A fact is new or has changed; with `gone` it is no more. Returns at once; see [`FactsSession::settled`].
    pub fn report(&self, fact: Report) {
        self.list.change(fact);
    }

    /// Every change up to that time has been reported, and each Node that the list lacks was seen missing for at least so long.
    pub fn confirm(&self, at: Instant, nodes_missing_for: Duration) {
        self.list.confirm(at, nodes_missing_for);
    }

    /// Only a stream's first message says this, so a change begins a new stream.
    pub fn set_policies(&self, policies: PolicyReporting) {
        self.list.change_reporting(|now| now.policies = policies);
    }

    /// See [`FactsSource::with_services`]. A change begins a new stream.
    pub fn set_services(&self, is_complete: bool) {
        self.list
            .change_reporting(|now| now.has_services = is_complete);
    }

    /// Waits until the leader knows all that was reported before this call.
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
    /// Whether the servers have refused this source for good, so that nothing is tried any more; [`FactsSession::settled`] says why.
    pub fn is_over(&self) -> bool {
        self.standing.borrow().is_over
    }

    /// Waits until the servers say that one of the facts cannot be, and returns their words. A source that is no program may end then.
    pub async fn refused(&self) -> Error {
        let mut standing = self.standing.clone();
        let is_refused = |failure: &Error| failure.code() == RefusalCode::Invalid;
        let refused = standing.wait_for(|now| now.failure.as_ref().is_some_and(is_refused));
        match refused.await.map(|standing| standing.failure.clone()) {
            Ok(Some(failure)) => failure,
            // The session has ended.
            _ => std::future::pending().await,
        }
    }

    /// Ends the stream in good order: once the facts are stale the servers forget them, and wait for no other source.
    /// Without it they wait, because a source that was lost is expected back. Takes no longer than `within`.
    pub async fn end(mut self, within: Duration) {
        self.ending.send_replace(true);
        // Late, or ended by a panic: in both cases it ends as it does when it is lost.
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
    (standing, mut ending): (watch::Sender<Standing>, watch::Receiver<bool>),
) {
    let mut pause = REOPEN_AFTER;
    while !*ending.borrow() {
        let begun = Instant::now();
        let failure = match open(&source, &client, &list).await {
            Ok((feed, acks)) => {
                standing.send_modify(|standing| standing.failure = None);
                keep(feed, acks, &list, (&standing, &mut ending)).await
            }
            Err(failure) => Some(failure),
        };
        let is_leader_old = failure.as_ref().is_some_and(is_unknown_report);
        list.ended(is_leader_old).warn();
        if begun.elapsed() > REOPEN_MOST {
            pause = REOPEN_AFTER;
        }
        if let Some(failure) = failure.filter(|_| !is_leader_old) {
            let is_over = is_final(&failure);
            standing.send_modify(|standing| {
                standing.failure = Some(failure);
                standing.is_over = is_over;
            });
            if is_over {
                return;
            }
        }
        // Somebody who ends the session does not wait for it.
        drop(tokio::time::timeout(pause, ending.changed()).await);
        pause = (pause * 2).min(REOPEN_MOST);
    }
}

/// The cluster's name is refused, and stays what it is. Whatever else is wrong may be mended, here or there, while this goes on.
fn is_final(failure: &Error) -> bool {
    let refusal = failure.refusal();
    refusal.is_some_and(|refusal| refusal.field == "begin.cluster")
}

/// A server that does not know a kind sees such a fact as an empty report, and ends the stream.
fn is_unknown_report(failure: &Error) -> bool {
    let refusal = failure.refusal();
    refusal
        .is_some_and(|refusal| refusal.field == "report" && refusal.message.ends_with("is empty"))
}

/// Opens a stream and sends the full list on it.
async fn open(
    source: &FactsSource,
    client: &Client,
    list: &List,
) -> Result<(Feed, Streaming<FactsAck>), Error> {
    let last = std::sync::Mutex::new(None);
    let reports = || {
        let (feed, reports) = Feed::begin(source, list);
        *last
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner) = Some(feed);
        reports
    };
    let acks = client.report_facts(reports).await?;
    let feed = last.into_inner();
    match feed.unwrap_or_else(std::sync::PoisonError::into_inner) {
        Some(feed) => Ok((feed, acks)),
        None => Err(Error::Option {
            option: "facts",
            reason:
                "the server replied before the report of Kubernetes objects was sent; this is a bug, please report it"
                    .to_owned(),
        }),
    }
}

/// Sends changes and heartbeats until the stream ends. The reason, if it is more than an end.
async fn keep(
    mut feed: Feed,
    mut acks: Streaming<FactsAck>,
    list: &List,
    (standing, ending): (&watch::Sender<Standing>, &mut watch::Receiver<bool>),
) -> Option<Error> {
    let period = list.confirmed_at().map_or(HEARTBEAT, |_| AGE_HEARTBEAT);
    let mut heartbeat = interval_at(Instant::now() + period, period);
    let mut clock = LeaderClock::default();
    let mut offer_all = std::pin::pin!(sleep(OFFER_ALL_EVERY));
    loop {
        tokio::select! {
            () = list.changed() => feed.catch_up(list)?,
            () = &mut offer_all, if feed.told.left_out != LeftOut::Nothing => return None,
            _ = heartbeat.tick() => {
                let heartbeat = list.heartbeat(&clock);
                // It must not overtake the changes that it confirms.
                feed.catch_up(list)?;
                feed.send(Report::Heartbeat(heartbeat));
            }
            _ = ending.changed() => {
                drop(feed);
                // The server has seen the end when it ends its own half.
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
                Err(status) => return Some(crate::call::of_stream("the leader", &status)),
            },
        }
    }
}

// === impl Feed ===

impl Feed {
    /// A stream that already holds the full list.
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
        // Each is made when the server takes it.
        let facts = { facts.into_iter().zip(2..) }.map(|(sent, version)| report(&sent, version));
        let list = std::iter::once(first).chain(facts).chain([last]);
        let feed = Self {
            reports: sender,
            version,
            unsettled: [(version, told.changes)].into(),
            told,
        };
        (feed, stream::iter(list).chain(receiver))
    }

    /// None = a new stream is needed.
    fn catch_up(&mut self, list: &List) -> Option<()> {
        for fact in list.since(&mut self.told)? {
            self.send(fact);
        }
        self.unsettled.push_back((self.version, self.told.changes));
        Some(())
    }

    fn send(&mut self, report: Report) {
        self.version += 1;
        let (version, report) = (self.version, Some(report));
        let report = FactsReport { version, report };
        // An error means that the stream has ended; the acknowledgements end with it, and tell.
        drop(self.reports.unbounded_send(report));
    }

    /// The last change that the leader knows now.
    fn acknowledged(&mut self, version: u64) -> Option<u64> {
        let mut settled = None;
        while let Some((_, change)) = self.unsettled.pop_front_if(|(sent, _)| *sent <= version) {
            settled = Some(change);
        }
        settled
    }
}
