//! `berth-cni`: the CNI plugin. Environment and JSON in, one call to Berth, JSON out.
//!
//! Knows nothing of addresses, interfaces or who leads: it says what the runtime said, and gives
//! back what it is told. It must start in a millisecond, so there is one thread, and one call.
//! The pods of another network go to that network's plugins instead: see [`beside`].
//! The modules stand in the order in which a request meets them. The result or the error goes to stdout as JSON,
//! words for people go to stderr.

// std's macros panic when their reader goes away: see berth_conventions::output.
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
    let environment = Environment::of_process();
    // A person who tries the program in a terminal gets an answer, not a program that waits for input.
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
        _ if decoded.as_ref().is_ok_and(loopback::is_asked) => loopback::run(&environment, input),
        // What cannot be read says nothing, and its sandbox is gone all the same.
        Verb::Del => beside::route(&environment, input, |_| {
            release(environment.clone(), &decoded, started)
        }),
        _ => beside::route(&environment, input, |looked_up| {
            let mut config = Config::read(decoded.as_ref().map_err(Error::clone)?)?;
            config.annotations = config.annotations.or(looked_up);
            answer(environment.clone(), config, started)
        }),
    });
    finish(outcome, &cni_version)
}

/// DEL needs the sandbox's id and somebody to ask.
fn release(
    environment: Environment,
    decoded: &Result<Value, Error>,
    started: Started,
) -> Result<Option<Value>, Error> {
    let nothing = Value::Null;
    let input = decoded.as_ref().unwrap_or(&nothing);
    match Config::read_patiently(input) {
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
        Ok(config) => answer(environment, config, started),
        Err(_) if Config::is_minimal(input) => {
            note(
                "berth-cni: nothing to release: berth-agent is not running on this node, and the configuration lists no server",
            );
            Ok(None)
        }
        Err(error) => Err(decoded.clone().err().unwrap_or(error)),
    }
}

/// A link needs an agent to have run since the boot. An unusual socket may be misspelt, so its absence counts only beside another
/// network, whose pods' repeated DELs arrive here.
fn may_have_link(config: &Config, input: &Value) -> bool {
    match &config.ipam.server {
        Server::Socket(socket) if socket == config::AGENT_SOCKET || input["beside"].is_object() => {
            config::has_agent(socket)
        }
        _ => true,
    }
}

/// The verbs that need the configuration.
fn answer(
    environment: Environment,
    config: Config,
    started: Started,
) -> Result<Option<Value>, Error> {
    let request = Request::new(environment, config, started)?;
    berth_client::block_on(ask(&request)).map_err(|error| {
        Error::new(
            Code::Io,
            format!("cannot initialize asynchronous I/O: {error}; check the node's free memory and its limit on open files"),
        )
    })?
}

async fn ask(request: &Request) -> Result<Option<Value>, Error> {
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

/// The one edge: JSON on stdout, a sentence on stderr, 0 or 1 as exit status.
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
            // The caller is gone: it will, or its successor will, send a DEL.
            note(&format!(
                "berth-cni: cannot write the result to stdout: {error}; the caller has probably timed out or exited, so see the container runtime's log"
            ));
            ExitCode::FAILURE
        }
    }
}
