//! The entry point of `berth-agent`. It parses the command line, runs the agent, and prints any
//! fatal error.

// The standard print macros panic if the output pipe is closed. See berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use berth_conventions::output::note;
use std::env;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use berth_agent::{Arguments, run};
use clap::Parser;

const ARENAS: &str = "MALLOC_ARENA_MAX";

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    share_one_heap();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("berth-agent: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Re-executes the program with `MALLOC_ARENA_MAX=1`, unless that variable is already set. This
/// makes all threads share one heap, which saves memory.
///
/// By default glibc gives each thread its own heap, and each heap keeps the most memory that it
/// ever needed. Without unsafe code, the only way to change that is an environment variable that
/// glibc reads at startup. If the exec fails, the agent continues and just uses more memory.
fn share_one_heap() {
    if env::var_os(ARENAS).is_none()
        && let Ok(program) = env::current_exe()
    {
        let mut args = env::args_os();
        let mut command = Command::new(program);
        command.arg0(args.next().unwrap_or_default()).args(args);
        drop(command.env(ARENAS, "1").exec());
    }
}
