//! The entry point of `berth-bench`, which runs one benchmark and prints its results.

use std::process::ExitCode;

use berth_bench::arguments::Command;
use berth_bench::plugins::{self, resident};
use berth_bench::{etcd, history, network, ready, storm};
use berth_conventions::output::note;
use berth_loadtest::Error;
use berth_loadtest::program::{self, exit_code, publish_report, write};
use clap::Parser;

/// The load tester's allocator. A comparison with etcd is fair only if both clients cost the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    program::main("berth-bench", run_command)
}

fn run_command() -> Result<ExitCode, Error> {
    // Handle the hidden command before this process allocates much memory. It measures the memory
    // use of a child process, and that figure would include the memory of this process.
    let mut words = std::env::args_os().skip(1).peekable();
    if words.next_if(|word| word == resident::SUBCOMMAND).is_some() {
        resident::measure_and_print(words)?;
        return Ok(ExitCode::SUCCESS);
    }
    let command = Command::parse();
    let _guard = berth_telemetry::init(berth_telemetry::Options::new("berth-bench"));
    let has_passed = match command {
        Command::Etcd(arguments) => {
            let scenario = arguments.scenario()?;
            let servers = arguments.cluster.open_existing()?.options();
            let report = etcd::measure(&scenario, servers, &arguments.watch)?;
            return publish_report(&report, &arguments.output);
        }
        Command::History(arguments) => {
            let report = history::measure(
                &arguments.cluster.open_existing()?,
                arguments.events,
                arguments.rounds.into(),
                arguments.rate,
                arguments.berthctl.as_deref(),
            )?;
            write(&report, &report.text(), arguments.json.as_deref())?;
            report.passed()
        }
        Command::Network(arguments) => {
            let report = network::measure(&arguments.plan(arguments.cluster.open()?))?;
            write(&report, &report.text(), arguments.json.as_deref())?;
            report.faults.is_empty()
        }
        Command::Plugins(arguments) => {
            let plan = arguments.plan(arguments.cluster.open()?);
            let report = plugins::measure(&plan, |line| note(&format!("  {line}")))?;
            write(&report, &report.table(), arguments.json.as_deref())?;
            report.passed()
        }
        Command::Ready(arguments) => {
            let ready = ready::ready(&arguments.cluster.open()?, arguments.within())?;
            let (bound, revision) = (ready.bound, ready.revision);
            let line = format!("serving; {bound} addresses are bound at revision {revision}\n");
            write(&ready, &line, arguments.json.as_deref())?;
            true
        }
        Command::Storm(arguments) => {
            let report = storm::measure(&arguments.plan(arguments.cluster.open()?))?;
            write(&report, &report.text(), arguments.json.as_deref())?;
            report.passed()
        }
    };
    Ok(exit_code(has_passed))
}
