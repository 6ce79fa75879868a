//! The number of addresses that a scenario takes, in simulated time.

use super::*;

/// Promise: a terminating pod keeps its address. A StatefulSet and a node's removal wait for it, and a Deployment does not.
#[test]
fn terminating_pods_keep_their_addresses() {
    let update =
        "deployment = [{ replicas = 20, rolling_update = { surge = 5, ready_seconds = 1 } }]";
    let removal = "node_replacement = [{ nodes = 1, at_seconds = 5, down_seconds = 1 }]";
    for (workloads, peaks) in [
        (format!("{update}\n{removal}"), [25, 40]),
        (
            format!("deployment = [{{ replicas = 20 }}]\n{removal}"),
            [20, 25],
        ),
        (
            format!("stateful_set = [{{ replicas = 8 }}]\n{removal}"),
            [8, 8],
        ),
        (
            "jobs = [{ pods = 5, run_seconds = 1, every_seconds = 3 }]".to_owned(),
            [5, 10],
        ),
    ] {
        let measured = [0, 3].map(|seconds| {
            let keys = format!("{workloads}\ntermination_seconds = {seconds}");
            let (report, driver) = played(scenario(&keys), 10, None);
            assert!(report.passed && driver.running.borrow().len() <= 20);
            driver.peak.get()
        });
        assert_eq!(measured, peaks, "{workloads}");
    }
}
