//! Drills with real processes in network namespaces. The harness is built as tests are, the programs as they ship.

use std::path::Path;
use std::process::Command;

use crate::error::{Error, Result};
use crate::workspace;

/// `berth-drill` with these words, on the programs that stand beside this one.
pub fn command(program: &Path, words: &[&str]) -> Result<Command> {
    let programs = program
        .parent()
        .ok_or(Error::new("a program stands in no folder"))?;
    let mut command = workspace::cargo();
    command.current_dir(workspace::root()?).args([
        "run",
        "--quiet",
        "--locked",
        "--package",
        "berth-cni-tests",
        "--bin",
        "berth-drill",
        "--",
    ]);
    command.args(words).env("BERTH_BIN_DIR", programs);
    Ok(command)
}
