//! Runs the operator's periodic tasks. It schedules their rounds, retries failed rounds, and
//! reports tasks that keep failing.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{FindingFact, RefusalCode, WorkloadFact};
use futures::stream::{BoxStream, SelectAll, unfold};
use futures::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::chain;
use crate::health::Health;
use crate::pauses::Backoff;

/// The default pause between two rounds of a task.
const DEFAULT_PERIOD: Duration = Duration::from_secs(5);
/// How long a task must fail continuously before it is reported as a problem in `berthctl status`.
const FAILING_AFTER: Duration = Duration::from_secs(60);

/// The error of one round of a task.
///
/// The runner recognizes an outage of the servers by finding a `berth_client::Error` in the error
/// chain. So keep that error as the error itself or as one of its sources. `#[error(transparent)]`
/// would hide it.
pub type TaskError = Box<dyn Error>;

/// The state that all of the operator's tasks and caches share. Clones refer to the same state.
#[derive(Clone)]
pub struct Runner {
    pub health: Health,
    /// The problems (findings) that the operator currently reports to the servers, keyed by report
    /// name.
    findings: watch::Sender<BTreeMap<String, FindingFact>>,
    relists: watch::Sender<()>,
}

/// A repeating task. A round runs when a trigger fires, when the period has passed, or after a
/// backoff if the last round failed.
pub struct Task {
    runner: Runner,
    name: String,
    triggers: SelectAll<BoxStream<'static, ()>>,
    period: Duration,
    min_pause: Duration,
    retries: Backoff,
    /// The last round's error message, kept so that a repeated error is logged only once.
    error: Option<String>,
    failing_since: Option<Instant>,
}

// === impl Runner ===

impl Runner {
    pub fn new() -> Self {
        Self {
            health: Health::new(),
            findings: watch::Sender::default(),
            relists: watch::Sender::default(),
        }
    }

    /// Creates a task. `name` must complete the sentence "The operator cannot ...", and is also the
    /// label of the task's metric.
    pub fn task(&self, name: impl Into<String>) -> Task {
        Task {
            runner: self.clone(),
            name: name.into(),
            triggers: SelectAll::new(),
            period: DEFAULT_PERIOD,
            min_pause: Duration::ZERO,
            retries: Backoff::new(),
            error: None,
            failing_since: None,
        }
    }

    /// Sets a problem (finding) for the servers to show in `berthctl status`, or clears it if
    /// `message` is `None`.
    pub fn set_finding(&self, reason: Reason, subject: &str, message: Option<String>) {
        let details = message.map(|message| FindingFact {
            message,
            ..FindingFact::default()
        });
        self.set_detailed_finding(&reason, subject, details);
    }

    /// Like [`Self::set_finding`], for a problem that has more details than a message. This method
    /// fills in the reason and the subject.
    pub fn set_detailed_finding(
        &self,
        reason: &Reason,
        subject: &str,
        details: Option<FindingFact>,
    ) {
        let reason = reason.name();
        let name = format!("Finding/{reason}/{subject}");
        let finding = details.map(|details| FindingFact {
            reason: reason.to_owned(),
            subject: subject.to_owned(),
            ..details
        });
        self.findings.send_if_modified(|all| match finding {
            Some(finding) => all.insert(name, finding.clone()) != Some(finding),
            None => all.remove(&name).is_some(),
        });
    }

    /// Runs forever, passing the operator's current problems to `report` at the start and after
    /// each change. Resolved problems are reported as gone.
    pub async fn report_findings(&self, report: impl Fn(Report)) -> Infallible {
        let mut findings = self.findings.subscribe();
        let mut known = BTreeMap::new();
        loop {
            let open = findings.borrow_and_update().clone();
            known.extend(open.clone());
            for (name, finding) in known {
                report(Report::Workload(WorkloadFact {
                    gone: !open.contains_key(&name),
                    name,
                    finding: Some(finding),
                    ..WorkloadFact::default()
                }));
            }
            known = open;
            // This cannot fail, because `self` owns the sender.
            _ = findings.changed().await;
        }
    }

    /// Makes all caches list their objects again. Call this when their watches may have missed
    /// changes.
    pub fn relist(&self) {
        self.relists.send_replace(());
    }

    /// Returns a receiver that is notified by each call to [`Self::relist`].
    pub fn relists(&self) -> watch::Receiver<()> {
        self.relists.subscribe()
    }
}

// === impl Task ===

impl Task {
    /// Adds a trigger that starts a round whenever `value` changes.
    pub fn on<T: Send + Sync + 'static>(mut self, value: watch::Receiver<T>) -> Self {
        let changes = unfold(value, |mut value| async {
            Some((value.changed().await.ok()?, value))
        });
        self.triggers.push(changes.boxed());
        self
    }

    /// Sets the task's period, which is the longest pause between two rounds.
    pub fn every(mut self, period: Duration) -> Self {
        self.period = period;
        self
    }

    /// Sets the shortest pause between two rounds. It also applies to triggers and retries.
    pub fn at_most_every(mut self, min_pause: Duration) -> Self {
        self.min_pause = min_pause;
        self
    }

    /// Runs `round` immediately, and then repeats it forever.
    pub async fn run<E: Into<TaskError>>(
        mut self,
        mut round: impl AsyncFnMut() -> Result<(), E>,
    ) -> Infallible {
        loop {
            self.record(Box::pin(round()).await);
            self.wait().await;
        }
    }

    /// Repeats `round` until it returns `Ok(true)`.
    pub async fn until<E: Into<TaskError>>(
        mut self,
        mut round: impl AsyncFnMut() -> Result<bool, E>,
    ) {
        while self.record(Box::pin(round()).await) != Some(true) {
            self.wait().await;
        }
    }

    /// Records a round's result for logging and failure reporting, and returns the success value.
    /// Tasks that have their own loop call this instead of [`Self::run`].
    pub fn record<T>(&mut self, outcome: Result<T, impl Into<TaskError>>) -> Option<T> {
        let outcome = outcome.map_err(Into::<TaskError>::into);
        self.set_error(outcome.as_ref().err().map(|error| &**error));
        outcome.ok()
    }

    fn set_error(&mut self, error: Option<&(dyn Error + 'static)>) {
        let text = error.map(chain);
        match &text {
            _ if text == self.error => {}
            Some(reason) => warn!(reason, "cannot {}; trying again", self.name),
            None => info!("can {} now", self.name),
        }
        self.error = text;
        // Do not count an outage of the servers as a task failure. An outage has its own alerts.
        // Also, failures are reported to the servers, which would get this report only after the
        // outage is over.
        let is_failure = error.is_some_and(|error| !is_outage(error));
        self.failing_since = is_failure.then(|| self.failing_since.unwrap_or_else(Instant::now));
        self.publish();
    }

    fn publish(&self) {
        let name = &self.name;
        let is_failing = self
            .failing_since
            .is_some_and(|since| since.elapsed() >= FAILING_AFTER);
        let message = self.error.as_ref().filter(|_| is_failing).map(|error| {
            format!("berth-operator cannot {name}: {error}. It keeps trying; remove the cause, or see its log")
        });
        self.runner.health.task_failing(name, is_failing);
        // Remove apostrophes, because the subject becomes part of the problem's id, which users
        // type into a shell.
        let subject = name.replace('\'', "");
        self.runner
            .set_finding(Reason::OperatorTaskFailing, &subject, message);
    }

    async fn wait(&mut self) {
        let pause = if self.error.is_some() {
            self.period.min(self.retries.next_delay(Duration::ZERO))
        } else {
            self.retries.reset();
            self.period
        };
        sleep(self.min_pause).await;
        tokio::select! {
            Some(()) = self.triggers.next() => {}
            () = sleep(pause.saturating_sub(self.min_pause)) => {}
        }
        // Discard all pending triggers, because the next round covers them.
        while self.triggers.next().now_or_never().flatten().is_some() {}
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.failing_since = None;
        self.publish();
    }
}

/// Returns true if the error, or one of its sources, only means that Berth's leader could not be
/// reached.
pub fn is_outage(error: &(dyn Error + 'static)) -> bool {
    use berth_client::Error::{DeadlineExceeded, OutcomeUnknown, Unreachable};
    std::iter::successors(Some(error), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<berth_client::Error>())
        .any(|error| {
            matches!(
                error,
                Unreachable { .. } | DeadlineExceeded { .. } | OutcomeUnknown { .. }
            ) || error.code() == RefusalCode::NotLeader
        })
}

#[cfg(test)]
mod tests;
