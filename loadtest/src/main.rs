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
    if words.next_if(|word| word == resident::VERB).is_some() {
        return match resident::weigh_and_print(words) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&Error::from(error)),
        };
    }
    if words.next_if(|word| word == local::VERB).is_some() {
        let count = words.next().and_then(|word| word.to_str()?.parse().ok());
        return local::supervise(count.unwrap_or(1))
            .map_or_else(|error| failed(&error), |()| ExitCode::SUCCESS);
    }
    let words = arguments::command_first(std::env::args_os().collect());
    let command = Arguments::parse_from(words).command;
    let _guard = berth_telemetry::init(berth_telemetry::Options::new("berth-loadtest"));
    match command {
        Command::Run(arguments) => loaded(&arguments),
        Command::Search(arguments) => {
            arguments.search(|report| reported(report, &arguments.run.output))
        }
        Command::Kubernetes(arguments) => run_real_pods(&arguments),
        Command::Report(arguments) => arguments.run().map(status),
        Command::Scenarios { name } => {
            Ok(status(print(&scenario::describe(name.as_deref())).is_ok()))
        }
        Command::Clean(arguments) => cleaned(&arguments),
        Command::Fill(arguments) => filled(&arguments),
        Command::HandOver(arguments) => handed_over(&arguments),
        Command::History(arguments) => asked(&arguments),
        Command::Storm(arguments) => stormed(&arguments),
        Command::Network(arguments) => watched(&arguments),
        Command::Plugins(arguments) => plugged(&arguments),
        Command::Ready(arguments) => waited(&arguments),
    }
    .unwrap_or_else(|error| failed(&error))
}

fn loaded(arguments: &RunArguments) -> Result<ExitCode, Error> {
    run(&arguments.plan()?, |report| {
        reported(report, &arguments.output)
    })
}

fn run_real_pods(arguments: &KubernetesArguments) -> Result<ExitCode, Error> {
    kubernetes::run(&arguments.churn()?, &arguments.options(), |report| {
        reported(report, &arguments.output)
    })
}

/// Prints the report, writes its JSON and HTML files, and returns the exit code. If one file cannot
/// be written, the other outputs are still produced.
fn reported(report: &Report, output: &OutputArguments) -> Result<ExitCode, Error> {
    write(report, &report.table(), output.json.as_deref()).and(output.write_html(report))?;
    if report.interrupted {
        return Err(Error::Interrupted);
    }
    Ok(status(report.holds()))
}

fn cleaned(arguments: &arguments::CleanArguments) -> Result<ExitCode, Error> {
    let say = |line: &str| drop(print(line));
    if !arguments.kubernetes {
        clean::clean(&arguments.cluster.open_existing()?, arguments.dry_run, say)?;
    } else if arguments.cluster.is_typed() {
        let message = "--kubernetes calls no Berth server; choose the cluster with --kube-context or --kubeconfig";
        return Err(Error::Refused(message.into()));
    } else {
        kubernetes::clean(&arguments.kubeconfig.connection(), arguments.dry_run, say)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn filled(arguments: &FillArguments) -> Result<ExitCode, Error> {
    let filled = fill::fill(&arguments.plan(arguments.cluster.open()?))?;
    write(
        &filled,
        &format!("{}\n", filled.line()),
        arguments.json.as_deref(),
    )?;
    Ok(status(filled.holds()))
}

fn handed_over(arguments: &HandOverArguments) -> Result<ExitCode, Error> {
    let report = hand_over::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(status(report.holds()))
}

fn asked(arguments: &arguments::HistoryArguments) -> Result<ExitCode, Error> {
    let report = history::measure(
        &arguments.cluster.open_existing()?,
        arguments.events,
        arguments.rounds.into(),
        arguments.rate,
        arguments.berthctl.as_deref(),
    )?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(status(report.holds()))
}

fn stormed(arguments: &StormArguments) -> Result<ExitCode, Error> {
    let report = storm::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(status(report.holds()))
}

fn watched(arguments: &arguments::NetworkArguments) -> Result<ExitCode, Error> {
    let report = network::measure(&arguments.plan(arguments.cluster.open()?))?;
    write(&report, &report.text(), arguments.json.as_deref())?;
    Ok(status(report.faults.is_empty()))
}

fn plugged(arguments: &PluginsArguments) -> Result<ExitCode, Error> {
    let report = plugins::measure(&arguments.plan(arguments.cluster.open()?), |line| {
        note(&format!("  {line}"))
    })?;
    write(&report, &report.table(), arguments.json.as_deref())?;
    Ok(status(report.holds()))
}

fn waited(arguments: &ReadyArguments) -> Result<ExitCode, Error> {
    let ready = ready::ready(&arguments.cluster.open()?, arguments.within())?;
    let (bound, revision) = (ready.bound, ready.revision);
    let line = format!("serving; {bound} addresses are bound at revision {revision}\n");
    write(&ready, &line, arguments.json.as_deref())?;
    Ok(ExitCode::SUCCESS)
}

fn status(holds: bool) -> ExitCode {
    if holds {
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
