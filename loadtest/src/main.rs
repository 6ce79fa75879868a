//! The entry point of `berth-loadtest`, which runs a load test against Berth or etcd and prints the
//! results.

mod arguments;

use berth_conventions::output::{note, print};
use std::path::Path;
use std::process::ExitCode;

use berth_loadtest::cluster::local;
use berth_loadtest::plugins::{self, resident};
use berth_loadtest::report::Report;
use berth_loadtest::{
    Error, clean, fill, hand_over, history, interrupt, kubernetes, network, ready, run, scenario,
    storm,
};
use clap::Parser;
use serde::Serialize;

use arguments::{Arguments, Command};
use arguments::{FillArguments, HandOverArguments, PluginsArguments, ReadyArguments};
use arguments::{KubernetesArguments, OutputArguments, RunArguments, StormArguments};

/// A fast allocator. The load tester shares its CPU cores with the system that it measures, so it
/// should use as little CPU time as possible.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Handle the hidden helper commands first, before this process allocates much memory. One of
    // them measures the memory use of a child process, and that figure would include the memory of
    // this process.
    let mut words = std::env::args_os().skip(1).peekable();
    if words.next_if(|word| word == resident::SUBCOMMAND).is_some() {
        return match resident::measure_and_print(words) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&Error::from(error)),
        };
    }
    if words.next_if(|word| word == local::SUBCOMMAND).is_some() {
        let count = words.next().and_then(|word| word.to_str()?.parse().ok());
        return local::supervise(count.unwrap_or(1))
            .map_or_else(|error| failed(&error), |()| ExitCode::SUCCESS);
    }
    let words = arguments::command_first(std::env::args_os().collect());
    let command = Arguments::parse_from(words).command;
    let _guard = berth_telemetry::init(berth_telemetry::Options::new("berth-loadtest"));
    match command {
        Command::Run(arguments) => run_scenario(&arguments),
        Command::Search(arguments) => {
            arguments.search(|report| publish_report(report, &arguments.run.output))
        }
        Command::Kubernetes(arguments) => run_real_pods(&arguments),
        Command::Report(arguments) => arguments.run().map(exit_code),
        Command::Scenarios { name } => Ok(exit_code(
            print(&scenario::describe(name.as_deref())).is_ok(),
        )),
        Command::Clean(arguments) => run_clean(&arguments),
        Command::Fill(arguments) => run_fill(&arguments),
        Command::HandOver(arguments) => run_hand_over(&arguments),
        Command::History(arguments) => run_history(&arguments),
        Command::Storm(arguments) => run_storm(&arguments),
        Command::Network(arguments) => run_network(&arguments),
        Command::Plugins(arguments) => run_plugins(&arguments),
        Command::Ready(arguments) => run_ready(&arguments),
    }
    .unwrap_or_else(|error| failed(&error))
}

fn run_scenario(arguments: &RunArguments) -> Result<ExitCode, Error> {
    run(&arguments.plan()?, |report| {
        publish_report(report, &arguments.output)
    })
}

fn run_real_pods(arguments: &KubernetesArguments) -> Result<ExitCode, Error> {
    kubernetes::run(&arguments.churn()?, &arguments.options(), |report| {
        publish_report(report, &arguments.output)
    })
}

/// Prints the report, writes its JSON and HTML files, and returns the exit code. If one file cannot
/// be written, the other outputs are still produced.
fn publish_report(report: &Report, output: &OutputArguments) -> Result<ExitCode, Error> {
    write(report, &report.table(), output.json.as_deref()).and(output.write_html(report))?;
    if report.interrupted {
        return Err(Error::Interrupted);
    }
    Ok(exit_code(report.has_passed()))
}

fn run_clean(arguments: &arguments::CleanArguments) -> Result<ExitCode, Error> {
    let print_line = |line: &str| drop(print(line));
    if !arguments.kubernetes {
        clean::clean(
            &arguments.cluster.open_existing()?,
            arguments.dry_run,
            print_line,
        )?;
    } else if arguments.cluster.has_server_flags() {
        let message = "--kubernetes calls no Berth server; choose the cluster with --kube-context or --kubeconfig";
        return Err(Error::Refused(message.into()));
    } else {
        kubernetes::clean(
            &arguments.kubeconfig.connection(),
            arguments.dry_run,
            print_line,
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_fill(arguments: &FillArguments) -> Result<ExitCode, Error> {
    let filled = fill::fill(&arguments.plan(arguments.cluster.open()?))?;
    write(
        &filled,
        &format!("{}\n", filled.line()),
        arguments.json.as_deref(),
    )?;
    Ok(exit_code(filled.passed()))
}

fn run_hand_over(arguments: &HandOverArguments) -> Result<ExitCode, Error> {
    let report = hand_over::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(exit_code(report.passed()))
}

fn run_history(arguments: &arguments::HistoryArguments) -> Result<ExitCode, Error> {
    let report = history::measure(
        &arguments.cluster.open_existing()?,
        arguments.events,
        arguments.rounds.into(),
        arguments.rate,
        arguments.berthctl.as_deref(),
    )?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(exit_code(report.passed()))
}

fn run_storm(arguments: &StormArguments) -> Result<ExitCode, Error> {
    let report = storm::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(exit_code(report.passed()))
}

fn run_network(arguments: &arguments::NetworkArguments) -> Result<ExitCode, Error> {
    let report = network::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(exit_code(report.faults.is_empty()))
}

fn run_plugins(arguments: &PluginsArguments) -> Result<ExitCode, Error> {
    let report = plugins::measure(&arguments.plan(arguments.cluster.open()?), |line| {
        note(&format!("  {line}"))
    })?;
    write(&report, &report.table(), arguments.json.as_deref())?;
    Ok(exit_code(report.passed()))
}

fn run_ready(arguments: &ReadyArguments) -> Result<ExitCode, Error> {
    let ready = ready::ready(&arguments.cluster.open()?, arguments.within())?;
    let bound = ready.bound;
    let revision = ready.revision;
    let line = format!("serving; {bound} addresses are bound at revision {revision}\n");
    write(&ready, &line, arguments.json.as_deref())?;
    Ok(ExitCode::SUCCESS)
}

fn exit_code(passed: bool) -> ExitCode {
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn failed(error: &Error) -> ExitCode {
    note(&format!("berth-loadtest: {error}"));
    match error {
        Error::Interrupted => ExitCode::from(interrupt::EXIT_STATUS),
        _ => ExitCode::FAILURE,
    }
}

/// Prints a report's text, and writes its JSON to `path` if one is given. If the path is `-`, the
/// JSON goes to stdout and the text to stderr.
fn write(report: &impl Serialize, text: &str, path: Option<&Path>) -> Result<(), Error> {
    let stdout = Path::new("-");
    let failed = |path: &Path, source| Error::File {
        path: path.to_owned(),
        source,
    };
    let show = |text: &str| print(text).map(drop).map_err(|error| failed(stdout, error));
    let Some(path) = path else {
        return show(text);
    };
    let json = serde_json::to_string_pretty(report).map_err(|error| failed(path, error.into()))?;
    if path == stdout {
        note(text);
        return show(&json);
    }
    let written = std::fs::write(path, json + "\n").map_err(|error| failed(path, error));
    written.and(show(text))
}
