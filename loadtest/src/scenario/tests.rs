use super::{BUILT_IN, Scenario};

/// Promise: every file of the folder is understood, and the built-in ones are found by name.
#[test]
fn the_shipped_scenarios_load() {
    for (name, _) in BUILT_IN {
        Scenario::load(&name.to_uppercase()).unwrap();
    }
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios")).unwrap() {
        Scenario::load(&entry.unwrap().path().to_string_lossy()).unwrap();
    }
    assert!(
        Scenario::load("mixt")
            .unwrap_err()
            .to_string()
            .contains("mixed")
    );
}

/// Promise: unknown keys and senseless values are refused by name, at every depth.
#[test]
fn bad_settings_are_refused() {
    for (name, setting, word) in [
        ("mixed", "nodez=3", "nodez"),
        ("mixed", "nodes=many", "nodes"),
        ("mixed", "nodes=-1", "whole number"),
        ("mixed", "seconds=soon", "\"5m\""),
        ("mixed", "seconds=1500ms", "whole number"),
        ("mixed", "thresholds=3", "one table"),
        ("mixed", "drain.0.nodes=100%", "leave one"),
        ("mixed", "deployment.0.rolling_update.surge=0.25", "\"25%\""),
        ("mixed", "deployment.0.rolling_update.surge=0%", "surge"),
        (
            "mixed",
            "stages={duration='1m',target=5}",
            "arrivals_per_second",
        ),
        (
            "mixed",
            "stages={seconds=1,arrivals_per_second=-1}",
            "stages",
        ),
        ("mixed", "termination_seconds=-1", "termination_seconds"),
        ("mixed", "nodes=0", "nodes"),
        ("mixed", "thresholds.p99=3", "p99"),
        ("mixed", "deployment.0.rolling_update.serge=3", "serge"),
        ("mixed", "deployment.1.replicas=3", "list of 1"),
        ("mixed", "jobs.0.run_seconds=nan", "run_seconds"),
        ("mixed", "jobs.0.every_seconds=0", "every_seconds"),
        ("mixed", "enis_per_node=", "enis_per_node"),
        ("mixed", "arrivals_per_second=1e9", "smaller"),
        ("mixed", "cidrs=10.9.0.0/26,fd00::/64", "dual-stack"),
        ("mixed", "cidrs=[fd00::/64, 10.9.0.0/26]", "dual-stack"),
        ("mixed", "thresholds.skipped_percent=101", "between"),
        ("allocate", "thresholds.skipped_percent=5", "skips nothing"),
        ("allocate", "seconds=", "missing"),
        ("allocate", "thresholds.del_p99_ms=3", "del_p99_ms"),
    ] {
        let mut scenario = Scenario::load(name).unwrap();
        let refusal = scenario
            .set(setting)
            .and_then(|()| scenario.check())
            .unwrap_err();
        assert!(refusal.contains(word), "{setting}: {refusal}");
    }
}

/// Promise: settings work as people type them, and a key that has no effect gets a warning.
#[test]
fn settings_take_effect() {
    let mut scenario = Scenario::load("churn").unwrap();
    for setting in [
        "cidrs=['10.9.0.0/26,fd00::/64']",
        "cidrs=fd00::/64,fd01::/64",
        "cidrs=10.0.0.0/24, 10.0.1.0/24",
        "Cooling-ms = 7",
        "deployment={replicas=9}",
        "seconds=15",
    ] {
        scenario.set(setting).unwrap();
    }
    let Scenario::Churn(mut churn) = scenario else {
        panic!("not churn")
    };
    assert_eq!(churn.cidrs, ["10.0.0.0/24", "10.0.1.0/24"]);
    assert_eq!((churn.cooling_ms, churn.deployment[0].replicas), (7, 9));
    assert!(churn.warnings()[0].contains("rolling_update with at_seconds = 15"));
    churn.seconds += 1;
    assert!(churn.warnings().is_empty());
}

/// Promise: a value with a unit means the same as the bare number in its key's unit.
#[test]
fn values_may_have_units() {
    for (name, key, written, bare) in [
        ("mixed", "seconds", "1h30m", "5400"),
        ("mixed", "seconds", "5M", "300"),
        ("mixed", "stay_seconds_mean", "1.5 min", "90"),
        ("mixed", "jobs.0.run_seconds", "250ms", "0.25"),
        ("mixed", "cooling_ms", "30s", "30000"),
        ("mixed", "arrivals_per_second", "90/m", "1.5"),
        ("mixed", "nodes", "'40'", "40"),
        ("allocate", "warm_up_seconds", "1m", "60"),
        ("allocate", "open_loop_per_second", "5/s,600/min", "5,10"),
        ("allocate", "thresholds.failed_percent", "0.5 %", "0.5"),
    ] {
        let [written, bare] = [written, bare].map(|value| {
            let mut scenario = Scenario::load(name).unwrap();
            scenario.set(&format!("{key}={value}")).unwrap();
            scenario
        });
        assert_eq!(written, bare);
    }
}

/// Promise: an endless file is refused before it fills the memory.
#[test]
fn an_endless_file_is_refused() {
    assert!(
        Scenario::load("/dev/zero")
            .unwrap_err()
            .to_string()
            .contains("1 MiB")
    );
}

/// Promise: an error names its line, and does not repeat a long line or value.
#[test]
fn errors_are_short() {
    let long = "x".repeat(500_000);
    for (line, words) in [
        (format!("seconds = {long}"), "line 2"),
        (format!("seconds = '{long}'"), "seconds is"),
        (format!("{long} = 1"), "unknown field"),
    ] {
        let reason = Scenario::parse(&format!("kind = 'churn'\n{line}")).expect_err("invalid");
        let scenario = "big.toml".to_owned();
        let message = crate::Error::Scenario { scenario, reason }.to_string();
        assert!(
            message.len() < 2_000 && message.contains(words),
            "{message:.2000}"
        );
    }
}
