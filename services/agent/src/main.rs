//! `berth-agent`: parses, runs, prints why it could not.

// std's macros panic when their reader goes away: see berth_conventions::output.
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

/// glibc gives each thread a heap, and each heap keeps the memory of its largest job. Without unsafe code, only the environment at the
/// program's start can change that. If the restart fails, the agent merely needs more memory.
fn share_one_heap() {
    if env::var_os(ARENAS).is_none()
        && let Ok(program) = env::current_exe()
    {
        let mut words = env::args_os();
        let mut again = Command::new(program);
        again.arg0(words.next().unwrap_or_default()).args(words);
        drop(again.env(ARENAS, "1").exec());
    }
}
