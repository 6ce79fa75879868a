//! Runs all reconcilers, the background tasks that keep the kernel's state correct. Each run of a
//! reconciler is called a round. This module starts the rounds, spaces them out, retries failures,
//! and reports the problems that they find.
//!
//! Each round runs on its own blocking thread, so a slow reconciler does not delay the others.

use std::sync::Arc;
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_datapath::{Error, Host, HostChanges, Pace, Problem, Topic};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, SelectAll, unfold};
use futures::{FutureExt, StreamExt};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use parking_lot::Mutex;

/// The default time between a reconciler's periodic rounds. If a reconciler has no periodic rounds,
/// a failed round is also retried after this time.
pub const USUAL_INTERVAL: Duration = Duration::from_secs(5);
/// After a round, a reconciler waits at least this long before it reacts to changes in the host's
/// network. All changes during that pause are handled in one round.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// How long a reconciler must fail continuously before that is reported as
/// [`Reason::AgentTaskFailing`].
const FAILING_AFTER: Duration = Duration::from_secs(60);

/// A recurring task that brings one part of the kernel's state in line with the desired state, or
/// checks for one kind of fault.
pub struct Reconciler {
    start: BoxFuture<'static, ()>,
    topic: Option<Topic>,
    repairs_tables: bool,
    signals: SelectAll<BoxStream<'static, Cause>>,
    work: Work,
}

type Reconcile = Box<dyn FnMut(&mut Round) -> Result<(), Error> + Send>;

/// The part of a reconciler that is moved to a blocking thread for each round.
struct Work {
    task: &'static str,
    reconcile: Reconcile,
    round: Round,
    /// Lengthens the pause after expensive rounds. Only periodic rounds are measured, because a
    /// triggered one may have nothing to do.
    pace: Pace,
    pause_max: Duration,
    /// The last round's error, kept so that a repeated error is logged only once.
    error: Option<String>,
    failing_since: Option<Instant>,
}

/// The input and output of one round of a reconciler. `interval` and `problems` keep their values
/// until a round changes them.
pub struct Round {
    pub cause: Cause,
    /// The time between periodic rounds, which is lengthened after expensive ones. If `None`,
    /// rounds run only when triggered.
    pub interval: Option<Duration>,
    /// The problems to report to the administrator.
    pub problems: Vec<Problem>,
}

/// The event that triggered a round of a reconciler.
#[derive(Clone, Debug)]
pub enum Cause {
    /// A complete check is due. This is the first round, the interval has passed, or another
    /// program has [changed Berth's tables](Reconciler::on_damaged_tables).
    Timer,
    Host(HostChanges),
    /// The servers sent an update of the cluster's state.
    Cluster,
    /// A pod's interface was added, removed or changed.
    Pods,
    /// Another component of the agent signalled a change.
    Signal,
}

/// Collects the changes to the host's network that a reconciler has not handled yet.
#[derive(Default)]
struct Inbox {
    changes: Mutex<Option<HostChanges>>,
    has_news: Notify,
}

impl Reconciler {
    /// Creates a reconciler. `task` describes it in error messages, and must complete the sentence
    /// "The agent cannot …". `reconcile` runs one round, and may block.
    pub fn new(
        task: &'static str,
        reconcile: impl FnMut(&mut Round) -> Result<(), Error> + Send + 'static,
    ) -> Self {
        let round = Round {
            cause: Cause::Timer,
            interval: Some(USUAL_INTERVAL),
            problems: Vec::new(),
        };
        Self {
            start: async {}.boxed(),
            topic: None,
            repairs_tables: false,
            signals: SelectAll::new(),
            work: Work {
                task,
                reconcile: Box::new(reconcile),
                round,
                pace: Pace::default(),
                pause_max: Duration::MAX,
                error: None,
                failing_since: None,
            },
        }
    }

    pub fn task(&self) -> &'static str {
        self.work.task
    }

    pub fn every(mut self, interval: impl Into<Option<Duration>>) -> Self {
        self.work.round.interval = interval.into();
        self
    }

    /// Sets the maximum pause between periodic rounds, which applies even if the rounds are
    /// expensive.
    pub fn at_least_every(mut self, pause_max: Duration) -> Self {
        self.work.pause_max = pause_max;
        self
    }

    /// Delays the first round until `start` completes.
    pub fn after(mut self, start: impl Future<Output = ()> + Send + 'static) -> Self {
        self.start = start.boxed();
        self
    }

    /// Makes the reconciler run a round whenever the part of the host's network named by `topic`
    /// changes. If another round has just ended, the new one starts after a short pause.
    pub fn on_host(mut self, topic: Topic) -> Self {
        self.topic = Some(topic);
        self
    }

    /// Brings the next periodic round forward whenever another program changes one of Berth's
    /// nftables tables. If another round has just ended, the new one starts after a short pause.
    pub fn on_damaged_tables(mut self) -> Self {
        self.repairs_tables = true;
        self
    }

    /// Triggers a round immediately whenever the watched value changes.
    pub fn on<T: Send + Sync + 'static>(mut self, cause: Cause, value: watch::Receiver<T>) -> Self {
        let changes = unfold(value, |mut value| async {
            Some((value.changed().await.ok()?, value))
        });
        self.signals
            .push(changes.map(move |()| cause.clone()).boxed());
        self
    }

    /// Runs the reconciler forever, and passes each round's problems to `report`.
    pub async fn run(mut self, host: &Host, report: impl Fn(&[Problem])) {
        self.start.await;
        let inbox = Inbox::listen(host, self.topic);
        let damage = Inbox::listen(host, self.repairs_tables.then_some(Topic::OwnTables));
        let mut work = self.work;
        let mut due_at = None;
        // The loop ends only if a round panics or the agent shuts down. A release build aborts on a
        // panic anyway.
        while let Ok(done) = spawn_blocking(|| work.run()).await {
            work = done;
            report(&work.problems());
            let rested_at = Instant::now() + work.pace.min_wait().max(MIN_PAUSE);
            // Keep the earlier deadline, so that triggered rounds do not postpone the periodic one.
            let next = work.pause().map(|pause| Instant::now() + pause);
            due_at = next.map(|next| next.min(due_at.unwrap_or(next)));
            work.round.cause = tokio::select! {
                Some(cause) = self.signals.next() => cause,
                changes = inbox.take_after(rested_at) => Cause::Host(changes),
                _ = damage.take_after(rested_at) => Cause::Timer,
                () = sleep_until(due_at.unwrap_or(rested_at)), if due_at.is_some() => {
                    due_at = None;
                    Cause::Timer
                }
            };
        }
    }
}

impl Work {
    fn run(mut self) -> Self {
        let outcome = match self.round.cause {
            Cause::Timer => self.pace.run(|| (self.reconcile)(&mut self.round)),
            _ => (self.reconcile)(&mut self.round),
        };
        let error = outcome.err().map(|error| error.to_string());
        if let Some(reason) = error.as_ref().filter(|_| error != self.error) {
            warn!(%reason, "cannot {}; retrying", self.task);
        }
        let since = self.failing_since.unwrap_or_else(Instant::now);
        self.failing_since = error.is_some().then_some(since);
        self.error = error;
        self
    }

    /// Returns the last round's problems, plus one for the reconciler itself if it has been failing
    /// for too long.
    fn problems(&self) -> Vec<Problem> {
        let mut problems = self.round.problems.clone();
        if let Some(error) = &self.error
            && self
                .failing_since
                .is_some_and(|since| since.elapsed() >= FAILING_AFTER)
        {
            let task = self.task;
            let message = format!(
                "berth-agent cannot {task}: {error}. It keeps trying; remove the cause, or see its log"
            );
            problems.push(Problem::new(Reason::AgentTaskFailing, message));
        }
        problems
    }

    fn pause(&self) -> Option<Duration> {
        let retry = self.error.as_ref().map(|_| USUAL_INTERVAL);
        let pause = self.round.interval.or(retry)?.max(self.pace.pause());
        Some(pause.min(self.pause_max))
    }
}

impl Inbox {
    /// Creates an inbox for the changes of `topic`. Without a topic, the inbox stays empty.
    fn listen(host: &Host, topic: Option<Topic>) -> Arc<Self> {
        let inbox = Arc::new(Self::default());
        if let Some(topic) = topic {
            let inbox = Arc::clone(&inbox);
            host.monitor
                .listen(topic, move |changes| inbox.add(changes));
        }
        inbox
    }

    fn add(&self, changes: &HostChanges) {
        self.changes.lock().get_or_insert_default().merge(changes);
        self.has_news.notify_one();
    }

    async fn take_after(&self, at: Instant) -> HostChanges {
        while self.changes.lock().is_none() {
            self.has_news.notified().await;
        }
        sleep_until(at).await;
        self.changes.lock().take().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
