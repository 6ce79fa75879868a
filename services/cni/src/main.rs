//! `berth-cni`, the CNI plugin. It reads a CNI call from the environment and stdin, and forwards
//! the call to the node's agent or to the Berth servers. It prints the result or the error as JSON
//! on stdout. Messages for people go to stderr.
//!
//! The plugin knows nothing of how addresses are chosen, how interfaces are created, or which
//! server is the leader. It must start within a millisecond, so it uses one thread and makes one
//! request.
//!
//! Berth can share a node with another pod network. Calls for that network's pods are forwarded to
//! its plugins instead: see [`beside`].
//!
//! The modules are listed in the order in which a request passes through them.

// The standard print macros panic if the output pipe is closed. See berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod environment;

mod config;

mod arguments;

mod beside;

mod request;

mod service;

mod spool;

mod host_local;

mod add;

mod del;

mod check;

mod gc;

mod status;

mod version;

mod loopback;

mod result;

mod error;

use berth_conventions::output::note;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use serde_json::Value;

use crate::config::{Config, Server};
use crate::environment::{Environment, Started, Verb};
use crate::error::{Code, Error};
use crate::request::Request;

fn main() -> ExitCode {
    let started = Started::now();
    let environment = Environment::from_process();
    // If the CNI variables are invalid and stdin is a terminal, a person is probably running the
    // plugin by hand. Skip reading stdin, so that the error appears at once.
    let input = if environment.is_err() && io::stdin().is_terminal() {
        Ok(Vec::new())
    } else {
        config::read_input(io::stdin().lock())
    };
    let decoded = input.and_then(|bytes| config::decode(&bytes));
    let nothing = Value::Null;
    let input = decoded.as_ref().unwrap_or(&nothing);
    let cni_version = config::version_to_echo(input).to_owned();
    let outcome = environment.and_then(|environment| match environment.verb {
        Verb::Version => Ok(Some(version::run(&cni_version))),
        _ if decoded.as_ref().is_ok_and(loopback::is_requested) => {
            loopback::run(&environment, input)
        }
        // A DEL must also work with an invalid configuration, because the sandbox is gone anyway.
        // So it does not use the strict `Config::read`.
        Verb::Del => beside::route(&environment, input, |_| {
            release(environment.clone(), &decoded, started)
        }),
        _ => beside::route(&environment, input, |looked_up| {
            let mut config = Config::read(decoded.as_ref().map_err(Error::clone)?)?;
            config.annotations = config.annotations.or(looked_up);
            run_request(environment.clone(), config, started)
        }),
    });
    finish(outcome, &cni_version)
}

/// Handles a DEL, even if the configuration is invalid. A DEL needs only the sandbox's ID and the
/// address of an agent or a server.
///
/// If the DEL is meant for the node's agent, but the agent has not run since the node booted, there
/// is nothing to release. The DEL then succeeds without sending a request.
fn release(
    environment: Environment,
    decoded: &Result<Value, Error>,
    started: Started,
) -> Result<Option<Value>, Error> {
    let nothing = Value::Null;
    let input = decoded.as_ref().unwrap_or(&nothing);
    match Config::read_leniently(input) {
        read if Config::is_main_plugin(input)
            && !read
                .as_ref()
                .is_ok_and(|config| may_have_link(config, input)) =>
        {
            note(
                "berth-cni: nothing to release: berth-agent, which creates the pods' interfaces, has not run on this node since it booted",
            );
            Ok(None)
        }
        Ok(config) => run_request(environment, config, started),
        Err(_) if Config::is_minimal(input) => {
            note(
                "berth-cni: nothing to release: berth-agent is not running on this node, and the configuration lists no server",
            );
            Ok(None)
        }
        Err(error) => Err(decoded.clone().err().unwrap_or(error)),
    }
}

/// Returns true if the agent may have created an interface for the pod. That is possible only if
/// the agent has run since the node booted.
///
/// Normally a missing socket shows that the agent has not run. But a custom socket path may just be
/// misspelled, so we draw that conclusion in only two cases:
/// - The socket has the default path.
/// - Berth shares the node with another pod network. Repeated DELs for that network's pods arrive
///   here, and must succeed without an agent.
fn may_have_link(config: &Config, input: &Value) -> bool {
    match &config.ipam.server {
        Server::Socket(socket) if socket == config::AGENT_SOCKET || input["beside"].is_object() => {
            config::has_agent(socket)
        }
        _ => true,
    }
}

/// Builds the request from the environment and the configuration, and runs it on a single-threaded
/// async runtime.
fn run_request(
    environment: Environment,
    config: Config,
    started: Started,
) -> Result<Option<Value>, Error> {
    let request = Request::new(environment, config, started)?;
    berth_client::block_on(dispatch(&request)).map_err(|error| {
        Error::new(
            Code::Io,
            format!("cannot initialize asynchronous I/O: {error}; check the node's free memory and its limit on open files"),
        )
    })?
}

async fn dispatch(request: &Request) -> Result<Option<Value>, Error> {
    let client = &service::open(request)?;
    match request.environment.verb {
        Verb::Add => add::run(request, client).await.map(Some),
        Verb::Del => del::run(request, client).await.map(|()| None),
        Verb::Check => check::run(request, client).await.map(|()| None),
        Verb::Gc => gc::run(request, client).await.map(|()| None),
        Verb::Status => status::run(request, client).await.map(|()| None),
        Verb::Version => Ok(Some(version::run(request.config.version.as_str()))),
    }
}

/// Prints the result or the error as JSON on stdout, and returns the exit status: 0 for success, 1
/// for failure. An error is also logged to stderr.
fn finish(outcome: Result<Option<Value>, Error>, cni_version: &str) -> ExitCode {
    let (json, status) = match outcome {
        Ok(json) => (json, ExitCode::SUCCESS),
        Err(error) => {
            note(&format!("berth-cni: {error}"));
            (Some(error.to_json(cni_version)), ExitCode::FAILURE)
        }
    };
    let Some(json) = json else {
        return status;
    };
    let mut stdout = io::stdout().lock();
    match writeln!(stdout, "{json}").and_then(|()| stdout.flush()) {
        Ok(()) => status,
        Err(error) => {
            // The runtime has stopped reading. Nothing needs to be undone here, because the runtime
            // sends a DEL for the sandbox, if necessary after its restart.
            note(&format!(
                "berth-cni: cannot write the result to stdout: {error}; the caller has probably timed out or exited, so see the container runtime's log"
            ));
            ExitCode::FAILURE
        }
    }
}
