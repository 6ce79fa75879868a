//! The one runner of all reconcilers: it starts their rounds, paces and retries them, and collects their findings.
//!
//! Each round has a blocking thread to itself, so a slow one delays no other reconciler.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use berth_datapath::{Error, Host, HostChanges, Pace, Problem, Topic};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, SelectAll, unfold};
use futures::{FutureExt, StreamExt};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use crate::mutex::Mutex;

pub const USUAL_INTERVAL: Duration = Duration::from_secs(5);
/// Changes of the host, and signals that concern nobody, are taken together for this long.
const BATCH_FOR: Duration = Duration::from_millis(20);

/// Brings one part of the kernel to what it should be, or looks for one kind of fault.
pub trait Reconciler: Send {
    /// What it does, as the end of the sentence "The agent cannot".
    fn task(&self) -> &'static str;

    /// What starts a round before the interval has passed.
    fn triggers(&self) -> Triggers {
        Triggers::default()
    }

    /// Whether a trigger needs a round. It must not block.
    fn is_concerned(&mut self, _: &Cause) -> bool {
        true
    }

    /// One round, which may block. Returns what an administrator should know. After an error the last findings stand.
    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error>;

    /// The time until the next round, which dear rounds stretch. None = only a trigger starts one.
    fn interval(&self) -> Option<Duration> {
        Some(USUAL_INTERVAL)
    }
}

/// Why a round begins.
#[derive(Debug)]
pub enum Cause {
    /// It is the first, or the interval has passed.
    Timer,
    Host(HostChanges),
    Signal(Signal),
}

/// A change inside the agent. Unlike one of the host, it does not wait for the reconciler's rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// An update from the servers.
    Cluster,
    /// An ADD, a DEL, or another change of the pods' links.
    Pods,
    Other,
}

#[derive(Default)]
pub struct Triggers {
    start: Option<BoxFuture<'static, ()>>,
    topic: Option<Topic>,
    signals: SelectAll<BoxStream<'static, Signal>>,
}

/// The last findings of each reconciler, by its place in the list of features.
pub type Findings = watch::Sender<BTreeMap<usize, Vec<Problem>>>;

/// The host's changes that a reconciler has yet to see.
#[derive(Default)]
struct Inbox {
    changes: Mutex<Option<HostChanges>>,
    has_news: Notify,
}

/// A reconciler with what the runner remembers of its rounds.
struct Running {
    reconciler: Box<dyn Reconciler>,
    pace: Pace,
    /// The last round's error, so that the log has it once.
    error: Option<String>,
}

impl Triggers {
    /// Holds the first round back.
    pub fn after(mut self, start: impl Future<Output = ()> + Send + 'static) -> Self {
        self.start = Some(start.boxed());
        self
    }

    pub fn on_host(mut self, topic: Topic) -> Self {
        self.topic = Some(topic);
        self
    }

    pub fn on<T: Send + Sync + 'static>(
        mut self,
        signal: Signal,
        receiver: watch::Receiver<T>,
    ) -> Self {
        let changes = unfold(receiver, move |mut receiver| async move {
            receiver.changed().await.ok()?;
            Some((signal, receiver))
        });
        self.signals.push(changes.boxed());
        self
    }
}

/// Runs the reconciler for ever, and hands each round's findings to `report`.
pub async fn run(reconciler: Box<dyn Reconciler>, host: &Host, report: impl Fn(Vec<Problem>)) {
    let mut triggers = reconciler.triggers();
    if let Some(start) = triggers.start {
        start.await;
    }
    let inbox = Arc::new(Inbox::default());
    if let Some(topic) = triggers.topic {
        let inbox = Arc::clone(&inbox);
        host.monitor
            .listen(topic, move |changes| inbox.add(changes));
    }
    let running = Arc::new(Mutex::new(Running {
        reconciler,
        pace: Pace::default(),
        error: None,
    }));
    let mut cause = Cause::Timer;
    loop {
        let shared = Arc::clone(&running);
        // A panic has printed its own message, and the next round tries again.
        if let Ok(Some(problems)) = spawn_blocking(move || shared.lock().round(&cause)).await {
            report(problems);
        }
        let rested_at = Instant::now() + running.lock().pace.rest().max(BATCH_FOR);
        let due_at = running.lock().pause().map(|pause| Instant::now() + pause);
        cause = loop {
            let trigger = tokio::select! {
                Some(signal) = triggers.signals.next() => Cause::Signal(signal),
                changes = inbox.take_after(rested_at) => Cause::Host(changes),
                () = sleep_until_some(due_at) => break Cause::Timer,
            };
            if running.lock().reconciler.is_concerned(&trigger) {
                break trigger;
            }
            sleep(BATCH_FOR).await;
        };
    }
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}

impl Running {
    /// None after an error.
    fn round(&mut self, cause: &Cause) -> Option<Vec<Problem>> {
        let outcome = self.pace.run(|| self.reconciler.reconcile(cause));
        let error = outcome.as_ref().err().map(Error::to_string);
        if let Some(reason) = error.as_ref().filter(|_| error != self.error) {
            warn!(%reason, "cannot {}; retrying", self.reconciler.task());
        }
        self.error = error;
        outcome.ok()
    }

    fn pause(&self) -> Option<Duration> {
        let retry = self.error.as_ref().map(|_| USUAL_INTERVAL);
        Some(self.reconciler.interval().or(retry)?.max(self.pace.pause()))
    }
}

impl Inbox {
    fn add(&self, changes: &HostChanges) {
        self.changes.lock().get_or_insert_default().merge(changes);
        self.has_news.notify_one();
    }

    async fn take_after(&self, at: Instant) -> HostChanges {
        loop {
            if self.changes.lock().is_some() {
                sleep_until(at).await;
                return self.changes.lock().take().unwrap_or_default();
            }
            self.has_news.notified().await;
        }
    }
}

#[cfg(test)]
mod tests;
