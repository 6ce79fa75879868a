//! Cargo chooses features from all selected packages, also from those that it does not build. This package has no library, so
//! selecting it beside another one costs nothing, and gives that one the crates of a whole build.

use std::collections::BTreeSet;
use std::process::Command;

/// Every library below the selected packages, with its features.
fn libraries(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none"])
        .args(["--format={lib}|{p}|{f}"])
        .args(selection)
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    let lines = text.lines().filter(|line| !line.starts_with('|'));
    lines.map(|line| line.replace(" (*)", "")).collect()
}

/// Promise: with this package, one crate's tests get the features of a whole build. Without it they do not (the control).
#[test]
fn one_crate_gets_the_features_of_all() {
    let mut whole = libraries(&["--workspace"]);
    whole.remove("");
    let with_hack = libraries(&["--package=workspace-hack"]);
    let missing = Vec::from_iter(whole.difference(&with_hack));
    assert!(
        missing.is_empty(),
        "add these to tests/workspace-hack/Cargo.toml: {missing:#?}"
    );
    let alone = libraries(&["--package=berthd-diagnostics"]);
    assert!(
        alone
            .iter()
            .any(|line| !line.is_empty() && !whole.contains(line))
    );
}

/// Promise: `cargo build --workspace` plants no defects, so it also works with `--release`. A build
/// of tests does plant them (the control).
#[test]
fn only_tests_get_planted_defects() {
    let planted = |selection| {
        let mut libraries = libraries(selection);
        libraries.retain(|line| {
            let mut features = line.rsplit('|').take(1).flat_map(|list| list.split(','));
            features.any(|feature| ["planted", "testkit"].contains(&feature))
        });
        libraries
    };
    assert_eq!(planted(&["--workspace", "--edges=no-dev"]), BTreeSet::new());
    assert!(!planted(&["--workspace"]).is_empty());
}
