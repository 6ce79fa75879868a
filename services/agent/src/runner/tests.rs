use std::sync::mpsc;

use berth_conventions::reason::Reason;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

/// A reconciler whose rounds wait for the test to say what they find.
struct Handle {
    outcomes: mpsc::Sender<Result<&'static str, &'static str>>,
    signal: watch::Sender<()>,
    reports: UnboundedReceiver<String>,
}

fn start() -> Handle {
    let host = Box::leak(Box::new(Host::open().expect("an epoll instance")));
    let (outcomes, script) = mpsc::channel();
    let (reported, reports) = unbounded_channel();
    let signal = watch::Sender::new(());
    let scripted = Reconciler::new("follow its script", move |round| {
        let outcome: Result<&str, &str> = script.recv().unwrap_or(Err("the test is over"));
        let message = outcome.map_err(|cause| Error::Config(cause.into()))?;
        round.problems = vec![Problem::new(Reason::Firewall, message.into())];
        Ok(())
    });
    let report = move |found: &[Problem]| {
        drop(reported.send(String::from_iter(found.iter().map(|one| &*one.message))))
    };
    tokio::spawn(
        scripted
            .every(None)
            .on(Cause::Signal, signal.subscribe())
            .run(host, report),
    );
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

/// Promise: a failed round leaves the last findings, and is repeated without a trigger.
#[tokio::test]
async fn a_failure_is_retried() {
    let mut failing = start();
    for (outcome, finding) in [
        (Ok("broken"), "broken"),
        (Err("refused"), "broken"),
        (Ok("repaired"), "repaired"),
    ] {
        failing.outcomes.send(outcome).expect("it runs");
        assert_eq!(failing.reports.recv().await.as_deref(), Some(finding));
        if outcome.is_ok() {
            failing.signal.send_replace(());
        }
    }
}

/// Promise: a task that has failed for a minute is a problem until it works. Its first failure is none (the control).
#[test]
fn a_lasting_failure_is_a_problem() {
    let failing = Reconciler::new("work", |_| Err(Error::Config("refused".into())));
    let mut work = failing.work.run();
    assert!(work.problems().is_empty());
    work.failing_since = work.failing_since.map(|since| since - FAILING_AFTER);
    work = work.run();
    assert_eq!(work.problems()[0].reason, Reason::AgentTaskFailing);
    work.reconcile = Box::new(|_| Ok(()));
    assert!(work.run().problems().is_empty());
}
