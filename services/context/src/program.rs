//! Finds the server binary, `berthd`, on this machine.

use std::env;
use std::path::PathBuf;

/// Returns the path of `berthd`: the value of the variable `BERTHD`, or else the file next to this
/// program, or else the bare name for a search of `PATH`.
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
