//! The load tester's thresholds and replay, with a real server and real exports.

use berth_testkit::process::{Cluster, binary};
use serde_json::Value;
use std::process::Command;

/// All pods outlast the run, so no count depends on the machine's speed.
const SCENARIO: &str = "kind = 'churn'\nseconds = 1\nnodes = 2\ncidrs = ['10.9.0.0/28']\n\
    stateful_set = [{ replicas = 2 }]\njobs = [{ pods = 8, run_seconds = 600 }]";

/// Promise: every format of an export gives the same replay, also for a period that begins while the pods run.
/// At three times its size it fails on its own subnet, and passes on a larger one.
#[test]
fn an_export_is_replayed_at_another_size() {
    let cluster = Cluster::start(1).unwrap_or_else(|error| panic!("{error}"));
    let folder = tempfile::tempdir().expect("a folder");
    let call = |program, line: &str| {
        let mut command = Command::new(binary(program).unwrap_or_else(|error| panic!("{error}")));
        command.current_dir(folder.path()).args(line.split(' '));
        command
            .args(["--endpoint", &cluster.endpoints()[0]])
            .output()
            .expect("it runs")
    };
    let run = |flags: &str, status| -> Value {
        let output = call("berth-loadtest", &format!("run --json report.json {flags}"));
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        let report = std::fs::read(folder.path().join("report.json")).expect("a report");
        serde_json::from_slice(&report).expect("JSON")
    };
    std::fs::write(folder.path().join("scenario.toml"), SCENARIO).expect("written");
    let first = run("--scenario scenario.toml", 0);
    let end = first["timeline"]
        .as_array()
        .and_then(|points| points.last())
        .expect("a point");
    assert_eq!(end["addresses"]["10.9.0.0/28"]["bound"], 10, "{end}");

    let path = folder.path().join("history");
    let export = |flags: &str| {
        let replays = ["yaml", "csv", "wide", "table", "csv --verbose", "json"].map(|format| {
            let export = call(
                "berthctl",
                &format!("history {flags} --timeout 60s -o {format}"),
            );
            assert!(export.status.success(), "{export:?}");
            std::fs::write(&path, export.stdout).expect("written");
            berth_loadtest::scenario::replay::load(&path)
                .unwrap_or_else(|error| panic!("{format}: {error}"))
        });
        assert!(
            replays.iter().all(|replay| *replay == replays[0]),
            "{replays:#?}"
        );
        assert_eq!(replays[0].pod_starts(), 10, "{flags}");
    };
    // At the last ADD the static pods are running already, and no event of that moment names them.
    let history = call("berthctl", "history --all --verbose --timeout 60s -o json");
    let history: Value = serde_json::from_slice(&history.stdout).expect("JSON");
    let events = history["events"].as_array().expect("events");
    let last_add = events
        .iter()
        .rfind(|event| event["cause"] == "bind")
        .expect("an ADD");
    let time = last_add["time"].as_str().expect("a time");
    export(&format!("--all --since {time} --until {time}"));
    export("--all");

    let tripled = "--replay history --scale 3 --seconds 1 --set cooling_ms=600000";
    let small = run(tripled, 1);
    assert!(
        matches!(
            small["limit"]["kind"].as_str(),
            Some("addresses" | "cooling")
        ),
        "{small}"
    );
    assert_eq!(small["thresholds"][1]["name"], "subnet_used_percent");
    let large = run(&format!("{tripled} --set cidrs=10.8.0.0/24"), 0);
    assert_eq!(large["correctness"]["allocations"], 30, "{large}");
}
