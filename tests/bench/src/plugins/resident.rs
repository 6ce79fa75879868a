//! Measures the peak memory and CPU time of one process.
//!
//! Until it calls `exec`, a child process has a copy of its parent's memory, and the kernel counts
//! that toward the child's peak. So the measured process is started by a fresh instance of this
//! program, which has allocated almost nothing.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use berth_conventions::output::print;
use berth_loadtest::{Error, Watched};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use serde::{Deserialize, Serialize};

use super::call::Call;

/// The hidden subcommand that runs and measures one process. `main` checks for it before doing
/// anything else.
pub const SUBCOMMAND: &str = "weigh-one-process";

/// The peak memory and CPU time of one process.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// The process's peak resident memory. It is never less than `floor_bytes`, however small the
    /// process is.
    pub resident_bytes: u64,
    /// The peak memory of the parent process, which the child inherited until its `exec`.
    pub floor_bytes: u64,
    /// The process's CPU time, in user and system mode together.
    pub cpu_us: u64,
    /// True if the process exited successfully.
    pub success: bool,
}

/// Runs `command` with this process's environment and standard input, and prints its peak memory
/// and CPU time as JSON.
pub fn measure_and_print(mut command: impl Iterator<Item = OsString>) -> std::io::Result<()> {
    let program = command.next().unwrap_or_default();
    let floor_bytes = Watched::ourselves().peak_bytes()?;
    let status = Command::new(program)
        .args(command)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    let child = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let cpu_us = (child.user_time() + child.system_time()).num_microseconds();
    let weight = ProcessUsage {
        // Convert `ru_maxrss` from KiB, its unit according to getrusage(2).
        resident_bytes: u64::try_from(child.max_rss()).unwrap_or(0) * 1024,
        floor_bytes,
        cpu_us: u64::try_from(cpu_us).unwrap_or(0),
        success: status.success(),
    };
    print(&serde_json::to_string(&weight)?)?;
    Ok(())
}

/// Measures the peak memory and CPU time of one plugin call. `ourselves` is the path of the load
/// tester's own executable, which launches the plugin.
pub(crate) fn measure_usage(
    call: &Call,
    ourselves: &Path,
    program: &Path,
) -> Result<ProcessUsage, Error> {
    let failed = |source| Error::File {
        path: program.to_owned(),
        source,
    };
    let mut command = Command::new(ourselves);
    command.arg(SUBCOMMAND).arg(program);
    call.set_environment(&mut command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.spawn().map_err(failed)?;
    if let Some(mut input) = process.stdin.take() {
        input.write_all(call.config.as_bytes()).map_err(failed)?;
    }
    let output = process.wait_with_output().map_err(failed)?;
    serde_json::from_slice(&output.stdout).map_err(|error| failed(error.into()))
}
