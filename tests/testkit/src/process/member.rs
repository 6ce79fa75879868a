//! One `berthd` process of a [`Cluster`](super::Cluster).

use std::path::Path;
use std::process::{Command, ExitStatus};
use std::{fs, io};

use berth_testkit_core::berthd::{Server, ignore_inherited_options};

use super::{Error, Log, Process, Setup, Signal, binary};

/// A replica's process, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Member {
    pub(super) server: Server,
    http: String,
    program: String,
    variables: Vec<(String, String)>,
    /// The flags of every start.
    arguments: Vec<String>,
    process: Process,
}

impl Member {
    /// Only the first start gets `once`: a cluster is begun or joined once.
    pub(super) fn start(server: Server, setup: Setup, once: &[String]) -> Result<Self, Error> {
        if let Some(from) = &setup.data {
            copy(from, &server.data).map_err(|source| Error::File {
                path: from.clone(),
                source,
            })?;
        }
        let program = setup.program.unwrap_or_else(|| "berthd".into());
        let arguments = [setup.flags, server.flags()].concat();
        let process = run(
            &server,
            &program,
            &[once, &arguments].concat(),
            &setup.variables,
        )?;
        Ok(Self {
            http: server.listeners.metrics.to_string(),
            server,
            program,
            variables: setup.variables,
            arguments,
            process,
        })
    }

    /// "berth-1"
    pub fn name(&self) -> &str {
        &self.server.name
    }

    /// "http://127.0.0.1:20000"
    pub fn endpoint(&self) -> String {
        self.server.endpoint()
    }

    /// Where metrics and console are: "127.0.0.1:20002".
    pub fn http(&self) -> &str {
        &self.http
    }

    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Its data directory.
    pub fn data(&self) -> &Path {
        &self.server.data
    }

    /// See [`Process::signal`].
    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        self.process.signal(signal).map_err(failed(&self.server))
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) -> Result<(), Error> {
        self.process.kill().map(drop).map_err(failed(&self.server))
    }

    /// SIGTERM, and waits until it is gone, as a service manager does.
    pub fn stop(&mut self) -> Result<(), Error> {
        self.process.stop().map(drop).map_err(failed(&self.server))
    }

    /// Waits until it has ended by itself, and returns the end of its log.
    pub fn wait_for_end(&mut self) -> Result<String, Error> {
        self.process.wait().map_err(failed(&self.server))?;
        Ok(self.log_tail())
    }

    /// From its next start on, this flag has that value. `None` removes the flag.
    pub fn set_flag(&mut self, name: &str, value: Option<&str>) {
        if let Some(at) = self.arguments.iter().position(|known| known == name) {
            self.arguments.drain(at..(at + 2).min(self.arguments.len()));
        }
        if let Some(value) = value {
            self.arguments.extend([name.to_owned(), value.to_owned()]);
        }
        if name == "--listen-metrics" {
            self.http = value.unwrap_or_default().to_owned();
        }
    }

    /// Starts it again on its data, with its ports. It must be dead.
    pub fn restart(&mut self) -> Result<(), Error> {
        self.restart_as(&self.program.clone())
    }

    /// The same with another program.
    pub fn restart_as(&mut self, program: &str) -> Result<(), Error> {
        self.process = run(&self.server, program, &self.arguments, &self.variables)?;
        Ok(())
    }

    /// Its exit status, if it has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.process.ended()
    }

    pub fn log(&self) -> &Log {
        self.process.log()
    }

    pub fn log_tail(&self) -> String {
        self.log().tail()
    }
}

fn run(
    server: &Server,
    program: &str,
    arguments: &[String],
    variables: &[(String, String)],
) -> Result<Process, Error> {
    let mut command = Command::new(binary(program)?);
    command.args(arguments).envs(variables.iter().cloned());
    Process::start(ignore_inherited_options(&mut command), &server.log).map_err(failed(server))
}

fn failed(server: &Server) -> impl FnOnce(io::Error) -> Error {
    |source| Error::Process {
        name: server.name.clone(),
        source,
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}
