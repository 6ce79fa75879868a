//! `cargo xtask sim`: the simulation. What it prints to run a seed again is a line of this chore.

use clap::Args;

use crate::build;
use crate::error::{Error, Result};

/// The simulation chore's command line; everything goes to `berth-sim`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// What `berth-sim --help` names: --seed 17, --log, --seeds 1000
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Runs it; whether every rule held.
pub fn run(arguments: Arguments) -> Result<bool> {
    let status = build::tool("berth-sim")?.args(arguments.rest).status();
    let status = status.map_err(|error| Error::system("cannot run berth-sim", &error))?;
    Ok(status.success())
}
