//! The number of addresses that a scenario takes, in simulated time.

use super::*;

/// Promise: a terminating pod keeps its address. A StatefulSet and a node's removal wait for it,
/// and a Deployment does not.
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

pub(super) fn churn(workloads: &str) -> Churn {
    let Scenario::Churn(churn) = scenario(workloads) else {
        panic!("not churn")
    };
    churn
}

/// Promise: stages ramp the arrivals up and down or change them at once, follow a scale, and keep
/// their last rate.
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

/// The most addresses in use at once. Only the player runs, because a timeline would take most of
/// the test's time.
async fn measured_peak(churn: &Churn) -> u64 {
    let driver = Rc::new(Memory::default());
    let player = Rc::new(Player::new(
        churn,
        Rc::clone(&driver),
        Rc::new(Monitor::new(Duration::ZERO)),
    ));
    LocalSet::new()
        .run_until(player.play(Plan::new(churn)))
        .await;
    driver.peak_with_cooling.get() as u64
}

/// Promise: a minute with standing pods, and its forecast, are within a tenth of the peak of three
/// lifetimes with another seed. A minute without standing pods is not.
#[tokio::test(start_paused = true)]
async fn a_minute_predicts_three_lifetimes() {
    for workloads in [
        "arrivals_per_second = 5\nstay_seconds_mean = 300\ntermination_seconds = 30",
        "jobs = [{ pods = 40, run_seconds = 300, every_seconds = 45 }]
        drain = [{ nodes = 1, at_seconds = 50, down_seconds = 5 }]",
        "arrivals_per_second = 3\nstay_seconds_mean = 300\ntermination_seconds = 10
        stateful_set = [{ replicas = 100, moves_per_second = 0.1 }]
        deployment = [{ replicas = 200, rolling_update = { every_seconds = 100, surge = 50, ready_seconds = 10 } }]",
    ] {
        let mut run = churn(workloads);
        run.cidrs.truncate(1);
        run.seconds = 60;
        let predicted = forecast(&run).unwrap().subnets[0].needed_addresses;
        let from_empty = measured_peak(&run).await;
        run.standing_pods = Some(true);
        let minute = measured_peak(&run).await;
        run.seconds = 900;
        run.seed += 1;
        let long = measured_peak(&run).await;
        let peaks = [predicted, minute, from_empty];
        assert_eq!(peaks.map(|peak| peak.abs_diff(long) <= long / 10), [true, true, false], "{peaks:?}, {long}: {workloads}");
    }
}

/// Promise: the forecast counts a spike by its length, and a rollout that comes after the
/// run's end.
#[tokio::test(start_paused = true)]
async fn the_forecast_sees_beyond_the_run() {
    for workloads in [
        "stay_seconds_mean = 60
        stages = [{ seconds = 60, arrivals_per_second = 50 }, { seconds = 60, arrivals_per_second = 0 }]",
        "deployment = [{ replicas = 100, rolling_update = { at_seconds = 30, surge = 10, ready_seconds = 7 } }]",
        "deployment = [{ replicas = 95, rolling_update = { at_seconds = 30, surge = 1, ready_seconds = 0.7 } }]",
    ] {
        let mut run = churn(workloads);
        run.cidrs.truncate(1);
        let predicted = forecast(&run).unwrap().subnets[0].needed_addresses;
        run.seconds = 120;
        let long = measured_peak(&run).await;
        assert!((long..=long + long / 8).contains(&predicted), "{predicted}, {long}");
    }
}

/// Promise: the forecast of repeated drains is within a twentieth of their measured peak. The later
/// drains evict more pods than the first, so the first drain's peak is not (the control).
#[tokio::test(start_paused = true)]
async fn the_forecast_follows_evicted_pods() {
    let mut run = churn(
        "deployment = [{ replicas = 800 }]
        drain = [{ nodes = 1, at_seconds = 5, every_seconds = 20, down_seconds = 5 }]",
    );
    run.cidrs.truncate(1);
    let predicted = forecast(&run).unwrap().subnets[0].needed_addresses;
    for (seconds, is_close) in [(10, false), (120, true)] {
        run.seconds = seconds;
        let measured = measured_peak(&run).await;
        assert_eq!(
            predicted.abs_diff(measured) <= measured / 20,
            is_close,
            "{predicted}, {measured}"
        );
    }
}

/// Promise: a stage that raises the rate does not lower the forecast.
#[test]
fn a_stage_keeps_the_standing_pods() {
    let needed = |stages: &str| {
        let mut run = churn(&format!(
            "arrivals_per_second = 2\nstay_seconds_mean = 600\njobs = [{{ pods = 900, run_seconds = 5, at_seconds = 1 }}]\n{stages}"
        ));
        run.cidrs.truncate(1);
        forecast(&run).unwrap().subnets[0].needed_addresses
    };
    let staged = needed("stages = [{ seconds = 45, arrivals_per_second = 2.2 }]");
    assert!(staged >= needed("") * 19 / 20, "{staged}");
}

fn judged(churn: Churn) -> Report {
    let forecast = forecast(&churn).unwrap();
    let mut report = played(Scenario::Churn(churn), 0, None).0;
    report.judge_forecast(forecast, &["unsampled"]);
    report
}

/// Promise: a short run passes on the prefixes that it names, but neither on longer ones nor on too
/// few nodes.
#[test]
fn a_load_that_cannot_last_fails() {
    let mut run = churn("arrivals_per_second = 10\nstay_seconds_mean = 600");
    run.seconds = 1;
    for (cidr, limit) in [
        ("10.0.0.0/20,fd00::/64", Some(LimitKind::Addresses)),
        ("10.0.0.0/19,fd00::/116", Some(LimitKind::Addresses)),
        ("10.0.0.0/19,fd00::/115", None),
    ] {
        run.cidrs = vec![cidr.to_owned()];
        let report = judged(run.clone());
        let text = report.table();
        assert!(
            text.contains("a /19 is enough") && text.contains("a /115 is enough"),
            "{text}"
        );
        assert_eq!(report.passed, limit.is_none());
        assert_eq!(report.limit.map(|limit| limit.kind), limit);
    }
    run.enis_per_node = 2;
    run.addresses_per_eni = 100;
    assert_eq!(judged(run).limit.unwrap().kind, LimitKind::NodeRoom);
}

/// Promise: a search with short trials begins with standing pods, and finds the rate that a subnet
/// carries for good.
#[test]
fn a_search_finds_the_lasting_rate() {
    let mut base = churn("arrivals_per_second = 10\nstay_seconds_mean = 600");
    base.cidrs.truncate(1);
    base.seconds = 1;
    let report = search(&Scenario::Churn(base), 8, |trial| match trial {
        Scenario::Churn(trial) => Ok(judged(trial)),
        Scenario::Allocate(_) => panic!("not churn"),
    });
    let report = report.unwrap();
    assert!(
        report.result().ends_with("0.33 pods/s"),
        "{}",
        report.table()
    );
    assert!(report.rounds[0].counts(ADD).0 > 190);
}
