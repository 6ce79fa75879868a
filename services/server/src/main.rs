//! The entry point of `berthd`. It parses the flags, and then runs the server or an offline
//! subcommand, or prints the configuration.

// The standard print macros panic if the output is closed. Use `berth_conventions::output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use berth_conventions::output::{self, note};
use berthd::config::Flags;
use berthd::serve;
use clap::Parser;
use rustix::fs::Mode;
use std::error::Error;
use std::process::ExitCode;

/// Uses mimalloc as the memory allocator. Requests move between threads, so memory is often
/// allocated on one thread and freed on another. glibc's allocator is slow at that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The server's files hold pods' names and the BGP passwords, so no other user may read them.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let mut flags = Flags::parse();
    let done = match (flags.offline.take(), flags.print_config) {
        (Some(offline), _) => offline.run(),
        (None, true) => print(&flags),
        (None, false) => serve::run(&flags).map_err(Box::from),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("berthd: {}", chain(&*error)));
            ExitCode::FAILURE
        }
    }
}

fn print(flags: &Flags) -> Result<(), Box<dyn Error>> {
    output::print(&flags.effective_options()?.to_toml())?;
    Ok(())
}

/// Formats an error and all its causes on one line, separated by colons.
fn chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
