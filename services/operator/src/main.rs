//! The operator's binary: flags in, exit code out.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use berth_conventions::output::note;
use std::process::ExitCode;

use berth_operator::arguments::{Arguments, Command};
use berth_operator::{Error, chain, credentials, data_path, node, remaining_enis, resources, run};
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
    // Before any thread starts.
    if let Some(Command::PrepareNode(options)) = &arguments.command {
        data_path::prepare_node(options);
    }
    // Before the runtime, which is dropped first: sending the last spans may take a while.
    let _telemetry = berth_telemetry::init(berth_telemetry::Options {
        hosts_file: arguments.berth.hosts_file.clone(),
        ..arguments.telemetry.options()
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::Runtime)?;
    match &arguments.command {
        None => runtime.block_on(run::run(arguments)),
        Some(Command::RemoveFinalizers) => {
            runtime.block_on(resources::remove_finalizers(arguments))
        }
        Some(Command::WarnOfEnis { namespace }) => {
            runtime.block_on(remaining_enis::warn(arguments, namespace))
        }
        Some(Command::PrepareNode(_)) => Ok(()),
        Some(Command::RunAgent(options)) => Err(data_path::run_agent(options)),
        Some(Command::MountBpf { program, arguments }) => {
            Err(data_path::mount_and_run(program, arguments))
        }
        Some(Command::Wait(awaited)) => runtime.block_on(data_path::wait(arguments, awaited)),
        Some(Command::Credentials(options)) => {
            runtime.block_on(credentials::run(arguments, options))
        }
        Some(Command::Node {
            node,
            certificate_only,
        }) => runtime.block_on(node::run(arguments, node, *certificate_only)),
        Some(Command::Install(node)) => runtime.block_on(node::install(arguments, node)),
        Some(Command::Survey(node)) => runtime
            .block_on(node::survey::run(node))
            .map_err(Error::Node),
    }
}
