//! `berthctl cloud verify` as a process. The simulator's own tests cover each behaviour.

use std::process::{Command, Stdio};

use berth_cloud_sim::http::Server;
use berth_cloud_sim::{Setup, Simulator};
use berth_testkit_core::polling::wait_for;

use crate::simulated;

fn start(attach_ms: u64) -> (Server, Command) {
    let mut setup = Setup::built_in();
    setup.instances.truncate(1);
    (
        setup.times.attach_ms,
        setup.times.detach_ms,
        setup.times.delete_ms,
    ) = (attach_ms, 0, 0);
    let cloud = Server::new(Simulator::new(setup, 1));
    let mut command = Command::new(env!("CARGO_BIN_EXE_berthctl"));
    simulated::account(&mut command, &simulated::serve(cloud.clone()));
    command.args([
        "cloud",
        "verify",
        "--region",
        "cn-hangzhou",
        "--instance",
        " I-g7",
    ]);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    (cloud, command)
}

fn test_enis(cloud: &Server) -> usize {
    cloud.with(|cloud| cloud.enis().count()) - 1
}

/// Promise: without a confirmation there is only a plan; with one, the simulator passes and keeps no ENI.
#[test]
fn it_runs_only_when_confirmed() {
    let (cloud, mut command) = start(0);
    let output = command.output().unwrap();
    let notes = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        notes.contains("Plan:") && notes.contains("--yes") && !notes.contains("trying"),
        "{notes}"
    );
    let output = command.args(["--yes", "-o", "json"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(document["behaviours"][0]["result"], "as assumed");
    assert_eq!(test_enis(&cloud), 0);
}

/// Promise: Ctrl-C ends the run, and its ENIs are deleted.
#[test]
fn it_cleans_up_after_ctrl_c() {
    let (cloud, mut command) = start(2_000);
    let mut child = command.arg("--yes").spawn().unwrap();
    let interrupt = format!("kill -INT {}", child.id());
    // The simulator is locked meanwhile, so the run cannot end before the signal.
    let send = |cloud: &mut Simulator| {
        cloud.enis().count() > 1
            && Command::new("sh")
                .args(["-c", &interrupt])
                .status()
                .unwrap()
                .success()
    };
    wait_for("the first ENI", || {
        cloud.with(send) || child.try_wait().unwrap().is_some()
    });
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("interrupted"),
        "{output:?}"
    );
    assert_eq!(test_enis(&cloud), 0);
}
