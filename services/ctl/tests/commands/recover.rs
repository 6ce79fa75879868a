//! `kubectl berth recover` with a stand-in for kubectl, which notes every attempt at a change.

use super::{berthctl, text};

const PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/commands/recover:/usr/bin:/bin"
);

/// Plans a recovery without a terminal. Returns whether berthctl began to stop the servers, and
/// its error. `ready` is the status of the server's pod.
fn plan(ready: &str, more_arguments: &[&str]) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let arguments = ["recover", "--other-ledger", "continue", "--plan"];
    let output = berthctl(&["https://127.0.0.1:9"], &arguments)
        .args(more_arguments)
        .current_dir(&folder)
        .env("PATH", PATH)
        .env("READY", ready)
        .output()
        .expect("berthctl runs");
    (folder.path().join("changes").exists(), text(&output.stderr))
}

/// Promise: a plan stops no working server without consent. Controls: it goes on with `--yes`, and
/// if the servers have no leader.
#[test]
fn a_plan_asks_before_it_stops_working_servers() {
    let (has_begun, error) = plan("True", &[]);
    assert!(!has_begun && error.contains("add --yes"), "{error}");

    let (has_begun, error) = plan("True", &["--yes"]);
    assert!(has_begun, "{error}");
    let (has_begun, error) = plan("False", &[]);
    assert!(has_begun, "{error}");
}
