//! `berthd` with a safeguard removed (`BERTH_PLANTED`): the negative control of the fault tests. It is never shipped.

use berth_conventions::output::note;
use berthd::config::Flags;
use berthd::serve;
use berthd_replica::planted;
use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    note(&format!("berthd: planted: {:?}", planted::take_out()));
    match serve::run(&Flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("berthd: {error}"));
            ExitCode::FAILURE
        }
    }
}
