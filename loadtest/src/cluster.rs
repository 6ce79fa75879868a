//! The servers under test, and the promise that a run removes what it made there.

pub(crate) mod inventory;
pub mod local;
pub(crate) mod names;
mod presence;
pub(crate) mod removal;

use std::io::IsTerminal;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use berth_client::{Client, Options, TlsFiles};
use berth_conventions::output::note;
use tokio::task::LocalSet;

use crate::error::{Error, failed};
use crate::interrupt::{cancellable, interrupted};
use crate::processes::Watched;
use local::LocalServers;
use presence::Presence;

/// Of each call outside the load. It outlasts an election.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// How to reach the servers. Local servers end with the last clone.
#[derive(Clone, Debug)]
pub struct Cluster {
    options: Options,
    local: Option<Arc<LocalServers>>,
    /// The user has given `--yes`.
    pub(crate) yes: bool,
    /// One more line for the plan.
    pub(crate) warning: Option<String>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_confirmed: bool,
    /// The prefixes of the names that this run is to remove.
    temporary: Vec<String>,
    presences: Vec<Presence>,
}

impl Cluster {
    /// With `yes`, a shared cluster is used without a question.
    pub fn new(options: Options, yes: bool) -> Self {
        Self {
            options,
            local: None,
            yes,
            warning: None,
            state: Arc::default(),
        }
    }

    /// Servers without certificates.
    pub fn at(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::new(Options::endpoints(endpoints), false)
    }

    /// Starts so many servers on this machine. The running program must serve [`local::VERB`].
    pub fn local(count: u8) -> Result<Self, Error> {
        let servers = LocalServers::start(count)?;
        let mut cluster = Self::at(servers.processes.iter().map(|(endpoint, _)| endpoint));
        cluster.local = Some(Arc::new(servers));
        Ok(cluster)
    }

    /// For a client of one's own.
    pub fn options(&self) -> Options {
        self.options.clone()
    }

    /// The local servers' processes, in the order of their endpoints; empty for any other cluster.
    pub fn servers(&self) -> Vec<Watched> {
        let all = self.local.iter().flat_map(|local| &local.processes);
        let watched = all.zip(1..).map(|((_, id), number)| Watched {
            name: format!("berthd-{number}"),
            id: *id,
        });
        watched.collect()
    }

    /// Runs `work` on this thread until it ends or a signal comes, and then removes what it has prepared.
    pub fn run<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.finish(block_on(async { cancellable(work).await? }))
    }

    /// Removes what has been prepared so far, and passes the outcome on.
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

    pub(crate) fn with_tls(&self, tls: Option<TlsFiles>) -> Self {
        let mut cluster = self.clone();
        cluster.options.tls = tls;
        cluster
    }

    /// A new client, whose connections belong to the runtime that first uses it.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        let options = Options {
            deadline: PATIENCE,
            ..self.options()
        };
        Client::new(options).map_err(|source| failed("connect", source))
    }

    /// Only the first plan is shown: it covers all trials of a search.
    pub(crate) async fn confirm(&self, plan: &str) -> Result<(), Error> {
        if !self.state().is_confirmed {
            confirm(plan, self.yes).await?;
        }
        self.state().is_confirmed = true;
        Ok(())
    }

    /// Keeps `clean` from the names with this prefix until [`Self::finish`] ends.
    pub(crate) async fn announce(&self, prefix: &str) -> Result<(), Error> {
        let presence = Presence::start(self.client()?, names::presence(prefix)).await?;
        self.state().presences.push(presence);
        Ok(())
    }

    /// Call this before anything with the prefix is made.
    pub(crate) fn remove_afterwards(&self, prefix: &str) {
        self.state().temporary.push(prefix.to_owned());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// For work that handles signals itself; [`Cluster::finish`] must follow. All tasks end here, so that no load runs beside the clean-up.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    berth_client::block_on(LocalSet::new().run_until(Box::pin(work)))?
}

/// Shows the plan. Without `yes` it asks at the terminal, and refuses if there is none.
pub async fn confirm(plan: &str, yes: bool) -> Result<(), Error> {
    note(plan);
    if yes {
        return Ok(());
    }
    if std::io::stdin().is_terminal() {
        note("Continue? [y/N]");
        let (sender, answer) = tokio::sync::oneshot::channel();
        // Not a blocking task: the runtime would wait for it after Ctrl-C.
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
