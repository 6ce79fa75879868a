//! The entry point of `berth-operator`. It parses the flags, runs the subcommand and sets the exit
//! code.

// `println!` and `eprintln!` panic if their pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use berth_conventions::output::note;
use std::process::ExitCode;

use berth_operator::arguments::{Arguments, Command};
use berth_operator::{Error, chain, credentials, node, remaining_enis, resources, run, uninstall};
use berth_operator_node::{data_path, network_probe};
use clap::Parser;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match start(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("berth-operator: {}", chain(&error)));
            ExitCode::FAILURE
        }
    }
}

fn start(arguments: &Arguments) -> Result<(), Error> {
    // `prepare-node` enters another mount namespace, which only a single-threaded process can do.
    // So run it before any thread starts.
    if let Some(Command::PrepareNode(options)) = &arguments.command {
        data_path::prepare_node(options);
    }
    let mut telemetry = arguments.telemetry.options("berth-operator");
    telemetry.hosts_file.clone_from(&arguments.berth.hosts_file);
    // Silence `kube_client` by default. It logs errors for requests that the operator retries and
    // logs itself.
    telemetry
        .filter
        .get_or_insert("info,kube_client=off".into());
    // Create the telemetry guard before the runtime, so that it is dropped after the runtime.
    // Dropping it sends the last spans, which may take a while.
    let _telemetry = berth_telemetry::init(telemetry)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::Runtime)?;
    match &arguments.command {
        None => runtime.block_on(run::run(arguments)),
        Some(Command::RemoveFinalizers) => {
            runtime.block_on(resources::remove_finalizers(arguments))
        }
        Some(Command::DeleteFolders { folders }) => node::delete_folders(folders),
        Some(Command::WarnOfEnis { namespace }) => {
            runtime.block_on(remaining_enis::warn(arguments, namespace))
        }
        Some(Command::PrepareNode(_)) => Ok(()),
        Some(Command::RunAgent(options)) => Err(data_path::run_agent(options).into()),
        Some(Command::Wait(awaited)) => runtime.block_on(uninstall::wait(arguments, awaited)),
        Some(Command::Credentials(options)) => {
            runtime.block_on(credentials::run(arguments, options))
        }
        Some(Command::Node {
            node,
            certificate_only,
            pod_source,
        }) => runtime.block_on(node::run(arguments, node, *certificate_only, *pod_source)),
        Some(Command::Install(node)) => runtime.block_on(node::install(arguments, node)),
        Some(Command::Survey(node)) => runtime
            .block_on(network_probe::run(node))
            .map_err(Error::Node),
    }
}
