//! Drills with real processes in network namespaces. The harness is built as tests are, the programs as they ship.

use std::path::Path;
use std::process::Command;

use crate::build;
use crate::error::{Error, Result};

/// `berth-drill` with these words, on the programs that stand beside this one.
pub fn command(program: &Path, words: &[&str]) -> Result<Command> {
    let programs = program
        .parent()
        .ok_or(Error::new("a program stands in no folder"))?;
    let mut command = build::tool("berth-drill")?;
    command.args(words).env("BERTH_BIN_DIR", programs);
    Ok(command)
}
