//! The one runner of all reconcilers: it starts their rounds, paces and retries them, and reports their findings.
//!
//! Each round has a blocking thread to itself, so a slow one delays no other reconciler.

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

use crate::mutex::Mutex;

pub const USUAL_INTERVAL: Duration = Duration::from_secs(5);
/// The host's changes are taken together for at least this long after a round.
const REST_MIN: Duration = Duration::from_millis(20);
/// A task that has only failed for this long is a problem, with the reason [`Reason::AgentTaskFailing`].
const FAILING_AFTER: Duration = Duration::from_secs(60);

/// Brings one part of the kernel to what it should be, or looks for one kind of fault.
pub struct Reconciler {
    start: BoxFuture<'static, ()>,
    topic: Option<Topic>,
    signals: SelectAll<BoxStream<'static, Cause>>,
    work: Work,
}

type Reconcile = Box<dyn FnMut(&mut Round) -> Result<(), Error> + Send>;

/// What goes to the blocking thread.
struct Work {
    task: &'static str,
    reconcile: Reconcile,
    round: Round,
    /// The regular rounds set the pace, because a triggered one may have nothing to do.
    pace: Pace,
    pause_max: Duration,
    /// The last round's error, so that the log has it once.
    error: Option<String>,
    failing_since: Option<Instant>,
}

/// What a round gets, and what it may change. Its interval and its problems stand until it does.
pub struct Round {
    pub cause: Cause,
    /// The time between regular rounds, which dear ones stretch. None = only a trigger starts one.
    pub interval: Option<Duration>,
    /// What an administrator should know.
    pub problems: Vec<Problem>,
}

/// Why a round begins.
#[derive(Clone, Debug)]
pub enum Cause {
    /// The round is the first, or the interval has passed.
    Timer,
    Host(HostChanges),
    /// An update from the servers.
    Cluster,
    /// An ADD, a DEL, or another change of the pods' links.
    Pods,
    /// Any other signal inside the agent.
    Signal,
}

/// The host's changes that a reconciler has yet to see.
#[derive(Default)]
struct Inbox {
    changes: Mutex<Option<HostChanges>>,
    has_news: Notify,
}

impl Reconciler {
    /// `task` ends the sentence "The agent cannot". `reconcile` is one round, and may block.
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

    /// Limits the pause between regular rounds, however dear they are.
    pub fn at_least_every(mut self, pause_max: Duration) -> Self {
        self.work.pause_max = pause_max;
        self
    }

    /// Holds the first round back.
    pub fn after(mut self, start: impl Future<Output = ()> + Send + 'static) -> Self {
        self.start = start.boxed();
        self
    }

    /// Starts a round when the host changes, once the reconciler has rested.
    pub fn on_host(mut self, topic: Topic) -> Self {
        self.topic = Some(topic);
        self
    }

    /// Starts a round at once when the value changes.
    pub fn on<T: Send + Sync + 'static>(mut self, cause: Cause, value: watch::Receiver<T>) -> Self {
        let changes = unfold(value, |mut value| async {
            Some((value.changed().await.ok()?, value))
        });
        self.signals
            .push(changes.map(move |()| cause.clone()).boxed());
        self
    }

    /// Runs for ever, and hands each round's problems to `report`.
    pub async fn run(mut self, host: &Host, report: impl Fn(&[Problem])) {
        self.start.await;
        let inbox = Arc::new(Inbox::default());
        if let Some(topic) = self.topic {
            let inbox = Arc::clone(&inbox);
            host.monitor
                .listen(topic, move |changes| inbox.add(changes));
        }
        let mut work = self.work;
        let mut due_at = None;
        // Only a panic or the agent's end takes the work away, and a release build stops at a panic.
        while let Ok(done) = spawn_blocking(|| work.run()).await {
            work = done;
            report(&work.problems());
            let rested_at = Instant::now() + work.pace.rest().max(REST_MIN);
            // Triggered rounds do not put the regular one off.
            let next = work.pause().map(|pause| Instant::now() + pause);
            due_at = next.map(|next| next.min(due_at.unwrap_or(next)));
            work.round.cause = tokio::select! {
                Some(cause) = self.signals.next() => cause,
                changes = inbox.take_after(rested_at) => Cause::Host(changes),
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

    /// Returns the round's problems, and the task's own failure if that has lasted.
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
