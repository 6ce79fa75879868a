//! Represents the servers under test, and ensures that a run removes the objects that it created on
//! them.

pub(crate) mod inventory;
pub mod local;
pub mod names;
mod presence;
pub(crate) mod removal;

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use berth_client::{Client, Options, TlsFiles};
use berth_conventions::output::note;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::LocalSet;

use crate::error::{Error, failed};
use crate::interrupt::{cancellable, interrupted};
use crate::processes::Watched;
use local::LocalServers;
use presence::Presence;

/// The deadline of each call that is not part of the measured load. It is longer than a leader
/// election.
pub(crate) const SETUP_DEADLINE: Duration = Duration::from_secs(30);

/// The connection settings for the servers under test. Servers that were started locally stop when
/// the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Cluster {
    options: Options,
    local: Option<Arc<LocalServers>>,
    /// True if the user passed `--yes`, so that no confirmation is asked for.
    pub(crate) yes: bool,
    /// An extra warning to show with the plan that the user confirms.
    pub(crate) warning: Option<String>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_confirmed: bool,
    /// The name prefixes of the objects that must be removed when this run ends.
    temporary: Vec<String>,
    presences: Vec<Presence>,
}

impl Cluster {
    /// Creates a handle for existing servers. If `yes` is true, a cluster that others also use is
    /// tested without asking for confirmation.
    pub fn new(options: Options, yes: bool) -> Self {
        Self {
            options,
            local: None,
            yes,
            warning: None,
            state: Arc::default(),
        }
    }

    /// Creates a handle for existing servers that do not use TLS.
    pub fn at(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::new(Options::endpoints(endpoints), false)
    }

    /// Starts `count` servers on this machine. The current executable is run as their supervisor,
    /// so it must implement the hidden command [`local::SUBCOMMAND`].
    pub fn local(count: u8) -> Result<Self, Error> {
        let servers = LocalServers::start(count)?;
        let mut cluster = Self::at(servers.processes.iter().map(|(endpoint, _)| endpoint));
        cluster.local = Some(Arc::new(servers));
        Ok(cluster)
    }

    /// Returns the connection options, so that the caller can create its own client.
    pub fn options(&self) -> Options {
        self.options.clone()
    }

    /// Returns the processes of the locally started servers, in the order of their endpoints. Empty
    /// if the servers were not started locally.
    pub fn servers(&self) -> Vec<Watched> {
        let all = self.local.iter().flat_map(|local| &local.processes);
        let watched = all.zip(1..).map(|((_, id), number)| Watched {
            name: format!("berthd-{number}"),
            id: *id,
        });
        watched.collect()
    }

    /// Runs `work` on this thread until it ends or a signal arrives, and then removes the temporary
    /// objects that it created.
    pub fn run<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.finish(block_on(async { cancellable(work).await? }))
    }

    /// Removes the temporary objects that the run has created so far. Returns `outcome`, unless the
    /// removal fails.
    pub(crate) fn finish<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        let cleaned = berth_client::block_on(self.clean_up())?;
        self.state().presences.clear();
        let Err(error) = cleaned else {
            return outcome;
        };
        if let Err(first) = outcome {
            note(&format!("berth-loadtest: {first}"));
        }
        Err(Error::Refused(format!(
            "the clean-up failed: {error}; run `berth-loadtest clean` to finish it"
        )))
    }

    async fn clean_up(&self) -> Result<(), Error> {
        let prefixes = std::mem::take(&mut self.state().temporary);
        for prefix in prefixes {
            if self.local.is_none() {
                note(&format!(
                    "Removing the subnets, nodes and claims of {prefix}"
                ));
            }
            removal::remove(&self.client()?, &prefix).await?;
        }
        Ok(())
    }

    pub fn with_tls(&self, tls: Option<TlsFiles>) -> Self {
        let mut cluster = self.clone();
        cluster.options.tls = tls;
        cluster
    }

    /// Creates a new client. Its connections are tied to the tokio runtime that first uses it.
    pub fn client(&self) -> Result<Client, Error> {
        let options = Options {
            deadline: SETUP_DEADLINE,
            ..self.options()
        };
        Client::new(options).map_err(|source| failed("connect", source))
    }

    /// Shows the plan and asks the user to confirm it. Later calls do not ask again, because a
    /// search runs many trials and its first plan covers them all.
    pub(crate) async fn confirm(&self, plan: &str) -> Result<(), Error> {
        if !self.state().is_confirmed {
            confirm(plan, self.yes).await?;
        }
        self.state().is_confirmed = true;
        Ok(())
    }

    /// Marks the run with this name prefix as active until [`Self::finish`] returns, so that
    /// `berth-loadtest clean` does not remove its objects.
    pub(crate) async fn mark_active(&self, prefix: &str) -> Result<(), Error> {
        let presence = Presence::start(self.client()?, names::presence(prefix)).await?;
        self.state().presences.push(presence);
        Ok(())
    }

    /// Registers the objects with this name prefix for removal at the end of the run. Call this
    /// before creating any of them.
    pub(crate) fn remove_afterwards(&self, prefix: &str) {
        self.state().temporary.push(prefix.to_owned());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Runs `work` on this thread. `work` must handle signals itself, and the caller must call
/// [`Cluster::finish`] afterwards. All spawned tasks are dropped on return, so no load continues
/// during the clean-up.
pub fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    berth_client::block_on(LocalSet::new().run_until(Box::pin(work)))?
}

/// Prints the plan and, unless `yes` is set, asks for confirmation at the terminal. Returns an
/// error if the user declines or there is no terminal.
pub async fn confirm(plan: &str, yes: bool) -> Result<(), Error> {
    note(plan);
    if yes {
        return Ok(());
    }
    if std::io::stdin().is_terminal() {
        note("Continue? [y/N]");
        let (sender, answer) = tokio::sync::oneshot::channel();
        // Read stdin on a plain thread instead of a tokio blocking task. The runtime waits for
        // blocking tasks when it shuts down, so Ctrl-C would not end the program.
        std::thread::spawn(move || drop(sender.send(std::io::stdin().lines().next())));
        let answer = tokio::select! {
            () = interrupted() => return Err(Error::Interrupted),
            answer = answer => answer,
        };
        if let Ok(Some(Ok(line))) = answer
            && matches!(line.trim().to_lowercase().as_str(), "y" | "yes")
        {
            return Ok(());
        }
    }
    Err(Error::Refused(
        "the plan was not carried out; add --yes to accept it".into(),
    ))
}
