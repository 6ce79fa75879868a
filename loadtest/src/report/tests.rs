use super::*;

/// Ten seconds with ADDs of 80 ms at p99, in a subnet of 100 addresses.
fn report(
    setting: &str,
    cause: Option<&str>,
    (bound, cooling): (u64, u64),
    (tester_cpu_percent, lag_us): (f64, u64),
) -> Report {
    let mut scenario = Scenario::load("churn").unwrap();
    scenario.set(&format!("thresholds.{setting}")).unwrap();
    let latency = Latency {
        count: 99,
        p50_us: 5_000,
        p99_us: 80_000,
        ..Latency::default()
    };
    let round = Round {
        mode: "churn".into(),
        in_flight: None,
        offered_per_second: None,
        seconds: 10.0,
        per_second: 9.9,
        latency: [(ADD.into(), latency.clone()), (DEL.into(), latency)].into(),
        failed: cause
            .iter()
            .map(|cause| (format!("ADD: {cause}"), 1))
            .collect(),
        cost: Vec::new(),
    };
    let states = [
        ("bound".into(), bound),
        ("cooling".into(), cooling),
        ("free".into(), 100 - bound - cooling),
    ]
    .into();
    let points = vec![Point {
        at_seconds: 10.0,
        seconds: 10.0,
        failed: round.failed.clone(),
        addresses: [("10.0.0.0/25".into(), states)].into(),
        tester_cpu_percent,
        ..Point::default()
    }];
    let tester = Tester::new(&points, lag_us, 80_000);
    let recording = Recording {
        timeline: points,
        tester,
    };
    Report::new(System::Berth, scenario, vec![round], recording)
}

const ROOMY: (u64, u64) = (40, 10);
const IDLE: (f64, u64) = (10.0, 2_000);

/// Promise: each threshold passes at its value and fails below it. One with nothing to measure fails.
#[test]
fn thresholds_decide() {
    for (key, value, cause) in [
        ("add_p50_ms", 5.0, None),
        ("add_p99_ms", 80.0, None),
        ("subnet_used_percent", 50.0, None),
        ("del_p99_ms", 80.0, None),
        ("failed_percent", 1.0, Some("other")),
    ] {
        assert!(
            report(&format!("{key}={value}"), cause, ROOMY, IDLE).has_passed(),
            "{key}"
        );
        let missed = report(&format!("{key}={}", value * 0.9), cause, ROOMY, IDLE);
        assert!(
            !missed.has_passed() && missed.table().ends_with(&format!("FAILED: missed {key}\n"))
        );
    }
    assert!(!report("hand_over_p99_ms=1000", None, ROOMY, IDLE).has_passed());
}

/// Promise: the limit tells cooling from a subnet that is too small, and slow servers from a slow load tester.
#[test]
fn the_limit_is_named() {
    let kind = |cause, used, tester| {
        report("add_p99_ms=50", cause, used, tester)
            .limit
            .unwrap()
            .kind
            .to_string()
    };
    assert_eq!(
        kind(Some("REFUSAL_CODE_COOLING"), (40, 60), IDLE),
        "cooling"
    );
    assert_eq!(
        kind(Some("REFUSAL_CODE_COOLING"), (98, 2), IDLE),
        "addresses"
    );
    assert_eq!(kind(None, (40, 60), IDLE), "cooling");
    assert_eq!(kind(None, ROOMY, IDLE), "servers");
    assert_eq!(kind(None, ROOMY, (99.0, 2_000)), "tester");
    assert_eq!(kind(None, ROOMY, (10.0, 70_000)), "tester");
}

/// Promise: a slower ADD or a lower rate fails a comparison beyond its tolerance, and a missing figure never passes.
#[test]
fn a_regression_fails_a_comparison() {
    let before = report("failed_percent=0", None, ROOMY, IDLE);
    let mut after = before.clone();
    after.rounds[0].latency.get_mut(ADD).unwrap().p99_us = 100_000;
    after.rounds[0].per_second *= 0.9;
    let passes = |baseline: &Report, later: &Report, flags: &str| {
        let tolerances: Vec<Tolerance> =
            flags.split(',').map(|flag| flag.parse().unwrap()).collect();
        let mut later = later.clone();
        later
            .judge_regression(baseline, &tolerances)
            .ok()
            .map(|_| later.has_passed())
    };
    for (flags, expected) in [
        ("25%", Some(true)),
        ("24", Some(false)),
        ("ADD-p99-ms = 30 %,11%", Some(true)),
        ("rate=9%", Some(false)),
        ("hand_over_p99_ms=9%", None),
    ] {
        assert_eq!(passes(&before, &after, flags), expected, "{flags}");
    }
    assert_eq!(passes(&after, &before, "0%"), Some(true));
    after.rounds[0].latency.remove(DEL);
    assert_eq!(passes(&before, &after, "25%"), None);
}
