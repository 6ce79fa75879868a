//! Implements `kubectl berth restore` and `kubectl berth recover`. They rebuild Berth's servers on
//! Kubernetes, from a backup or from the data of the last surviving server.
//!
//! The crate `berthctl-planner` decides every step. This module reads Kubernetes for it, and
//! carries its steps out with kubectl.

mod changes;
mod describe;
mod helper_pod;
mod reports;
pub mod restore;
mod servers;

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin};
use std::thread;
use std::time::{Duration, Instant};

use berth_conventions::output::note;
use berthctl_planner::{
    AGAIN, Answer, Command, Ending, Facts, Journal, Refusal, Request, Step, next_step,
};
use clap::Args;

use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::rebuild::Dismissed;
use berthctl_common::time;
use servers::Servers;

/// The interval between checks while waiting for Kubernetes or for the nodes' reports.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// The default for `--step-timeout`, the longest time to wait for each step of a restore or
/// recovery.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// The options that `restore` and `recover` share.
#[derive(Debug, Default, PartialEq, Args)]
pub struct Options {
    /// Print the plan without replacing any data
    #[arg(long)]
    pub plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The reason, up to 256 bytes; recorded in the history
    #[arg(long, value_name = "TEXT", value_parser = berthctl_common::options::change::reason)]
    pub reason: Option<String>,
    /// Confirm that every machine that runs this cluster's pods is a Node in Kubernetes. New pods
    /// get no addresses until this is confirmed
    #[arg(long)]
    pub confirm_unknown_nodes: bool,
    /// Berth's namespace [default: the namespace that contains the StatefulSet berth]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// How long each step may wait for Kubernetes, and for the nodes' reports [default: 5min]
    #[arg(long, value_parser = time::parse_distance, value_name = "TIME")]
    pub step_timeout: Option<Duration>,
}

impl Options {
    /// Runs the whole restore or recovery. It uses only Kubernetes until the servers run again.
    pub async fn run(
        &self,
        command: Command,
        connection: &Connection,
    ) -> Result<Box<dyn Document>, Error> {
        let timeout = self.step_timeout.unwrap_or(STEP_TIMEOUT);
        let context = connection.context.clone();
        let mut servers = Servers::find(context, self.namespace.as_deref(), timeout)?;
        match self.take_steps(command, &mut servers)? {
            Ending::Planned(plan) => Ok(plan),
            Ending::Dismissed(dismissed) => Ok(Box::new(Dismissed { dismissed })),
            Ending::Refused(Refusal { cause, remedy }) => Err(Error::with_remedy(cause, remedy)),
            Ending::Rebuilt => match reports::wait(&servers, self, connection).await {
                Ok(report) => Ok(Box::new(report)),
                Err(error) => Err(Error::with_remedy(
                    format!(
                        "the servers are running again, but berthctl cannot query them: {}",
                        error.to_full_message()
                    ),
                    "continue with `kubectl berth login` and `kubectl berth recover status`",
                )),
            },
        }
    }

    /// Carries out the planner's steps until it ends the command.
    fn take_steps(&self, command: Command, servers: &mut Servers) -> Result<Ending, Error> {
        let mut facts = Facts {
            request: Request {
                command,
                is_plan_only: self.plan,
                is_unattended: self.yes,
            },
            cluster: servers.read()?,
            journal: Journal::default(),
        };
        let mut printed = BTreeSet::new();
        let mut progressed_at = Instant::now();
        loop {
            let decision = next_step(&facts);
            for text in decision.notes {
                if printed.insert(text.clone()) {
                    note(&text);
                }
            }
            let result = match &decision.step {
                Step::Change(change) => changes::make(servers, change).map(|()| Answer::Done),
                Step::Run {
                    task,
                    claim,
                    is_unrestricted,
                } => helper_pod::run(servers, self, task, claim.as_deref(), *is_unrestricted),
                Step::Ask(question) => self.confirm(question.text()),
                Step::Confirm(plan, _) => {
                    note(&format!("{}\n", plan.text()));
                    self.confirm("Run this plan?")
                }
                Step::Wait(awaited) => {
                    pause(progressed_at, servers.timeout, awaited).map(|()| Answer::Done)
                }
                Step::Conclude(_) => Ok(Answer::Done),
                Step::Exit(ending) => return Ok(ending.clone()),
            };
            if !matches!(decision.step, Step::Wait(_)) {
                progressed_at = Instant::now();
            }
            let may_be_outdated = !matches!(decision.step, Step::Conclude(_));
            let result = result.map_err(to_refusal);
            facts.journal.record(decision.step, result);
            if may_be_outdated {
                match servers.read() {
                    Ok(cluster) => facts.cluster = cluster,
                    Err(error) => facts.journal.record_failure(to_refusal(error)),
                }
            }
        }
    }

    fn reason(&self) -> String {
        let change = berthctl_common::options::change::Change {
            reason: self.reason.clone(),
            request_id: None,
        };
        change.reason_or_default()
    }

    /// Asks the user to confirm `question`, unless `--yes` was given.
    fn confirm(&self, question: &str) -> Result<Answer, Error> {
        Ok(if self.yes || ask(question)? {
            Answer::Done
        } else {
            Answer::Declined
        })
    }
}

fn to_refusal(error: Error) -> Refusal {
    match error {
        Error::NothingFound { what, next } => Refusal::new(what, next),
        error => Refusal::new(error.to_full_message(), format!("fix the cause, {AGAIN}")),
    }
}

/// Asks a yes/no question on the terminal, and returns true for yes. Returns false without asking
/// if stdin is not a terminal.
pub(super) fn ask(question: &str) -> Result<bool, Error> {
    if !stdin().is_terminal() {
        return Ok(false);
    }
    note(&format!("{question} [y/N]"));
    let mut answer = String::new();
    stdin().read_line(&mut answer).map_err(Error::Input)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Sleeps until the next check is due. Fails if the wait for `awaited`, which started at `began`,
/// has lasted longer than `timeout`.
fn pause(began: Instant, timeout: Duration, awaited: &str) -> Result<(), Error> {
    if began.elapsed() > timeout {
        let refusal = Refusal::timed_out(humantime::format_duration(timeout), awaited);
        return Err(Error::with_remedy(refusal.cause, refusal.remedy));
    }
    thread::sleep(POLL_EVERY);
    Ok(())
}
