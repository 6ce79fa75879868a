//! `berth-loadtest` on servers of its own, and beside real pods.

mod shared;

use std::fs;
use std::path::Path;
use std::process::Stdio;

use berth_proto::v1::TransferLeadershipRequest;
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, binary};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::programs::client;

/// The commands that belong to `berth-bench`. It shares the load tester's safeguards.
const BENCHMARKS: [&str; 3] = ["history", "plugins", "storm"];

/// The folder is its home, and takes its temporary files.
fn load_test(folder: &Path, words: &str) -> Command {
    let program = if BENCHMARKS.iter().any(|name| words.starts_with(name)) {
        "berth-bench"
    } else {
        "berth-loadtest"
    };
    let mut command = Command::new(binary(program).expect("it is built"));
    command
        .env_clear()
        .env("XDG_CONFIG_HOME", folder)
        .env("TMPDIR", folder);
    command.current_dir(folder).args(words.split(' '));
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Checks the exit status, and returns all that it printed.
async fn output(folder: &Path, words: &str, status: i32) -> String {
    let output = load_test(folder, words).output().await.expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{words}: {text}");
    text
}

/// Writes `churn.toml`: two static pods, and a Deployment of twelve that is replaced at once.
fn write_scenario(folder: &Path, cidr: &str) {
    let text = format!(
        "kind = 'churn'\nseed = 1\nnodes = 2\ncidrs = ['{cidr}']\ncooling_ms = 100\nseconds = 1\narrivals_per_second = 0.0\n\
         stay_seconds_mean = 1.0\nstatics = 2\nreschedules_per_second = 0.0\n\
         [rolling_update]\npods = 12\nsurge = 12\nat_seconds = 0\n"
    );
    fs::write(folder.join("churn.toml"), text).expect("written");
}

/// The processes whose command line names this folder.
fn processes_in(folder: &Path) -> usize {
    let all = fs::read_dir("/proc").expect("Linux").flatten();
    let lines = all.filter_map(|entry| fs::read_to_string(entry.path().join("cmdline")).ok());
    lines
        .filter(|line| line.contains(&*folder.to_string_lossy()))
        .count()
}

/// Promise: `--local` needs no cluster, and leaves neither a process nor a file, also after SIGKILL.
#[tokio::test]
async fn local_servers_end_with_the_run() {
    let folder = TempDir::new().expect("a folder");
    let folder = folder.path();
    let left = || {
        (
            processes_in(folder),
            fs::read_dir(folder).expect("a folder").count(),
        )
    };
    // One server, because `fill` does not follow the leader through an election.
    output(folder, "fill --local=1 --allocations 10", 0).await;
    assert_eq!(left(), (0, 0));

    let words = "run --local=1 --scenario allocate --in-flight= --open-loop 1 --seconds 600";
    let mut run = load_test(folder, words).spawn().expect("it starts");
    eventually("the server", async || left() == (1, 1)).await;
    run.kill().await.expect("killed");
    eventually("the server's end", async || left() == (0, 0)).await;
}

/// Promise: on a cluster of its own a run keeps its subnet, and the next run gets the larger one that its scenario names.
#[tokio::test]
async fn a_second_run_gets_its_own_subnet() {
    let cluster = tokio::task::spawn_blocking(|| Cluster::start(1))
        .await
        .expect("no panic")
        .expect("it starts");
    let (folder, endpoints) = (cluster.folder(), cluster.endpoints());
    let words = format!("run --scenario churn.toml --endpoints {}", endpoints[0]);
    write_scenario(folder, "10.128.0.0/26");
    output(folder, &words, 0).await;
    let subnets = async || {
        client(&endpoints)
            .list_vswitches(Default::default())
            .await
            .expect("listed")
            .vswitches
    };
    let first = subnets().await.remove(0);
    assert_eq!(
        (&*first.name, &*first.ipv4_cidr),
        ("load-0", "10.128.0.0/26")
    );

    write_scenario(folder, "10.128.0.0/20");
    let text = output(folder, &words, 0).await;
    assert!(text.contains("240.0.0.0/20"), "{text}");
    let after = subnets().await;
    assert_eq!(
        (after.len(), &after[0].counts[0].bound),
        (1, &first.counts[0].bound)
    );
}

/// Promise: after SIGTERM, a day's run of either kind reports what has run, with its date, its target and an election.
#[tokio::test]
async fn an_interrupted_run_writes_its_report() {
    let cluster = tokio::task::spawn_blocking(|| Cluster::start(3))
        .await
        .expect("no panic")
        .expect("it starts");
    let folder = cluster.folder();
    let endpoints = cluster.endpoints();
    write_scenario(folder, "10.128.0.0/24");
    for scenario in [
        "churn.toml",
        "allocate --in-flight= --open-loop 20 --warm-up-seconds 0 --set nodes=4",
    ] {
        let words = format!(
            "run --scenario {scenario} --seconds 24h --json r.json --html r.html --endpoints {}",
            endpoints.join(",")
        );
        let mut run = load_test(folder, &words)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut progress = BufReader::new(run.stderr.take().expect("piped")).lines();
        let mut wait_for = async |text| {
            while !progress
                .next_line()
                .await
                .expect("text")
                .expect("it runs")
                .contains(text)
            {}
        };
        wait_for("pods run").await;
        let transfer = TransferLeadershipRequest {
            to_member_id: 0,
            reason: "test".into(),
        };
        client(&endpoints)
            .transfer_leadership(transfer)
            .await
            .expect("transferred");
        wait_for("election at").await;
        let terminate = format!("kill -TERM {}", run.id().expect("it runs"));
        Command::new("sh")
            .args(["-c", &terminate])
            .status()
            .await
            .expect("a shell");
        let output = run.wait_with_output().await.expect("it ends");
        assert_eq!(output.status.code(), Some(130));

        let read = |name| fs::read_to_string(folder.join(name)).expect("written");
        let report: Value = serde_json::from_str(&read("r.json")).expect("JSON");
        assert!(
            report["interrupted"] == true
                && report["passed"] == false
                && report["rounds"][0].is_object(),
            "{report}"
        );
        let date = report["started_at"].as_str().expect("a date");
        for text in [
            read("r.html"),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        ] {
            for wanted in ["INTERRUPTED", "election at", date, &endpoints[0]] {
                assert!(text.contains(wanted), "{wanted}: {text}");
            }
        }
    }
}
