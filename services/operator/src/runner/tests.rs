use std::cell::RefCell;
use std::pin::pin;

use super::*;

/// Records the error twice, as if a minute lay between.
fn fail_for_a_minute(task: &mut Task, error: impl Into<TaskError> + Clone) {
    task.record::<()>(Err(error.clone()));
    task.failing_since = task.failing_since.map(|since| since - FAILING_AFTER);
    task.record::<()>(Err(error));
}

/// Promise: a lasting failure is a finding until the task works. A short one and an outage of Berth are none (the controls).
#[test]
fn only_a_lasting_failure_is_a_finding() {
    let runner = Runner::new();
    let facts = RefCell::new(Vec::new());
    let mut reporter = pin!(runner.report_findings(|fact| facts.borrow_mut().push(fact)));
    let mut reported = || {
        reporter.as_mut().now_or_never();
        facts.take()
    };
    let mut task = runner.task("sign");
    fail_for_a_minute(
        &mut task,
        berth_client::Error::Unreachable {
            attempts: Vec::new(),
        },
    );
    task.record::<()>(Err("forbidden"));
    assert_eq!(reported(), []);
    fail_for_a_minute(&mut task, "forbidden");
    assert!(matches!(&reported()[..], [Report::Workload(fact)] if !fact.gone));
    task.record(Ok::<_, TaskError>(()));
    assert!(matches!(&reported()[..], [Report::Workload(fact)] if fact.gone));
}

/// Promise: a trigger and a failure each start a round before the period ends. Nothing else does (the control).
#[tokio::test]
async fn triggers_and_failures_start_rounds() {
    let trigger = watch::Sender::new(());
    let mut task = Runner::new()
        .task("sign")
        .on(trigger.subscribe())
        .every(FAILING_AFTER);
    trigger.send_replace(());
    assert!(
        tokio::time::timeout(DEFAULT_PERIOD, task.wait())
            .await
            .is_ok()
    );
    assert!(
        tokio::time::timeout(Duration::from_millis(200), task.wait())
            .await
            .is_err()
    );
    task.record::<()>(Err("forbidden"));
    assert!(
        tokio::time::timeout(DEFAULT_PERIOD, task.wait())
            .await
            .is_ok()
    );
}
