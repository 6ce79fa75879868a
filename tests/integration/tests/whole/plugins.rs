//! The benchmark of the CNI plugin, against a real server.

use berth_testkit::process::{Cluster, binary};
use serde_json::{Value, json};
use std::process::Command;

/// Promise: the plugin still gets addresses on all its nodes after the benchmark has filled the vSwitch.
#[test]
fn the_plugin_is_measured_after_a_fill() {
    let cluster = Cluster::start(1).unwrap_or_else(|error| panic!("{error}"));
    let program = |name| binary(name).unwrap_or_else(|error| panic!("{error}"));
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new(program("berth-loadtest"))
        .current_dir(folder.path())
        .args(["plugins", "--endpoints", &cluster.endpoints()[0]])
        .args("--levels 0,200 --rounds 1 --calls 100 --seconds 20".split(' '))
        .args("--host-local absent --data . --json report.json".split(' '))
        .arg("--berth-cni")
        .arg(program("berth-cni"))
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let report = std::fs::read(folder.path().join("report.json")).expect("a report");
    let report: Value = serde_json::from_slice(&report).expect("JSON");
    let filled = &report["levels"][1];
    assert_eq!(filled["in_use"], 200, "{report}");
    assert_eq!(filled["plugins"][0]["failed"], json!({}), "{report}");
}
