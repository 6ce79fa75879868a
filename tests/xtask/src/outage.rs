//! `cargo xtask outage`: the quorum is lost for minutes, while agents are upgraded and killed, and running pods are asked all the time.

use std::path::PathBuf;

use clap::Args;

use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::{build, drill};

#[derive(Debug, Args)]
pub struct Arguments {
    /// How long there is no quorum
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    /// Where the figures are written as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Whether nobody noticed.
pub fn run(arguments: Arguments) -> Result<bool> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::new("network namespaces need root: run it as root"));
    }
    let interrupt = Interrupt::listen()?;
    let programs = build::programs(&build::PROGRAMS, true, &interrupt)?;
    let seconds = (arguments.minutes * 60).to_string();
    let mut command = drill::command(&programs.berthd, &["outage", "--seconds", &seconds])?;
    if let Some(path) = arguments.json {
        let working =
            std::env::current_dir().map_err(|error| Error::system("no folder", &error))?;
        // It runs in the workspace's root.
        command.arg("--json").arg(working.join(path));
    }
    let status = command
        .status()
        .map_err(|error| Error::system("cannot run berth-drill", &error))?;
    Ok(status.success())
}
