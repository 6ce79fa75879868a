//! Finds the server binary, `berthd`, on this machine.

use std::env;
use std::path::PathBuf;

/// Returns the path of `berthd`. It uses the first of these that exists:
/// - the path in the environment variable `BERTHD`,
/// - a file named `berthd` next to this program,
/// - the bare name "berthd", which is then searched for in `PATH`.
pub fn berthd() -> PathBuf {
    if let Some(said) = env::var_os("BERTHD") {
        return said.into();
    }
    let beside = env::current_exe()
        .ok()
        .map(|me| me.with_file_name("berthd"));
    match beside {
        Some(beside) if beside.exists() => beside,
        _ => "berthd".into(),
    }
}
