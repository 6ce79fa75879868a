//! Runs the stage `upgrade`, whose tests need the server and the agent of an earlier release.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::built::Program;
use super::stage::{Stage, announce};
use super::{Name, side_by_side};
use crate::build::progress;
use crate::error::{Error, Result};
use crate::workspace;

/// The commit of release 0.9.0.
const COMMIT: &str = "ae18d6b2c";
/// The variable that tells the tests the folder of that release's programs. If it is set already,
/// nothing is built.
const VARIABLE: &str = "BERTH_EARLIER_BIN_DIR";
const PROGRAMS: [&str; 2] = ["berthd", "berth-agent"];

/// Runs the tests. If the earlier release cannot be built, only this stage fails.
pub fn run_tests(programs: &[Program]) -> Result<Stage> {
    let given = std::env::var_os(VARIABLE).map(PathBuf::from);
    let folder = match given.map_or_else(build, Ok) {
        Ok(folder) => workspace::root()?.join(folder),
        Err(error) => {
            eprintln!("{error}");
            return Stage::measure(Name::Upgrade, || Ok(false));
        }
    };
    let variables = [(VARIABLE, &*folder.to_string_lossy())];
    side_by_side::run(Name::Upgrade, programs, &variables)
}

/// Builds the programs from git's history, and returns their folder. The files get the commit's
/// time, so cargo compiles nothing in later runs.
fn build() -> Result<PathBuf> {
    let folder = workspace::target()?.join(format!("release-{COMMIT}"));
    std::fs::create_dir_all(&folder)
        .map_err(|error| Error::system(format!("cannot make {}", folder.display()), &error))?;
    let archive = folder.join("source.tar");
    let mut git = Command::new("git");
    git.args(["archive", COMMIT, "--output"]).arg(&archive);
    run_in(&workspace::root()?, &mut git)?;
    run_in(&folder, Command::new("tar").arg("-xf").arg(&archive))?;

    let mut cargo = workspace::cargo();
    cargo.current_dir(&folder);
    // Today's lints do not apply to that release.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    cargo.args(["build", "--locked", "--target-dir", "target"]);
    for name in PROGRAMS {
        cargo.args(["--package", name, "--bin", name]);
    }
    announce(Name::Upgrade, &cargo);
    if !progress::run(&mut cargo)?.status.success() {
        return Err(failure(&cargo));
    }
    Ok(folder.join("target/debug"))
}

fn run_in(folder: &Path, command: &mut Command) -> Result<()> {
    let status = command.current_dir(folder).status();
    let status = status.map_err(|error| super::cannot_run(command, &error))?;
    if status.success() {
        Ok(())
    } else {
        Err(failure(command))
    }
}

fn failure(command: &Command) -> Error {
    Error::new(format!(
        "cannot build commit {COMMIT}, because {} failed; see above. In a shallow clone, run `git fetch --unshallow`. Or set \
         {VARIABLE} to a folder with that commit's berthd and berth-agent",
        command.get_program().display()
    ))
}
