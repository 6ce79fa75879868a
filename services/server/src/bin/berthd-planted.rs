//! A variant of `berthd` in which the safeguards listed in `BERTH_PLANTED` are disabled. The fault
//! tests use it to prove that they fail when a safeguard is missing. It is never released.

use berth_conventions::output::note;
use berthd::config::Flags;
use berthd::serve;
use berthd_replica::planted;
use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    note(&format!(
        "berthd: planted: {:?}",
        planted::enable_from_env()
    ));
    match serve::run(&Flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("berthd: {error}"));
            ExitCode::FAILURE
        }
    }
}
