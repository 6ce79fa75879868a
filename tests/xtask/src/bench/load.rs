//! Runs `berth-loadtest` or `berth-bench` against one system, and reads the report.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::berth;
use super::progress::Progress;
use super::reports::{Filled, Run};
use super::servers::Servers;
use super::settings::Settings;
use super::tls::{self, Authority};
use crate::child::{self, Group};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

/// Longer than any run that goes well.
const LIMIT: Duration = Duration::from_secs(30 * 60);
pub const HOST_LOCAL: &str = "/usr/lib/cni/host-local";

/// A program, and one of its subcommands.
type Verb = [&'static str; 2];

pub const RUN: Verb = ["berth-loadtest", "run"];

/// Runs the load-testing programs, with the settings that all runs share.
#[derive(Debug)]
pub struct Load<'a> {
    /// The folder with `berth-loadtest` and `berth-bench`.
    programs: PathBuf,
    berth_cni: PathBuf,
    settings: &'a Settings,
    folder: PathBuf,
    progress: &'a Progress,
    interrupt: &'a Interrupt,
}

#[derive(Debug)]
pub struct Running<'a> {
    name: &'static str,
    process: Group,
    said: JoinHandle<()>,
    report: PathBuf,
    interrupt: &'a Interrupt,
}

impl<'a> Load<'a> {
    /// Its reports pass through a file in `folder`.
    pub fn new(
        programs: &berth::Programs,
        settings: &'a Settings,
        folder: &std::path::Path,
        progress: &'a Progress,
        interrupt: &'a Interrupt,
    ) -> Self {
        Self {
            programs: programs.folder.clone(),
            berth_cni: programs.berth_cni.clone(),
            settings,
            folder: folder.to_owned(),
            progress,
            interrupt,
        }
    }

    /// Sends ADDs to Berth's servers, and then ends the servers.
    pub fn allocate(&self, servers: Servers, tls: Option<&Authority>) -> Result<Run> {
        self.rounds(RUN, servers, tls)
    }

    /// Sends transactions to etcd in the same rounds as [`Self::allocate`], and then ends etcd.
    pub fn transact(&self, servers: Servers, tls: Option<&Authority>) -> Result<Run> {
        self.rounds(["berth-bench", "etcd"], servers, tls)
    }

    fn rounds(&self, verb: Verb, mut servers: Servers, tls: Option<&Authority>) -> Result<Run> {
        let flags = [["--tls-ca", "--tls-cert", "--tls-key"]];
        let tls = tls::arguments(tls, "admin", "load", &flags)?;
        self.run(verb, &mut servers, |command| {
            self.allocate_arguments(command);
            command.args(&tls);
        })
    }

    /// Pods that come and go; the servers end afterwards.
    pub fn churn(&self, mut servers: Servers) -> Result<Run> {
        let seconds = self.settings.churn_seconds.to_string();
        self.run(RUN, &mut servers, |command| {
            command.args(["--scenario", "churn", "--seconds", &seconds]);
        })
    }

    /// CNI plugins as processes; the servers end afterwards.
    pub fn plugins<T: DeserializeOwned>(
        &self,
        mut servers: Servers,
        data: &std::path::Path,
    ) -> Result<T> {
        let settings = self.settings;
        let running = self.start(["berth-bench", "plugins"], |command| {
            command.args(["--endpoints", &servers.endpoints()]);
            command.arg("--berth-cni").arg(&self.berth_cni);
            command
                .args(["--host-local", HOST_LOCAL, "--data"])
                .arg(data);
            command.args(["--rounds", &settings.plugin_rounds.to_string()]);
            command.args(["--calls", &settings.plugin_calls.to_string()]);
            command.args(["--seconds", &settings.plugin_seconds.to_string()]);
        })?;
        running.report(&mut servers)
    }

    /// So many allocations, which stay.
    pub fn fill(&self, servers: &mut Servers, allocations: u64) -> Result<Filled> {
        let running = self.start(["berth-loadtest", "fill"], |command| {
            command.args(["--endpoints", &servers.endpoints()]);
            command.args(["--allocations", &allocations.to_string()]);
        })?;
        running.report(servers)
    }

    /// ADDs that arrive at this rate, one round.
    pub fn offered(&self, servers: &mut Servers, per_second: u32, seconds: u32) -> Result<Run> {
        self.run(RUN, servers, |command| {
            command.args(["--scenario", "allocate", "--in-flight", ""]);
            command.args(["--open-loop", &per_second.to_string()]);
            command.args(["--seconds", &seconds.to_string()]);
            command.args(["--warm-up-seconds", "1"]);
        })
    }

    /// Changes of the leader, so many; by killing it if there are victims, "ENDPOINT=PROCESS_ID" each.
    pub fn hand_over<T: DeserializeOwned>(
        &self,
        servers: &mut Servers,
        cycles: u32,
        victims: &[String],
    ) -> Result<T> {
        let running = self.start(["berth-loadtest", "hand-over"], |command| {
            command.args(["--endpoints", &servers.endpoints()]);
            command.args(["--cycles", &cycles.to_string()]);
            for victim in victims {
                command.args(["--kill", victim]);
            }
        })?;
        running.report(servers)
    }

    /// Ten of fifty nodes die at once, by this word.
    pub fn storm<T: DeserializeOwned>(&self, servers: &mut Servers, word: &str) -> Result<T> {
        let running = self.start(["berth-bench", "storm"], |command| {
            command.args(["--endpoints", &servers.endpoints()]);
            command.args(["--word", word]);
        })?;
        running.report(servers)
    }

    /// Begins to wait for a server that may not have been started yet.
    pub fn ready(&self, endpoint: &str) -> Result<Running<'a>> {
        self.start(["berth-bench", "ready"], |command| {
            command.args(["--endpoint", endpoint]);
        })
    }

    fn allocate_arguments(&self, command: &mut Command) {
        let settings = self.settings;
        command.args(["--scenario", "allocate"]);
        command.args(["--seconds", &settings.seconds.to_string()]);
        command.args(["--warm-up-seconds", &settings.warm_up_seconds.to_string()]);
        command.args(["--in-flight", &settings.in_flight]);
        command.args(["--open-loop", &settings.open_loop]);
    }

    fn run(&self, verb: Verb, servers: &mut Servers, say: impl Fn(&mut Command)) -> Result<Run> {
        let running = self.start(verb, |command| {
            command.args(["--endpoints", &servers.endpoints()]);
            for watched in servers.watched() {
                command.args(["--watch", &watched]);
            }
            say(command);
        })?;
        running.report(servers)
    }

    pub(super) fn start(&self, verb: Verb, say: impl FnOnce(&mut Command)) -> Result<Running<'a>> {
        let [program, subcommand] = verb;
        let mut command = child::tethered(&self.programs.join(program));
        say(command.arg(subcommand));
        self.spawn(program, command, subcommand)
    }

    /// Starts a program that writes its report to the file after `--json`.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        mut command: Command,
        verb: &str,
    ) -> Result<Running<'a>> {
        let report = self.folder.join(format!("{verb}.json"));
        if report.exists() {
            std::fs::remove_file(&report)
                .map_err(|error| Error::system("cannot remove the last report", &error))?;
        }
        command.arg("--json").arg(&report);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::piped());
        let mut process = Group::start(&mut command, name)?;
        let errors = process.child().stderr.take();
        let errors = errors.ok_or(Error::new(format!("{name} has no output")))?;
        Ok(Running {
            name,
            process,
            said: self.progress.relay(errors),
            report,
            interrupt: self.interrupt,
        })
    }
}

impl Running<'_> {
    /// Waits for its end. It fails for a wrong address too, and then its report says so.
    pub fn report<T: DeserializeOwned>(self, servers: &mut Servers) -> Result<T> {
        self.finish(|| servers.last_words())
    }

    /// `logs` are added to the error if there is no report.
    pub fn finish<T: DeserializeOwned>(mut self, logs: impl FnOnce() -> String) -> Result<T> {
        let name = self.name;
        self.interrupt
            .wait_for(name, LIMIT, || (!self.process.is_running()).then_some(()))?;
        // What it said last is about what went wrong.
        if self.said.join().is_err() {
            return Err(Error::new(format!("cannot show the output of {name}")));
        }
        let text = std::fs::read_to_string(&self.report)
            .map_err(|_| Error::new(format!("{name} made no report, see above{}", logs())))?;
        serde_json::from_str(&text)
            .map_err(|error| Error::new(format!("cannot read the report of {name}: {error}")))
    }
}
