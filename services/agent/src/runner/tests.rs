use std::sync::mpsc;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

/// Each of its rounds waits for the test to say what it finds.
struct Scripted {
    outcomes: mpsc::Receiver<Result<&'static str, &'static str>>,
    signal: watch::Receiver<()>,
}

struct Handle {
    outcomes: mpsc::Sender<Result<&'static str, &'static str>>,
    signal: watch::Sender<()>,
    reports: UnboundedReceiver<String>,
}

impl Reconciler for Scripted {
    fn task(&self) -> &'static str {
        "follow its script"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(Signal::Other, self.signal.clone())
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let outcome = self.outcomes.recv().unwrap_or(Err("the test is over"));
        let message = outcome.map_err(|cause| Error::Config(cause.into()))?;
        Ok(vec![Problem::new("Firewall", message.into())])
    }

    fn interval(&self) -> Option<Duration> {
        None
    }
}

fn start() -> Handle {
    let host = Box::leak(Box::new(Host::open().expect("an epoll instance")));
    let (outcomes, script) = mpsc::channel();
    let (reported, reports) = unbounded_channel();
    let signal = watch::Sender::new(());
    let scripted = Scripted {
        outcomes: script,
        signal: signal.subscribe(),
    };
    let report = move |mut found: Vec<Problem>| drop(reported.send(found.remove(0).message));
    tokio::spawn(run(Box::new(scripted), host, report));
    Handle {
        outcomes,
        signal,
        reports,
    }
}

/// Promise: while one reconciler's round hangs, another follows its signals.
#[tokio::test]
async fn a_slow_round_delays_no_other() {
    let mut slow = start();
    let mut quick = start();
    for finding in ["first", "second"] {
        quick.outcomes.send(Ok(finding)).expect("it runs");
        assert_eq!(quick.reports.recv().await.as_deref(), Some(finding));
        quick.signal.send_replace(());
    }
    assert!(slow.reports.is_empty());
    slow.outcomes.send(Ok("late")).expect("it runs");
    assert_eq!(slow.reports.recv().await.as_deref(), Some("late"));
}

/// Promise: a failed round reports nothing, and is repeated without a trigger.
#[tokio::test]
async fn a_failure_is_retried() {
    let mut failing = start();
    for outcome in [Err("refused"), Ok("repaired")] {
        failing.outcomes.send(outcome).expect("it runs");
    }
    assert_eq!(failing.reports.recv().await.as_deref(), Some("repaired"));
}
