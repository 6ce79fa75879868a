//! The entry point of `berth-loadtest`, which runs a load test against Berth and prints the
//! results.

use std::process::ExitCode;

use berth_conventions::output::print;
use berth_loadtest::arguments::{
    self, Arguments, Command, FillArguments, HandOverArguments, KubernetesArguments, RunArguments,
};
use berth_loadtest::program::{self, exit_code, publish_report, write};
use berth_loadtest::{Error, clean, fill, hand_over, kubernetes, run, scenario};
use clap::Parser;

/// A fast allocator. The load tester shares its CPU cores with the system that it measures, so it
/// should use as little CPU time as possible.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    program::main("berth-loadtest", run_command)
}

fn run_command() -> Result<ExitCode, Error> {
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
    }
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
