//! Forecasts of large scenarios and long schedules.

use super::sizing::churn;
use super::*;
use crate::churn::forecast::forecast_within;
use crate::report::Forecast;

fn in_one_zone(workloads: &str) -> Forecast {
    let mut run = churn(workloads);
    run.cidrs.truncate(1);
    forecast(&run).unwrap()
}

/// Promise: a late Job counts beside frequent and large workloads. Jobs that never run at the same
/// time are not added up (the control).
#[test]
fn the_forecast_covers_the_whole_period() {
    let nightly = "{ pods = 1500, run_seconds = '30m', at_seconds = '14h', every_seconds = '24h' }";
    let frequent = "{ pods = 1, run_seconds = 10, every_seconds = '1m' },".repeat(1_000);
    let weekly = "{ pods = 700, run_seconds = '1h', at_seconds = '158h', every_seconds = '168h' }";
    let rollout = "rolling_update = { every_seconds = '1h', surge = '25%', ready_seconds = 60 }";
    let standing = "deployment = [{ replicas = 100 }]";
    for (workloads, needed) in [
        (format!("jobs = [{frequent} {nightly}]"), 2_500),
        (format!("jobs = [{weekly}, {nightly}]\n{standing}"), 2_300),
        (
            format!("jobs = [{nightly}]\ndeployment = [{{ replicas = 1000000, {rollout} }}]"),
            1_501_500,
        ),
        (
            format!(
                "jobs = [{}, {nightly}]\n{standing}",
                weekly.replace("158h", "150h")
            ),
            1_600,
        ),
    ] {
        let forecast = in_one_zone(&workloads);
        assert_eq!(forecast.subnets[0].needed_addresses, needed);
        assert!(forecast.stopped_at_seconds.is_none() && !forecast.assumes_peaks_coincide);
    }
}

/// Promise: Jobs that coincide only after years are added up, and the report says so. Two Jobs with
/// the same interval are still not added up (the control).
#[test]
fn rare_coincidences_count() {
    let forecast = in_one_zone(
        "jobs = [{ pods = 100, run_seconds = 1, every_seconds = 9000011 },
        { pods = 20, run_seconds = 1, at_seconds = 5000, every_seconds = 9000001 },
        { pods = 10, run_seconds = 1, at_seconds = 7000, every_seconds = 9000001 }]",
    );
    assert_eq!(forecast.subnets[0].needed_addresses, 120);
    assert!(forecast.lines()[1].contains("may be too high"));
}

/// Promise: a forecast that stopped early fails the run, and recommends no prefix. With enough
/// steps, the same scenario passes (the control).
#[test]
fn an_incomplete_forecast_never_passes() {
    let run = churn(
        "deployment = [{ replicas = 8 }]\ndrain = [{ nodes = 1, every_seconds = 60, down_seconds = 1 }]",
    );
    for (steps_max, is_complete) in [(10, false), (1_000, true)] {
        let mut report = played(Scenario::Churn(run.clone()), 0, None).0;
        report.judge_forecast(forecast_within(&run, steps_max).unwrap(), &["a", "b"]);
        let text = report.table();
        assert_eq!(report.passed, is_complete, "{text}");
        assert_eq!(text.contains("is enough"), is_complete, "{text}");
        let mut families = report
            .forecast
            .iter()
            .map(|forecast| &forecast.subnets[0].families[0]);
        assert!(families.all(|family| family.sufficient_prefix_length.is_some() == is_complete));
    }
}

/// Promise: the report says if nodes would run more pods than a kubelet allows by default.
#[test]
fn crowded_nodes_are_named() {
    for (replicas, is_named) in [(440, false), (441, true)] {
        let lines = in_one_zone(&format!("deployment = [{{ replicas = {replicas} }}]")).lines();
        assert_eq!(lines.concat().contains("would run 111 pods"), is_named);
    }
}
