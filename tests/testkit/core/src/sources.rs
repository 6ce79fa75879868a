//! Compares a built program with its sources, so that no test runs yesterday's code.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The command that builds every program, and writes its list of sources.
pub const BUILD_COMMAND: &str = "cargo build --workspace --bins";

/// Returns the sources that `cargo build` has listed in `PROGRAM.d`, or `None` without that file.
pub fn listed_for(program: &Path) -> Option<Vec<PathBuf>> {
    let rule = fs::read_to_string(program.with_added_extension("d")).ok()?;
    let (_, sources) = rule.lines().next()?.split_once(": ")?;
    // Spaces separate the paths. A space inside a path has a backslash before it.
    let sources = sources.replace("\\ ", "\0");
    let paths = sources.split(' ').map(|path| path.replace('\0', " "));
    Some(paths.map(PathBuf::from).collect())
}

/// Returns every file from which one of the shipped programs may be built. It stands in for
/// [`listed_for`] after `cargo test`, which builds programs without listing their sources.
pub fn of_all_programs() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut paths = Vec::from(["loadtest", "proto", "services", "storage"].map(|at| root.join(at)));
    let mut files = Vec::new();
    while let Some(path) = paths.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => paths.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => files.push(path),
        }
    }
    files
}

/// Fails with a message for the user if one of the sources has changed since the program was built.
pub fn check(program: &Path, sources: &[PathBuf]) -> Result<(), String> {
    let built = modified(program);
    // A deleted source has no time, but the file that used it has changed too.
    match sources.iter().find(|source| modified(source) > built) {
        None => Ok(()),
        Some(source) => Err(format!(
            "{} is older than {}; run `{BUILD_COMMAND}`",
            program.display(),
            source.display()
        )),
    }
}

/// Like [`check`], with the listed sources. A program without a list passes.
pub fn check_listed(program: &Path) -> Result<(), String> {
    check(program, &listed_for(program).unwrap_or_default())
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|file| file.modified()).ok()
}
