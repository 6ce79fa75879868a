//! A process has only one subscriber, so each test starts this program again.

mod environment;
mod nobody_listens;
mod refusals;
mod spans_arrive;

use std::process::Command;

const CHILD: &str = "TELEMETRY_TEST_CHILD";

fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// Runs one test in a process that has only these variables, and returns its stderr.
fn run_as_child(test: &str, variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.args(["--exact", test, "--nocapture"]).env_clear();
    command.env(CHILD, "1").envs(variables.iter().copied());
    let output = command.output().expect("it runs");
    // A name that matches no test would succeed too.
    let has_passed = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    assert!(output.status.success() && has_passed, "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}
