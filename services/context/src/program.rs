//! Finds the server binary, `berthd`, on this machine.

use std::env;
use std::path::PathBuf;

/// Returns the path of `berthd`, which is the first of these that applies:
/// - the value of the environment variable `BERTHD`, if it is set,
/// - the file named `berthd` next to this program, if it exists,
/// - the bare name "berthd", which is then searched for in `PATH`.
pub fn berthd() -> PathBuf {
    if let Some(path) = env::var_os("BERTHD") {
        return path.into();
    }
    let beside = env::current_exe()
        .ok()
        .map(|me| me.with_file_name("berthd"));
    match beside {
        Some(beside) if beside.exists() => beside,
        _ => "berthd".into(),
    }
}
