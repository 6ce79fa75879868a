//! Runs the demo as a container's first process, as `docker run rust cargo xtask demo` does.

use std::process::{Command, Output};

/// Runs xtask as process 1 of a new PID namespace.
fn run_as_first_process(arguments: &[&str]) -> Output {
    Command::new("unshare")
        .args(["--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(env!("CARGO_BIN_EXE_xtask"))
        .args(arguments)
        .output()
        .expect("unshare runs")
}

/// Promise: as process 1, the demo starts its servers and reaches its verdict.
#[test]
#[ignore = "needs root"]
fn the_demo_passes() {
    let output = run_as_first_process(&["demo"]);
    assert!(output.status.success(), "{output:?}");
}

/// Promise: as process 1, the demo does not claim to leave servers running, and says what to do.
#[test]
#[ignore = "needs root"]
fn servers_that_could_not_stay_are_refused() {
    for verb in ["serve", "--keep"] {
        let output = run_as_first_process(&["demo", verb]);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains("with `bash`"),
            "{output:?}"
        );
    }
}

/// Promise: a program starts only while the xtask that asked for it is still its parent.
#[test]
fn a_program_whose_parent_is_gone_does_not_start() {
    let starts = |parent: u32| {
        let status = Command::new(env!("CARGO_BIN_EXE_xtask"))
            .args(["die-with-parent", &parent.to_string(), "true"])
            .status();
        status.expect("xtask runs").success()
    };
    assert!(starts(std::process::id()));
    assert!(!starts(std::process::id() + 1));
}
