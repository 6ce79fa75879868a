//! Tests the benchmark of the CNI plugin, against a real server and small programs.

use berth_bench::plugins::resident::{ProcessUsage, SUBCOMMAND};
use berth_testkit::process::{Cluster, binary};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

/// Promise: the plugin still gets addresses on all its nodes after the benchmark has filled the vSwitch.
#[test]
fn the_plugin_is_measured_after_a_fill() {
    let cluster = Cluster::start(1).unwrap_or_else(|error| panic!("{error}"));
    let program = |name| binary(name).unwrap_or_else(|error| panic!("{error}"));
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new(program("berth-bench"))
        .current_dir(folder.path())
        .args(["plugins", "--endpoints", &cluster.endpoints()[0]])
        .args(["--levels", berth_testkit::repetitions("200", "0,200")])
        .args("--rounds 1 --calls 100 --seconds 20".split(' '))
        .args("--host-local absent --data . --json report.json".split(' '))
        .arg("--berth-cni")
        .arg(program("berth-cni"))
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let report = std::fs::read(folder.path().join("report.json")).expect("a report");
    let report: Value = serde_json::from_slice(&report).expect("JSON");
    let levels = report["levels"].as_array().expect("levels");
    let filled = levels.last().expect("a level");
    assert_eq!(filled["in_use"], 200, "{report}");
    assert_eq!(filled["plugins"][0]["failed"], json!({}), "{report}");
}

const MIB: u64 = 1024 * 1024;

fn weight(script: &str) -> ProcessUsage {
    let mut command = Command::new(binary("berth-bench").expect("it is built"));
    command.args([SUBCOMMAND, "sh", "-c", script]);
    let output = command.stdin(Stdio::null()).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("a weight")
}

/// Promise: a process that needs 32 MiB is seen to, and its time; one that needs nothing is not (the negative control),
/// though we ourselves have more.
#[test]
fn a_process_is_weighed_by_itself() {
    let ours = vec![7_u8; 64 * MIB as usize];
    let heavy = weight("x=$(head -c 33554432 /dev/zero | tr '\\0' a); : ${#x}");
    let light = weight("exit 3");
    assert_eq!(std::hint::black_box(&ours).len() as u64, 64 * MIB);
    assert!(heavy.resident_bytes > 32 * MIB, "{heavy:?}");
    assert!(light.resident_bytes < 32 * MIB, "{light:?}");
    // The floor is the size of the debug program, which varies with the page cache.
    let own_bytes = light.resident_bytes.saturating_sub(light.floor_bytes);
    assert!(own_bytes < 8 * MIB, "{light:?}");
    assert!(light.resident_bytes >= light.floor_bytes / 2 && light.floor_bytes > 0);
    assert!(heavy.cpu_us > light.cpu_us, "{heavy:?} {light:?}");
    assert!(heavy.success && !light.success);
}
