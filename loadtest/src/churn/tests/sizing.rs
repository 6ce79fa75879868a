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

fn churn(workloads: &str) -> Churn {
    let Scenario::Churn(churn) = scenario(workloads) else {
        panic!("not churn")
    };
    churn
}

/// Promise: stages ramp the arrivals up and down or change them at once, follow a scale, and keep their last rate.
#[test]
fn arrivals_follow_the_stages() {
    let mut ramps = churn(
        "stay_seconds_mean = 600
        stages = [{ seconds = 4, arrivals_per_second = 400 }, { seconds = '4s', arrivals_per_second = 0 },
                  { seconds = 0, arrivals_per_second = '6000/m' }]",
    );
    ramps.scale_pods(4.0);
    let mut counts = [0_u32; 5];
    for (at, step) in Plan::new(&ramps).steps {
        counts[at.as_secs() as usize / 2] += u32::from(matches!(step, plan::Step::Start { .. }));
    }
    for (count, mean) in counts.into_iter().zip([800, 2_400, 2_400, 800, 800]) {
        assert!(count.abs_diff(mean) < mean / 8, "{counts:?}");
    }
}
