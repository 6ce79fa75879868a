//! Promise: every shell script passes `shellcheck`, which this test needs.

use std::process::Command;

use berth_tidy::tree::Tree;

/// A script that is only sourced names its shell in a directive.
fn is_script(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    first.starts_with("# shellcheck shell=") || (first.starts_with("#!") && first.ends_with("sh"))
}

/// Promise: `shellcheck` finds nothing in any script.
#[test]
fn scripts_pass_shellcheck() {
    let tree = Tree::of_this_repository().expect("the repository can be read");
    let scripts = tree.files().filter(|(_, text)| is_script(text));
    let scripts: Vec<&str> = scripts.map(|(path, _)| path).collect();
    assert!(scripts.contains(&".ci/run"), "{scripts:?}");
    let output = Command::new("shellcheck")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .args(["--external-sources", "--source-path=SCRIPTDIR"])
        .args(scripts)
        .output()
        .expect("this test needs shellcheck on the PATH");
    let findings = [output.stdout, output.stderr].concat();
    let findings = String::from_utf8_lossy(&findings);
    assert!(output.status.success(), "{findings}");
}
