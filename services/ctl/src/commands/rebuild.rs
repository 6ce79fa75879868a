//! Implements `kubectl berth restore` and `kubectl berth recover`. They rebuild Berth's servers on
//! Kubernetes, from a backup or from the data of the last surviving server.
//!
//! Both commands stop the servers and set their volumes aside. They then run `berthd` to write a
//! new cluster into a new volume for the first server. The other servers start empty. No data is
//! deleted or overwritten.
//!
//! If a command is interrupted, the user runs it again. Until the first server starts, every step
//! can safely be repeated. An annotation on the StatefulSet tells a later run whether that point
//! has been passed.

mod backups;
mod copy;
mod lock;
pub mod recover;
mod reports;
pub mod restore;
mod servers;
mod survivors;
mod task;
mod volumes;

use std::io::{IsTerminal, stdin};
use std::thread;
use std::time::{Duration, Instant};

use berth_conventions::output::note;
use clap::Args;

use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::rebuild::Plan;
use berthctl_common::time;
use servers::{Progress, Servers};
use task::Task;

/// The interval between checks while waiting for Kubernetes or for the nodes' reports.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// The default for `--step-timeout`, the longest time to wait for each step of a restore or
/// recovery.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const AGAIN: &str = "then run this command again; it continues where it stopped";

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

/// Describes the data from which the new cluster is created.
struct Source {
    /// The arguments of the `berthd` command that writes the new cluster, except for `--into`.
    arguments: Vec<String>,
    /// The node on which that command must run, if the backup is stored on only one node.
    node: Option<String>,
    /// The volume or directory that holds the surviving server's data, or the volume with the
    /// backup.
    survivor: Option<String>,
    /// True if the new cluster should use the claims and settings from this source. Otherwise, the
    /// operator's copy of them in Kubernetes is applied on top if it is newer.
    ignores_copy: bool,
}

impl Options {
    fn servers(&self, connection: &Connection) -> Result<Servers, Error> {
        let timeout = self.step_timeout.unwrap_or(STEP_TIMEOUT);
        Servers::find(
            connection.context.clone(),
            self.namespace.as_deref(),
            timeout,
        )
    }

    fn reason(&self) -> String {
        let change = berthctl_common::options::change::Change {
            reason: self.reason.clone(),
            request_id: None,
        };
        change.reason_or_default()
    }

    /// Asks the user to confirm `question`, unless `--yes` was given. Returns an error if the user
    /// declines.
    fn confirm(&self, question: &str) -> Result<(), Error> {
        if self.yes || ask(question)? {
            Ok(())
        } else {
            Err(Error::with_remedy(
                "the plan was not confirmed, so no data was replaced",
                "to run it, answer yes or add --yes",
            ))
        }
    }

    /// Asks the user for permission to stop servers that are still working. Returns an error unless
    /// the user agrees or passed `--yes`.
    ///
    /// The servers' data can only be read while they are stopped, which causes an outage. So we
    /// must ask even for `--plan`.
    fn confirm_stopping_servers(&self) -> Result<(), Error> {
        let question = "The servers are working. Stop them, so that their data can be read and a \
                        recovery planned? Pods with static addresses cannot start meanwhile.";
        if self.yes || ask(question)? {
            return Ok(());
        }
        Err(Error::with_remedy(
            "the servers are working, and even a plan must stop them to read their data; nothing was changed",
            "to allow that outage, answer yes or add --yes",
        ))
    }

    /// Prints `plan`, and asks the user to confirm it.
    fn confirm_plan(&self, plan: &Plan) -> Result<(), Error> {
        note(&format!("{}\n", plan.text()));
        self.confirm("Run this plan?")
    }

    /// Runs the first half of a rebuild. Stops the servers, sets their volumes aside, and writes
    /// the new cluster's data to a new volume.
    fn replace_data(&self, servers: &Servers, source: Source) -> Result<(), Error> {
        let user = servers.kubectl.username()?;
        servers.forbid_bootstrap()?;
        servers.stop(source.survivor.clone())?;
        if source.ignores_copy {
            copy::set_aside(servers)?;
        }
        volumes::set_aside(servers)?;
        let survivor = source
            .survivor
            .map(|place| survivors::task_on(servers, &place))
            .transpose()?
            .unwrap_or_default();
        let first = volumes::create_first(servers)?;
        note("writing the new cluster's data to the first server's volume");
        let mut arguments = source.arguments;
        arguments.extend([
            format!("--into={}", task::NEW_DATA),
            format!("--by={user}"),
            format!("--reason={}", self.reason()),
        ]);
        let task = Task {
            arguments,
            node: source.node.or(survivor.node),
            old_volume: survivor.old_volume,
            new_claim: Some(first),
        };
        task.run(servers)?.map_err(|reason| {
            Error::with_remedy(
                format!("berthd failed to write the new cluster's data: {reason}"),
                format!("fix the cause, {AGAIN}"),
            )
        })?;
        servers.scale(0, Some(Progress::Starting))
    }

    /// Runs the second half of a rebuild, after the new cluster's data has been written. Starts the
    /// servers, and waits for the nodes to report their pods.
    async fn start(
        &self,
        servers: &Servers,
        connection: &Connection,
    ) -> Result<Box<dyn Document>, Error> {
        volumes::release_survivor(servers)?;
        servers.start()?;
        let report = reports::wait(servers, self, connection).await;
        Ok(Box::new(report.map_err(|error| {
            Error::with_remedy(
                format!(
                    "the servers are running again, but berthctl cannot query them: {}",
                    error.to_full_message()
                ),
                "continue with `kubectl berth login` and `kubectl berth recover status`",
            )
        })?))
    }

    /// Continues an interrupted run that has already written the new cluster's data, by just
    /// starting the servers.
    async fn resume(
        &self,
        servers: &Servers,
        connection: &Connection,
    ) -> Result<Box<dyn Document>, Error> {
        if self.plan {
            return Err(Error::with_remedy(
                "an earlier, interrupted run has already written the new cluster's data, so there is nothing to plan",
                "run this command without --plan to start the servers",
            ));
        }
        note(
            "an earlier, interrupted run has already written the new cluster's data; this run only starts the servers",
        );
        self.start(servers, connection).await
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

/// The result of checking once whether a step that takes time has finished.
enum StepStatus<T> {
    Done(T),
    /// The step has not finished. Contains a description of what it is waiting for.
    Waiting(String),
}

fn wait<T>(
    timeout: Duration,
    mut check: impl FnMut() -> Result<StepStatus<T>, Error>,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match check()? {
            StepStatus::Done(value) => return Ok(value),
            StepStatus::Waiting(what) if began.elapsed() > timeout => {
                return Err(Error::with_remedy(
                    format!(
                        "timed out after {}: {what}",
                        humantime::format_duration(timeout)
                    ),
                    format!("fix the cause or raise --step-timeout, {AGAIN}"),
                ));
            }
            StepStatus::Waiting(_) => thread::sleep(POLL_EVERY),
        }
    }
}
