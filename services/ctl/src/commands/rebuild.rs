//! `kubectl berth restore` and `kubectl berth recover`: new servers on Kubernetes, from a backup or from the last server's data.
//!
//! Both stop the servers, set their volumes aside, let `berthd` write a new cluster into a new volume of the first server, and
//! start the others empty. No data are deleted or overwritten. Until the first server starts, every step can be done again;
//! an annotation of the StatefulSet says when that point is past.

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

use crate::connection::Connection;
use crate::error::Error;
use crate::output::Document;
use crate::output::view::rebuild::Plan;
use crate::time;
use servers::{Progress, Servers};
use task::Task;

const POLL_EVERY: Duration = Duration::from_secs(1);
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const AGAIN: &str = "then run this command again; it continues where it stopped";

/// What both commands take.
#[derive(Debug, Default, PartialEq, Args)]
pub struct Options {
    /// Print the plan without replacing any data
    #[arg(long)]
    pub plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The reason, up to 256 bytes; recorded in the history
    #[arg(long, value_name = "TEXT", value_parser = crate::commands::options::change::reason)]
    pub reason: Option<String>,
    /// Confirm that every machine that runs this cluster's pods is a Node in Kubernetes. New pods get no addresses until this is confirmed
    #[arg(long)]
    pub confirm_unknown_nodes: bool,
    /// Berth's namespace [default: the namespace that contains the StatefulSet berth]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// How long each step may wait for Kubernetes, and for the nodes' reports [default: 5min]
    #[arg(long, value_parser = time::parse_distance, value_name = "TIME")]
    pub step_timeout: Option<Duration>,
}

/// What the new cluster is made from.
struct Source {
    /// Of `berthd`, without `--into`.
    arguments: Vec<String>,
    /// The only node that has the backup.
    node: Option<String>,
    /// The volume or folder with the last server's data.
    survivor: Option<String>,
    /// The user wants the source's claims and settings, also if Kubernetes has newer ones.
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
        let change = crate::commands::options::change::Change {
            reason: self.reason.clone(),
            request_id: None,
        };
        change.reason_or_default()
    }

    /// An error unless `--yes` or the user agrees.
    fn agree(&self, question: &str) -> Result<(), Error> {
        match self.yes || ask(question)? {
            true => Ok(()),
            false => Err(Error::with_remedy(
                "the plan was not confirmed, so no data was replaced",
                "to run it, answer yes or add --yes",
            )),
        }
    }

    /// Returns an error unless `--yes` was given or the user agrees. Reading the data of servers
    /// that have a leader causes an outage, so even `--plan` must ask.
    fn agree_to_stop_working_servers(&self) -> Result<(), Error> {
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

    /// Shows the plan, and asks.
    fn agree_to(&self, plan: &Plan) -> Result<(), Error> {
        note(&format!("{}\n", plan.text()));
        self.agree("Run this plan?")
    }

    /// Everything up to the point after which the new cluster exists.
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
            .map(|place| survivors::task_on(servers, &place));
        let survivor = survivor.transpose()?.unwrap_or_default();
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

    /// Everything after that point.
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
                    error.sentence()
                ),
                "continue with `kubectl berth login` and `kubectl berth recover status`",
            )
        })?))
    }

    /// For a command that finds the new cluster written already.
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

/// False if there is nobody to ask.
pub(super) fn ask(question: &str) -> Result<bool, Error> {
    if !stdin().is_terminal() {
        return Ok(false);
    }
    note(&format!("{question} [y/N]"));
    let mut answer = String::new();
    stdin().read_line(&mut answer).map_err(Error::Input)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// One look at something that takes time.
enum Look<T> {
    Done(T),
    /// With what is still missing.
    Waiting(String),
}

fn wait<T>(
    timeout: Duration,
    mut look: impl FnMut() -> Result<Look<T>, Error>,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match look()? {
            Look::Done(value) => return Ok(value),
            Look::Waiting(what) if began.elapsed() > timeout => {
                return Err(Error::with_remedy(
                    format!(
                        "timed out after {}: {what}",
                        humantime::format_duration(timeout)
                    ),
                    format!("fix the cause or raise --step-timeout, {AGAIN}"),
                ));
            }
            Look::Waiting(_) => thread::sleep(POLL_EVERY),
        }
    }
}
